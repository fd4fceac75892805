package main

import (
	"context"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/kafka"
	"github.com/ackafter/ackafter/rabbitmq"
	"github.com/ackafter/ackafter/sqs"
)

// extent is the flags that say which part of a source is meant.
type extent struct {
	fromTime, toTime, fromOffset, toOffset string

	limit       int
	idle        time.Duration
	plainBodies bool

	from, to     when
	first, until offsets
}

// offsets are a place in one partition, or in several.
type offsets struct {
	set  bool
	one  int64
	each map[int32]int64 // nil: one is meant
}

const defaultIdle = 5 * time.Second

func extentFlags(command *cobra.Command) *extent {
	s := new(extent)
	flags := command.Flags()
	flags.StringVar(&s.fromTime, "from-time", "", "begin at this `time`: how long ago (90m, 36h, 7d) or RFC 3339 (default: with the oldest)")
	flags.StringVar(&s.toTime, "to-time", "", "end before this `time`, given as with --from-time (default: the end at the start of the command)")
	flags.StringVar(&s.fromOffset, "from-offset", "", "begin at this `offset`, or at these of partitions, and leave out the others: 0=4711,3=12 (a file: line)")
	flags.StringVar(&s.toOffset, "to-offset", "", "end before this `offset`, given as with --from-offset")
	flags.IntVar(&s.limit, "limit", 0, "at most this `many` messages (default: no limit; of an SQS queue 10000)")
	flags.DurationVar(&s.idle, "idle", defaultIdle, "a stream or queue ends when nothing comes for so long; at least 2s")
	flags.BoolVar(&s.plainBodies, "plain-bodies", false, "each line of the file is the JSON body of a message, as kcat writes them")
	return s
}

// check checks the flags for a source.
func (s *extent) check(command *cobra.Command, of endpoint) (err error) {
	if err := checkLimit(command, s.limit); err != nil {
		return err
	}
	if s.plainBodies && of.kind != inFile {
		return usagef("--plain-bodies is for files only")
	}
	if s.idle < 2*time.Second {
		return usagef("--idle %v: must be at least 2s", s.idle)
	}
	if s.from, err = parseWhen("from-time", s.fromTime); err != nil {
		return err
	}
	if s.to, err = parseWhen("to-time", s.toTime); err != nil {
		return err
	}
	if s.first, err = parseOffsets("from-offset", s.fromOffset); err != nil {
		return err
	}
	if s.until, err = parseOffsets("to-offset", s.toOffset); err != nil {
		return err
	}
	switch of.kind {
	case onKafka:
		if of.partition < 0 && (s.first.set && s.first.each == nil || s.until.set && s.until.each == nil) {
			return usagef("an offset for all partitions says nothing: name one (%s/0), or give 0=4711,1=88", of.text)
		}
	case onRabbitMQ:
		if given := changed(command, "to-time"); given != "" {
			return usagef("--%s: a stream's messages have no times that can be relied on; use --to-offset or --limit", given)
		}
	case inFile:
		if given := changed(command, "from-time", "to-time"); given != "" {
			return usagef("--%s does not go with a file; use --from-offset and --to-offset, which are lines", given)
		}
	case onSQS:
		if given := changed(command, "from-time", "to-time", "from-offset", "to-offset"); given != "" {
			return usagef("--%s does not go with an SQS queue, which has no order; use --limit", given)
		}
	}
	if of.kind != onKafka && (s.first.each != nil || s.until.each != nil) {
		return usagef("offsets of partitions are for Kafka only")
	}
	return nil
}

// parseOffsets parses "4711" or "0=4711,3=12".
func parseOffsets(flag, value string) (offsets, error) {
	if value == "" {
		return offsets{}, nil
	}
	bad := usagef("--%s %q: must be an offset, or offsets of partitions: 0=4711,3=12", flag, value)
	o := offsets{set: true}
	if !strings.Contains(value, "=") {
		n, err := strconv.ParseInt(value, 10, 64)
		if err != nil || n < 0 {
			return o, bad
		}
		o.one = n
		return o, nil
	}
	o.each = map[int32]int64{}
	for pair := range strings.SplitSeq(value, ",") {
		partition, offset, _ := strings.Cut(strings.TrimSpace(pair), "=")
		p, err := strconv.ParseInt(partition, 10, 32)
		n, err2 := strconv.ParseInt(offset, 10, 64)
		if err != nil || err2 != nil || p < 0 || n < 0 {
			return o, bad
		}
		if _, twice := o.each[int32(p)]; twice {
			return o, bad
		}
		o.each[int32(p)] = n
	}
	return o, nil
}

