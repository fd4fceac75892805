package main

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"math"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/display"
)

// fileRange is a file of JSON lines, read as a range of messages.
type fileRange struct {
	file         io.ReadCloser
	lines        *lineReader // nil before the first read
	parse        func(line []byte) (*broker.Message, error)
	path         string
	line         int64 // the last line that was read
	first, until int64 // lines
	discarded    int64 // skipped lines of discarded messages
	failed       error // the error that ended reading, for the next call

	done, total atomic.Int64 // bytes

	closeOnce sync.Once
	closeErr  error
}

var _ broker.Range = (*fileRange)(nil)

// fileLine is the tag of a delivery.
type fileLine int64

// openFile opens the selected lines of a file.
func (s *rangeFlags) openFile(p *program, src endpoint) (*replaySource, error) {
	r := &fileRange{path: src.name, first: s.first.one, until: math.MaxInt64, parse: parseExported}
	if s.plainBodies {
		r.parse = parsePlain
	}
	if s.until.set {
		r.until = s.until.one
	}
	if src.name == "-" {
		r.file = io.NopCloser(p.stdin)
		r.path = "standard input"
	} else {
		f, err := os.Open(src.name)
		if err != nil {
			return nil, fmt.Errorf("open the file: %w", err)
		}
		if info, err := f.Stat(); err == nil && info.Mode().IsRegular() {
			r.total.Store(info.Size())
		}
		r.file = f
	}
	return &replaySource{source: r, cursor: &offsetCursor{next: max(s.first.one, 1), until: s.until}}, nil
}

// check parses the whole range and goes back to its start.
func (r *fileRange) check(ctx context.Context) error { return r.scan(ctx, nil) }

// scan passes every message to each, which may be nil, and goes back to the start. A pipe is copied
// to a temporary file on the way.
func (r *fileRange) scan(ctx context.Context, each func(*broker.Message) error) (err error) {
	input := r.file
	file, isFile := input.(*os.File)
	if !isFile || r.total.Load() == 0 {
		if file, err = os.CreateTemp("", "ackafter-replay-"); err != nil {
			return fmt.Errorf("buffer %s: %w", r.path, err)
		}
		_ = os.Remove(file.Name()) // Where the system allows it, not even a crash leaves bodies behind.
		defer func() { _ = input.Close() }()
		r.file = temporaryFile{file}
		r.lines = newLineReader(io.TeeReader(input, file))
	}
	for err == nil {
		var ds []*broker.Delivery
		ds, err = r.Receive(ctx, 1)
		if err != nil || each == nil {
			continue
		}
		if err := each(ds[0].Message); err != nil {
			return fmt.Errorf("%s, line %d: %w", r.path, r.line, err)
		}
	}
	if !errors.Is(err, io.EOF) {
		return fmt.Errorf("%w\nnothing was published", err)
	}
	r.lines = nil
	r.line = 0
	r.discarded = 0
	r.failed = nil
	r.done.Store(0)
	_, err = file.Seek(0, io.SeekStart)
	return err
}

// temporaryFile is removed when it is closed.
type temporaryFile struct{ *os.File }

func (f temporaryFile) Close() error {
	defer func() { _ = os.Remove(f.Name()) }()
	return f.File.Close()
}

// Receive implements broker.Range.
func (r *fileRange) Receive(ctx context.Context, limit int) ([]*broker.Delivery, error) {
	var ds []*broker.Delivery
	for len(ds) < limit {
		if err := ctx.Err(); err != nil && len(ds) == 0 {
			return nil, err
		} else if err != nil || r.failed != nil {
			break
		}
		d, err := r.next() //nolint:contextcheck // Deliveries outlive the call.
		r.failed = err
		if err == nil {
			ds = append(ds, d)
		}
	}
	if len(ds) > 0 {
		return ds, nil
	}
	return nil, r.failed
}

// neverLost is the context of a file's deliveries, which cannot be lost.
var neverLost = context.Background()

// next reads the next message.
func (r *fileRange) next() (*broker.Delivery, error) {
	if r.lines == nil {
		r.lines = newLineReader(r.file)
	}
	for r.line+1 < r.until {
		raw, err := r.lines.next()
		if errors.Is(err, io.EOF) {
			break
		} else if err != nil {
			return nil, fmt.Errorf("%s, line %d: %w", r.path, r.line+1, err)
		}
		r.line++
		r.done.Add(int64(len(raw)))
		text, err := r.lines.check(raw)
		isBlank := err == nil && len(bytes.TrimSpace(text)) == 0
		if r.line < r.first || isBlank {
			continue
		}
		var m *broker.Message
		if err == nil {
			m, err = r.parse(text)
		}
		if err != nil {
			return nil, fmt.Errorf("%s, line %d: %w", r.path, r.line, err)
		}
		if m == nil {
			r.discarded++
			continue
		}
		d := broker.NewDelivery(neverLost, m, "", noSettler{})
		d.Tag = fileLine(r.line)
		return d, nil
	}
	r.done.Store(max(r.total.Load(), r.done.Load()))
	r.total.Store(r.done.Load())
	return nil, io.EOF
}

// discardedNote reports the lines that were skipped because they have no content.
func discardedNote(n int64) string {
	return "Left out of the file, as they were discarded and have no content any more: " + display.Plural(n, "message") + "."
}

// Progress implements broker.Range. It counts bytes.
func (r *fileRange) Progress() (done, total int64) { return r.done.Load(), r.total.Load() }

// Close implements broker.Source.
func (r *fileRange) Close(context.Context) error {
	r.closeOnce.Do(func() { r.closeErr = r.file.Close() })
	return r.closeErr
}

// noSettler ignores acks and nacks.
type noSettler struct{}

// Ack implements broker.Settler.
func (noSettler) Ack(context.Context, *broker.Delivery) error { return nil }

// Nack implements broker.Settler.
func (noSettler) Nack(context.Context, *broker.Delivery, time.Duration) error { return nil }
