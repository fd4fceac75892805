package replay

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/cmd/ackafter/internal/cli"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/driver"
	"github.com/ackafter/ackafter/kafka"
)

// groupFollower keeps a replay behind the consumer's Kafka groups. A selected record that a group has yet to read would
// otherwise overtake the earlier ones of its lane. Heartbeats come too seldom to show that. The record may be read from
// the topic itself, from a dump, or as a copy whose headers name the original.
type groupFollower struct {
	*Engine
	source  Endpoint
	input   *openSource
	reports []driver.Instance
	// topics has nil for a topic whose group is unknown or cannot be read.
	topics      map[string]*followedTopic
	progressDue func() bool
}

// followedTopic is a topic with the consumer's group.
type followedTopic struct {
	group     *kafka.Group
	groupName string
	offsets   map[int32]kafka.GroupOffset
}

// recordPlace is where a message is in a topic.
type recordPlace struct {
	Endpoint
	offset int64
}

func (d *delivery) newGroupFollower(reports []driver.Instance) *groupFollower {
	return &groupFollower{
		Engine: d.Engine, source: d.Selection.Source, input: d.input, reports: reports, topics: map[string]*followedTopic{}, progressDue: d.ProgressTimer(),
	}
}

// placesOf returns the place of m's own record and that of its original, as far as they are in Kafka.
func placesOf(m *broker.Message) (places []recordPlace) {
	add := func(source, position string) {
		at, err := ParseEndpoint("source", source, OnKafka)
		offset, offsetErr := strconv.ParseInt(position, 10, 64)
		if err == nil && offsetErr == nil && at.Partition >= 0 {
			places = append(places, recordPlace{at, offset})
		}
	}
	add(m.Source, m.Position.String())
	source, _ := m.Headers.Get(inbox.HeaderSource)
	position, _ := m.Headers.Get(inbox.HeaderPosition)
	add(string(source), string(position))
	return places
}

// follow opens the groups that await needs for the messages. A nil groupFollower does nothing.
func (f *groupFollower) follow(ctx context.Context, messages []*broker.Message) error {
	if f == nil {
		return nil
	}
	for _, m := range messages {
		for _, at := range placesOf(m) {
			if _, isKnown := f.topics[at.Name]; isKnown {
				continue
			}
			if err := f.followTopic(ctx, at.Name); err != nil {
				return err
			}
		}
	}
	return nil
}

// followTopic only warns if the user may not see the group's offsets. So it does after any error if the topic is not the
// replay's source, because a file can be delivered without access to the brokers.
func (f *groupFollower) followTopic(ctx context.Context, topic string) error {
	const consequence = "so the replay cannot wait for records that the consumer has yet to read."
	f.topics[topic] = nil
	t := &followedTopic{groupName: f.groupOf(topic), offsets: map[int32]kafka.GroupOffset{}}
	if t.groupName == "" {
		return nil
	}
	var err error
	if t.group, err = f.openGroup(ctx, t.groupName, topic); err == nil {
		if err = f.read(ctx, t); err == nil {
			f.topics[topic] = t
			return nil
		}
		t.group.Close()
	}
	isSource := f.source.Kind == OnKafka && f.source.Name == topic
	switch {
	case errors.Is(err, kafka.ErrForbidden):
		f.input.notes = append(f.input.notes, fmt.Sprintf("WARNING: this user may not describe the group %q, %s", t.groupName, consequence))
	case isSource, ctx.Err() != nil:
		return err
	default:
		f.input.notes = append(f.input.notes, fmt.Sprintf("WARNING: the offsets of the group %q are unknown (%v), %s", t.groupName, err, consequence))
	}
	return nil
}

// groupOf returns "" if the consumer does not read the topic in a group.
func (f *groupFollower) groupOf(topic string) (name string) {
	for i := range f.reports {
		readsTopic := slices.Contains(f.reports[i].Endpoints, "kafka:"+topic)
		if readsTopic && (f.reports[i].Live || name == "") {
			name = f.reports[i].Group
		}
	}
	return name
}

func (f *groupFollower) read(ctx context.Context, t *followedTopic) error {
	offsets, err := cli.Timed(ctx, f.Process, func(ctx context.Context) ([]kafka.GroupOffset, error) { return t.group.Offsets(ctx, kafka.Bound{}) })
	for _, o := range offsets {
		t.offsets[o.Partition] = o
	}
	return err
}

// await returns once the groups have read the messages, and at once if f is nil.
func (f *groupFollower) await(ctx context.Context, messages []*broker.Message) error {
	if f == nil {
		return nil
	}
	for _, m := range messages {
		for _, at := range placesOf(m) {
			if err := f.awaitOne(ctx, at); err != nil {
				return err
			}
		}
	}
	return nil
}

// isUnread is false for a partition without a committed offset, and for an offset beyond the end, which is of another log.
func (t *followedTopic) isUnread(at recordPlace) bool {
	o := t.offsets[at.Partition]
	return o.Committed >= 0 && o.Committed <= at.offset && at.offset < o.End
}

// awaitOne fails if the group makes no progress on the partition for --timeout.
func (f *groupFollower) awaitOne(ctx context.Context, at recordPlace) error {
	const interval = 200 * time.Millisecond
	t := f.topics[at.Name]
	for progress := f.Clock(); t != nil && t.isUnread(at); {
		before := t.offsets[at.Partition].Committed
		if f.Clock().Sub(progress) > f.Timeout {
			return fmt.Errorf("the group %q stays at offset %d of %s, and the replay must not overtake it: "+
				"let the consumer catch up, or end the range before that with %s", t.groupName, before, at.Text, f.endFlags())
		}
		if f.progressDue() {
			_, _ = fmt.Fprintf(f.Stderr, "waiting for the consumer to read %s up to offset %d; it is at %d\n", at.Text, at.offset, before)
		}
		if err := f.Wait(ctx, interval); err != nil {
			return err
		}
		if err := f.read(ctx, t); err != nil {
			return err
		}
		if t.offsets[at.Partition].Committed > before {
			progress = f.Clock()
		}
	}
	return nil
}

func (f *groupFollower) endFlags() string {
	if f.source.Kind == OnKafka {
		return "--to-time or --to-offset"
	}
	return "--to-offset"
}

func (f *groupFollower) close() {
	for _, t := range f.topics {
		if t != nil {
			t.group.Close()
		}
	}
}