// bound is a place in a topic.
func bound(at when, o offsets, of endpoint, now time.Time) kafka.Bound {
	b := kafka.Bound{Time: at.at(now), Offsets: o.each}
	if o.set && o.each == nil {
		b.Offsets = map[int32]int64{of.partition: o.one}
	}
	return b
}

// kafkaSpan is the part of a topic that is meant.
func (s *extent) kafkaSpan(of endpoint, now time.Time) *kafka.Span {
	k := &kafka.Span{From: bound(s.from, s.first, of, now), To: bound(s.to, s.until, of, now)}
	if of.partition >= 0 {
		k.Partitions = []int32{of.partition}
		return k
	}
	// Only the partitions that are named, when some are.
	k.Partitions = slices.AppendSeq(slices.Collect(maps.Keys(s.first.each)), maps.Keys(s.until.each))
	slices.Sort(k.Partitions)
	k.Partitions = slices.Compact(k.Partitions)
	return k
}

// reading is an open source of a replay.
type reading struct {
	source broker.Source
	// parts are those of a topic.
	parts []kafka.RangePart
	// cursor knows how to go on later; nil when nobody can.
	cursor cursor
	// notes are what a person should know of it.
	notes []string
}

// open opens the part of a source that is meant. It waits for brokers within --timeout.
func (s *extent) open(ctx context.Context, b *brokers, of endpoint, now time.Time) (r *reading, err error) {
	err = b.p.bounded(ctx, func(ctx context.Context) error {
		switch of.kind {
		case onKafka:
			r, err = s.openKafka(ctx, b, of, now)
		case onRabbitMQ:
			r, err = s.openStream(ctx, b, of, now)
		case onSQS:
			r, err = s.openSQS(ctx, b, of)
		default:
			r, err = s.openFile(b.p, of)
		}
		return err
	})
	return r, err
}

func (s *extent) openKafka(ctx context.Context, b *brokers, of endpoint, now time.Time) (*reading, error) {
	addresses, cfg, err := b.kafkaPlace()
	if err != nil {
		return nil, err
	}
	source, err := kafka.OpenRange(ctx, addresses, of.name, s.kafkaSpan(of, now), cfg)
	if err != nil {
		return nil, err
	}
	r := &reading{source: source, parts: source.Parts(), cursor: newKafkaCursor(source.Parts())}
	r.notes = goneNotes(of.name, r.parts)
	return r, nil
}

// openSQS opens a queue. Its messages are received and given back.
func (s *extent) openSQS(ctx context.Context, b *brokers, of endpoint) (*reading, error) {
	source, err := sqs.Open(ctx, of.name, &sqs.Config{
		Region: b.region, Endpoint: b.endpoint, WaitTime: time.Second, Logger: b.p.logger(),
	})
	if err != nil {
		return nil, err
	}
	return &reading{source: source, notes: []string{
		"Each message was received and given back, which SQS counts as one more receive, or two: a queue with a redrive " +
			"policy moves a message away when it reaches maxReceiveCount. While the command ran, nobody else got them.",
	}}, nil
}

func (s *extent) openStream(ctx context.Context, b *brokers, of endpoint, now time.Time) (*reading, error) {
	urls, err := b.rabbitURLs()
	if err != nil {
		return nil, err
	}
	begin := &rabbitmq.Stream{}
	switch {
	case s.first.set:
		begin.Start, begin.Offset = rabbitmq.StreamOffset, s.first.one
	case s.from.set:
		begin.Start, begin.Time = rabbitmq.StreamTimestamp, s.from.at(now)
	}
	source, err := rabbitmq.Open(ctx, urls, of.name, &rabbitmq.Config{ClientID: "ackafter-replay", Stream: begin, Logger: b.p.logger()})
	if err != nil {
		return nil, err
	}
	until := int64(math.MaxInt64)
	if s.until.set {
		until = s.until.one
	}
	r := &streamRange{source: source, name: of.name, first: s.first.one, until: until, last: -1, idle: s.idle}
	return &reading{source: r, cursor: &offsetCursor{next: s.first.one, until: s.until}}, nil
}
