package file

import (
	"bytes"
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"errors"
	"fmt"
	"io"
	"regexp"
	"strings"
	"time"

	"github.com/ackafter/ackafter/internal/text/timestamp"
)

// KeyLine is a line that "replay plan --keys" writes, and that "forget --undo --from" and "replay run --keys" read. It is a stored format.
type KeyLine struct {
	Consumer   string    `json:"consumer"`
	Tenant     string    `json:"tenant"`
	MessageKey string    `json:"message_key"`
	HandledAt  time.Time `json:"handled_at"`

	// Release 0.6.0 wrote none of the following.

	// Plan is equal in all lines of one plan.
	Plan string `json:"plan,omitempty"`
	// Skipped is the reason if the handler returned inbox.Skip.
	Skipped string `json:"skipped,omitempty"`
	// Source, Position, MessageID and MessageTime are those with which the consumer got the message.
	Source      string    `json:"source,omitempty"`
	Position    *int64    `json:"position,omitempty"`
	MessageID   string    `json:"message_id,omitempty"`
	MessageTime time.Time `json:"message_time,omitzero"`
	// BodySum is the SHA-256 of the body, in hexadecimal.
	BodySum string `json:"body_sha256,omitempty"`

	// Worker is the process that has handled the key. Release 0.7.0 did not write it.
	Worker string `json:"worker,omitempty"`

	// Number is the line's number in its file.
	Number int `json:"-"`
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
			err = passKey(text, number, each)
		}
		if err != nil {
			return fmt.Errorf("line %d: %w", number, err)
		}
	}
}

func passKey(text []byte, number int, each func(KeyLine) error) error {
	line, err := parseKeyLine(text)
	if err != nil {
		return fmt.Errorf(`%w; "ackafter replay plan --keys" writes such a file`, err)
	}
	line.Number = number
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
	if line.HandledAt, err = timestamp.ParseStrict(at); err != nil {
		return line, top.get("handled_at").errorf("%v", err)
	}
	if timestamp.OrZero(line.HandledAt).IsZero() {
		return line, top.get("handled_at").errorf("is a placeholder")
	}
	return line, line.readMessageFields(top)
}

var planPattern = regexp.MustCompile(`^[[:alnum:]]{0,64}$`)

func (l *KeyLine) readMessageFields(top jsonObject) error {
	var at string
	err := cmp.Or(top.get("plan").text(&l.Plan), top.get("skipped").text(&l.Skipped), top.get("source").text(&l.Source), top.get("message_id").text(&l.MessageID),
		top.get("message_time").text(&at), top.get("body_sha256").text(&l.BodySum), top.get("worker").text(&l.Worker))
	if position := top.get("position"); err == nil && !position.isNull() {
		l.Position = new(int64)
		err = position.integer(l.Position)
	}
	if err != nil {
		return err
	}
	if l.Position != nil && *l.Position < 0 {
		return top.get("position").errorf("must not be negative")
	}
	if !planPattern.MatchString(l.Plan) {
		return top.get("plan").errorf("must have at most 64 letters and digits")
	}
	l.BodySum = strings.ToLower(l.BodySum)
	if sum, err := hex.DecodeString(l.BodySum); err != nil || len(sum) != 0 && len(sum) != sha256.Size {
		return top.get("body_sha256").errorf("must have 64 hexadecimal digits")
	}
	if at == "" {
		return nil
	}
	if l.MessageTime, err = timestamp.ParseStrict(at); err != nil {
		return top.get("message_time").errorf("%v", err)
	}
	return nil
}
