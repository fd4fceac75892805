package replay

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/cli"
	kafkaconsume "github.com/ackafter/ackafter/internal/kafka/consume"
)

// openKeys opens the selection for the messages of some keys. With onlyPlaces it reads just the stored positions, if any
// key has one in the source. Otherwise it does so only if that finds all keys that can be found.
func (s *Selection) openKeys(ctx context.Context, e *Engine, now time.Time, finder *keyFinder, onlyPlaces bool) (*openSource, error) {
	offsets, placed := finder.offsetsIn(s.Source)
	canDerive := finder.underivable == nil
	finder.onlyPlaces = placed > 0 && (onlyPlaces || !canDerive || placed == len(finder.keys))
	fileMayHavePlaces := s.Source.Kind == InFile && len(finder.byPlace) > 0
	if !finder.onlyPlaces && !canDerive && !fileMayHavePlaces {
		return nil, fmt.Errorf("no key was handled from %s, so the command has to derive keys: %w", s.Source.Text, finder.underivable)
	}
	narrowed := *s
	if finder.onlyPlaces && s.Source.Kind == OnRabbitMQ {
		narrowed.narrowStream(offsets[-1])
	}
	narrowed.endsAtNow = true
	input, err := narrowed.open(ctx, e, now)
	if err != nil {
		return nil, err
	}
	if finder.onlyPlaces && s.Source.Kind == OnKafka {
		if err := e.narrowTopic(ctx, input, s.Source.Name, offsets); err != nil {
			return nil, err
		}
	}
	input.selected.finder = finder
	input.cursor = nil
	return input, nil
}

// narrowStream limits the selection to the offsets, which are in order.
func (s *Selection) narrowStream(offsets []int64) {
	end := offsets[len(offsets)-1] + 1
	if !s.Until.Set || s.Until.One > end {
		s.Until = Offsets{Set: true, One: end}
	}
	if !s.From.IsSet() {
		s.First = Offsets{Set: true, One: max(s.First.One, offsets[0])}
	}
}

// longestGap is how many offsets between two wanted ones are read rather than skipped, which needs a new connection.
const longestGap = 5000

// narrowTopic replaces an open topic with its parts around the offsets.
func (e *Engine) narrowTopic(ctx context.Context, input *openSource, topic string, offsets map[int32][]int64) error {
	if err := e.Close(ctx, input.source.Close); err != nil {
		return err
	}
	r := &partsRange{engine: e, topic: topic}
	for _, whole := range input.parts {
		for _, offset := range offsets[whole.Partition] {
			if offset >= whole.From && offset < whole.To {
				r.add(whole.Partition, offset)
			}
		}
	}
	input.selected.Range = r
	input.parts = r.parts
	input.unread = nil // The command names the keys whose records it cannot read.
	input.notes = nil
	return nil
}

// partsRange reads parts of a topic, one after another.
type partsRange struct {
	engine *Engine
	topic  string
	parts  []kafkaconsume.RangePart

	next        int                // the index of the part to open
	current     kafkaconsume.Range // nil between two parts
	done, total int64              // offsets; done leaves out current
}

// add extends the parts by an offset that is higher than the partition's earlier ones.
func (r *partsRange) add(partition int32, offset int64) {
	last := len(r.parts) - 1
	if last < 0 || r.parts[last].Partition != partition || offset-r.parts[last].To > longestGap {
		r.parts = append(r.parts, kafkaconsume.RangePart{Partition: partition, From: offset, To: offset})
		last++
	}
	r.total += offset + 1 - r.parts[last].To
	r.parts[last].To = offset + 1
}

// Receive implements broker.Range.
func (r *partsRange) Receive(ctx context.Context, limit int) ([]*broker.Delivery, error) {
	for r.current != nil || r.next < len(r.parts) {
		if r.current == nil {
			opened, err := cli.Timed(ctx, r.engine.Process, func(ctx context.Context) (kafkaconsume.Range, error) {
				return r.engine.openParts(ctx, r.topic, r.parts[r.next])
			})
			if err != nil {
				return nil, err
			}
			r.current = opened
			r.next++
		}
		ds, err := r.current.Receive(ctx, limit)
		if err != io.EOF { //nolint:errorlint // The end of a Range is io.EOF itself; a wrapped one is a lost connection.
			return ds, err
		}
		r.done, _ = r.Progress()
		if err := r.Close(ctx); err != nil {
			return nil, err
		}
	}
	return nil, io.EOF
}

// Progress implements broker.Range, but must not be called during Receive.
func (r *partsRange) Progress() (done, total int64) {
	if r.current != nil {
		done, _ = r.current.Progress()
	}
	return r.done + done, r.total
}

// Close implements broker.Source, but must not be called during Receive.
func (r *partsRange) Close(ctx context.Context) error {
	open := r.current
	r.current = nil
	if open == nil {
		return nil
	}
	return open.Close(ctx)
}
