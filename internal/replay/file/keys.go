package file

import (
	"bytes"
	"cmp"
	"errors"
	"fmt"
	"io"
	"strings"
	"time"

	"github.com/ackafter/ackafter/internal/text/timestamp"
)

// KeyLine is a line that "replay plan --keys" writes and "forget --undo --from" reads.
type KeyLine struct {
	Consumer   string    `json:"consumer"`
	Tenant     string    `json:"tenant"`
	MessageKey string    `json:"message_key"`
	HandledAt  time.Time `json:"handled_at"`
}

// ReadKeys calls each for every line of a key file. Its error begins with the line's number.
func ReadKeys(input io.Reader, each func(KeyLine) error) error {
	lines := newLineReader(input)
	for number := 1; ; number++ {
		text, err := lines.next()
		if errors.Is(err, io.EOF) {
			return nil
		}
		if err == nil {
			text, err = lines.check(text)
		}
		if err == nil && len(bytes.TrimSpace(text)) > 0 {
			err = passKey(text, each)
		}
		if err != nil {
			return fmt.Errorf("line %d: %w", number, err)
		}
	}
}

func passKey(text []byte, each func(KeyLine) error) error {
	line, err := parseKeyLine(text)
	if err != nil {
		return fmt.Errorf(`%w; "ackafter replay plan --keys" writes such a file`, err)
	}
	return each(line)
}

func parseKeyLine(text []byte) (line KeyLine, err error) {
	if err := checkSyntax(text); err != nil {
		return line, err
	}
	top, err := field{raw: text}.object()
	if err != nil {
		return line, err
	}
	required := func(name string, into *string) error {
		err := top.get(name).text(into)
		isUsable := *into != "" && !strings.ContainsRune(*into, 0)
		if err == nil && !isUsable {
			return top.get(name).errorf("is missing, empty or has a NUL")
		}
		return err
	}
	var at string
	err = cmp.Or(required("consumer", &line.Consumer), top.get("tenant").text(&line.Tenant), required("message_key", &line.MessageKey), required("handled_at", &at))
	if err != nil {
		return line, err
	}
	if line.HandledAt, err = timestamp.Parse(at); err != nil {
		return line, top.get("handled_at").errorf("%v", err)
	}
	if timestamp.OrZero(line.HandledAt).IsZero() {
		return line, top.get("handled_at").errorf("is a placeholder")
	}
	return line, nil
}
