package replay

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"time"
	"unicode/utf8"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/replay/file"
	"github.com/ackafter/ackafter/internal/text/display"
)

// savedMessage is a line of "replay run --to file:PATH". Its fields are those of an export.
type savedMessage struct {
	// Only the message of a key file has these three.
	Tenant     string `json:"tenant,omitempty"`
	MessageKey string `json:"message_key,omitempty"`
	Worker     string `json:"worker,omitempty"`

	MessageID   string        `json:"message_id"`
	Source      string        `json:"source"`
	Position    *int64        `json:"position"`
	MessageTime *time.Time    `json:"message_time"`
	Content     *file.Content `json:"content"`
}

// fileTarget writes messages to a new file.
type fileTarget struct {
	file *os.File // nil in a dry run
	size int64    // of the complete batches
	// whole is the same as file, for the messages of a key file. It is nil otherwise.
	whole *wholeFile
	input *openSource

	warnings display.Notes
}

func (r *copier) createFileTarget() (*fileTarget, error) {
	path := r.To.Name
	target := &fileTarget{input: r.input}
	err := requireNew(path)
	switch {
	case err != nil:
	case r.DryRun:
		_, err = os.Stat(filepath.Dir(path))
	case r.keys == nil:
		target.file, err = os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600) //nolint:gosec // The path is the operator's own.
	default:
		if target.whole, err = createWholeFile(path); err == nil {
			target.file = target.whole.File
		}
	}
	if err != nil {
		return nil, fmt.Errorf("create the file: %w", err)
	}
	return target, nil
}

// write appends the whole batch or nothing.
func (t *fileTarget) write(_ context.Context, ds []*broker.Delivery) (unconfirmed int, err error) {
	var lines bytes.Buffer
	encoder := cli.NewJSONEncoder(&lines)
	for _, d := range ds {
		m := d.Message
		hasBinaryName := slices.ContainsFunc(m.Headers, func(h broker.Header) bool { return !utf8.ValidString(h.Name) })
		if hasBinaryName || !utf8.ValidString(m.ID) {
			return 0, fmt.Errorf("write the file: message %q: its id or the name of a header is not UTF-8", m.ID)
		}
		at := cli.JSONTime(m.Time)
		if _, err := m.Time.UTC().MarshalJSON(); err != nil {
			at = nil
			t.warnings.Add("WARNING: times after the year 9999 were left out. Their producer may write milliseconds in place of seconds.")
		}
		line := savedMessage{MessageID: m.ID, Source: m.Source, Position: cli.JSONPosition(m.Position), MessageTime: at, Content: file.NewContent(m)}
		if key := t.input.selected.picked[m].key; key != nil {
			line.Tenant = key.Tenant
			line.MessageKey = key.MessageKey
			line.Worker = key.Worker
		}
		if err := encoder.Encode(line); err != nil {
			return 0, fmt.Errorf("write the file: message %q: %w", m.ID, err)
		}
	}
	if t.file == nil {
		return 0, nil
	}
	n, err := lines.WriteTo(t.file)
	if err != nil {
		return 0, fmt.Errorf("write the file: %w", errors.Join(err, t.file.Truncate(t.size)))
	}
	t.size += n
	return 0, nil
}

func (t *fileTarget) notes() []string { return t.warnings }

// commit keeps the file for the messages of a key file.
func (t *fileTarget) commit() error {
	if t.whole == nil {
		return nil
	}
	if err := t.whole.commit(); err != nil {
		return fmt.Errorf("write the file: %w", err)
	}
	return nil
}

// close removes a file that has stayed empty, so that a corrected command can use its name.
func (t *fileTarget) close(context.Context) error {
	switch {
	case t.file == nil:
		return nil
	case t.whole != nil:
		t.whole.discard()
		return nil
	case t.size == 0:
		return errors.Join(t.file.Close(), os.Remove(t.file.Name()))
	}
	return errors.Join(t.file.Sync(), t.file.Close())
}
