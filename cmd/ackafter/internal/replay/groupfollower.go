package replay

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/cmd/ackafter/internal/cli"
	"github.com/ackafter/ackafter/inbox/driver"
	"github.com/ackafter/ackafter/kafka"
)

// groupFollower keeps a replay behind the consumer's Kafka group. A selected record that the group has yet to read would
// otherwise overtake the earlier ones of its lane. Heartbeats come too seldom to show that.
type groupFollower struct {
	*cli.Process
	group       *kafka.Group
	name, topic string
	committed   map[string]int64 // by Message.Source, for the partitions that have an offset
	progressDue func() bool
}

// followGroup returns nil if the consumer does not read this topic in a group, or if the user may not see its offsets.
func (d *delivery) followGroup(ctx context.Context, reports []driver.Instance) (*groupFollower, error) {
	f := &groupFollower{Process: d.Process, topic: d.Selection.Source.Name, committed: map[string]int64{}, progressDue: d.ProgressTimer()}
	for i := range reports {
		readsTopic := d.Selection.Source.Kind == OnKafka && slices.Contains(reports[i].Endpoints, "kafka:"+f.topic)
		if readsTopic && (reports[i].Live || f.name == "") {
			f.name = reports[i].Group
		}
	}
	if f.name == "" {
		return nil, nil
	}
	var err error
	f.group, err = d.openGroup(ctx, f.name, f.topic)
	if err == nil {
		if err = f.read(ctx); err == nil {
			return f, nil
		}
		f.group.Close()
	}
	if errors.Is(err, kafka.ErrForbidden) {
		d.input.notes = append(d.input.notes, fmt.Sprintf("WARNING: this user may not describe the group %q, "+
			"so the replay cannot wait for records that the consumer has yet to read.", f.name))
		return nil, nil
	}
	return nil, err
}

func (f *groupFollower) read(ctx context.Context) error {
	offsets, err := cli.Timed(ctx, f.Process, func(ctx context.Context) ([]kafka.GroupOffset, error) { return f.group.Offsets(ctx, kafka.Bound{}) })
	for _, o := range offsets {
		if o.Committed >= 0 {
			f.committed[fmt.Sprintf("kafka:%s/%d", f.topic, o.Partition)] = o.Committed
		}
	}
	return err
}

// await returns once the group has read the messages, and at once if f is nil.
func (f *groupFollower) await(ctx context.Context, messages []*broker.Message) error {
	if f == nil {
		return nil
	}
	for _, m := range messages {
		if err := f.awaitOne(ctx, m); err != nil {
			return err
		}
	}
	return nil
}

// awaitOne fails if the group makes no progress on m's partition for --timeout.
func (f *groupFollower) awaitOne(ctx context.Context, m *broker.Message) error {
	const interval = 200 * time.Millisecond
	progress := f.Clock()
	for {
		before, hasOffset := f.committed[m.Source]
		if !hasOffset || m.Position.Offset < before {
			return nil
		}
		if f.Clock().Sub(progress) > f.Timeout {
			return fmt.Errorf("the group %q stays at offset %d of %s, and the replay must not overtake it: "+
				"let the consumer catch up, or end the range before that with --to-time or --to-offset", f.name, before, m.Source)
		}
		if f.progressDue() {
			_, _ = fmt.Fprintf(f.Stderr, "waiting for the consumer to read %s up to offset %d; it is at %d\n", m.Source, m.Position.Offset, before)
		}
		if err := f.Wait(ctx, interval); err != nil {
			return err
		}
		if err := f.read(ctx); err != nil {
			return err
		}
		if f.committed[m.Source] > before {
			progress = f.Clock()
		}
	}
}
