package replay

import (
	"context"
	"fmt"
	"io"
	"slices"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/text/display"
)

// selectedRange returns the messages of a range that meet all conditions, and counts what it reads.
type selectedRange struct {
	broker.Range
	conditions []*Condition
	counts     selectionCounts
	hints      layerHints

	// finder, if set, leaves only the messages of its keys, as the consumer saw them. picked has the last ones that were returned.
	finder *keyFinder
	picked map[*broker.Message]pickedMessage
	// observe, if set, gets the messages that Receive returns.
	observe func([]*broker.Delivery)

	stderr      io.Writer
	progressDue func() bool
}

type pickedMessage struct {
	key *listedKey
	// readFrom is the Source that the message had when it was read.
	readFrom string
}

// selectionCounts says what --where has found.
type selectionCounts struct {
	Read       int64             `json:"read"`
	Matched    int64             `json:"matched"`
	Conditions []conditionCounts `json:"conditions"`
}

// conditionCounts counts messages for one condition, whatever the others say.
type conditionCounts struct {
	Field      string `json:"field"`
	Present    int64  `json:"present"`
	Matched    int64  `json:"matched"`
	Unreadable int64  `json:"unreadable"`
}

func newSelectedRange(e *Engine, all broker.Range, conditions []*Condition) *selectedRange {
	r := &selectedRange{Range: all, conditions: conditions, stderr: e.Stderr, progressDue: e.ProgressTimer()}
	r.picked = map[*broker.Message]pickedMessage{}
	for _, c := range conditions {
		r.counts.Conditions = append(r.counts.Conditions, conditionCounts{Field: c.field})
	}
	return r
}

// Receive implements broker.Range. It reads no more than limit messages at a time, so every match that
// it counts is returned. It reports its own progress, because the next match may be far away.
func (r *selectedRange) Receive(ctx context.Context, limit int) ([]*broker.Delivery, error) {
	clear(r.picked)
	for {
		if hasAll := r.finder != nil && r.finder.missing == 0; hasAll {
			return nil, io.EOF
		}
		ds, err := r.Range.Receive(ctx, limit)
		ds = slices.DeleteFunc(ds, func(d *broker.Delivery) bool { return !r.take(d) })
		if r.observe != nil {
			r.observe(ds)
		}
		if isSelective := len(r.conditions) > 0 || r.finder != nil; isSelective && r.progressDue() {
			done, total := r.Progress()
			_, _ = fmt.Fprintf(r.stderr, "%s, %s matched\n", progressLine("read", r.counts.Read, done, total), display.Grouped(r.counts.Matched))
		}
		if len(ds) > 0 || err != nil {
			return ds, err
		}
	}
}

// take reports whether d is selected, and counts it. It may replace d's message.
func (r *selectedRange) take(d *broker.Delivery) bool {
	if r.finder == nil {
		return r.count(d.Message)
	}
	key := r.finder.take(d.Message)
	if key == nil || !r.count(d.Message) {
		return false
	}
	d.Message = r.pick(key, d.Message)
	return true
}

// preview returns the message that Receive would return for m, or nil. It counts nothing.
func (r *selectedRange) preview(m *broker.Message) *broker.Message {
	switch {
	case !r.selects(m):
		return nil
	case r.finder == nil:
		return m
	}
	key := r.finder.find(m)
	if key == nil {
		return nil
	}
	clear(r.picked)
	return r.pick(key, m)
}

func (r *selectedRange) pick(key *listedKey, m *broker.Message) *broker.Message {
	handled := key.asHandled(m)
	r.picked[handled] = pickedMessage{key, m.Source}
	return handled
}

// selects reports whether m meets all conditions.
func (r *selectedRange) selects(m *broker.Message) bool {
	return !slices.ContainsFunc(r.conditions, func(c *Condition) bool { return c.test(m) != fieldMatches })
}

// count is selects, and adds m to the counts.
func (r *selectedRange) count(m *broker.Message) bool {
	r.hints.observe(m)
	r.counts.Read++
	met := 0
	for i, c := range r.conditions {
		counts := &r.counts.Conditions[i]
		switch c.test(m) {
		case fieldMatches:
			met++
			counts.Matched++
			counts.Present++
		case fieldDiffers:
			counts.Present++
		case bodyUnreadable:
			counts.Unreadable++
		}
	}
	if met < len(r.conditions) {
		return false
	}
	r.counts.Matched++
	return true
}

func (s *selectionCounts) notes() []string {
	if len(s.Conditions) == 0 || s.Read == 0 {
		return nil
	}
	notes := []string{fmt.Sprintf("--where matched %s of %s read.", display.Grouped(s.Matched), display.Plural(s.Read, "message"))}
	for _, c := range s.Conditions {
		name := display.Printable(c.Field)
		switch {
		case c.Present == 0:
			notes = append(notes, name+" exists in no message: check its spelling.")
		case c.Matched == 0:
			notes = append(notes, fmt.Sprintf("%s exists in %s, but never with the given value.", name, display.Plural(c.Present, "message")))
		}
		if c.Unreadable > 0 {
			notes = append(notes, fmt.Sprintf("%s left out %s whose body could not be read as JSON.", name, display.Plural(c.Unreadable, "message")))
		}
	}
	return notes
}
