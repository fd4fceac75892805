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

	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/text/timeinput"
	"github.com/ackafter/ackafter/kafka"
	"github.com/ackafter/ackafter/rabbitmq"
	"github.com/ackafter/ackafter/sqs"
)

// rangeFlags holds the flags that select a range of a source.
type rangeFlags struct {
	fromTime, toTime, fromOffset, toOffset string

	limit       int
	idle        time.Duration
	plainBodies bool
	where       []string
	dumpQueue   string

	conditions   []*condition
	from, to     timeinput.Time
	first, until offsets
}

// offsets is a single offset, or one for each of several partitions.
type offsets struct {
	set  bool
	one  int64
	each map[int32]int64 // nil for a single offset
}

const defaultIdle = 5 * time.Second

func newRangeFlags(command *cobra.Command) *rangeFlags {
	s := new(rangeFlags)
	flags := command.Flags()
	flags.StringVar(&s.fromTime, "from-time", "", "start at this `time`: an age (90m, 7d), a date or a time (default: the oldest message)")
	flags.StringVar(&s.toTime, "to-time", "", "end before this `time`, in the format of --from-time (default: the end when the command starts)")
	flags.StringVar(&s.fromOffset, "from-offset", "", "start at this `offset` (in a file: line; in a dump: message), or read only the listed partitions: 0=4711,3=12")
	flags.StringVar(&s.toOffset, "to-offset", "", "end before this `offset`, in the format of --from-offset")
	flags.IntVar(&s.limit, "limit", 0, "maximum `number` of messages (default: no limit; 10000 for an SQS queue)")
	durationFlag(flags, &s.idle, "idle", defaultIdle, "stop reading a stream or queue after this long without a message; at least 2s")
	flags.BoolVar(&s.plainBodies, "plain-bodies", false, "each line of the file is the JSON body of a message, as kcat writes them")
	flags.StringArrayVar(&s.where, "where", nil, "select the messages that meet a `condition`: json:PATH=VALUE, header:NAME=VALUE, broker-key=VALUE; repeatable")
	flags.StringVar(&s.dumpQueue, "dump-queue", "", "`name` of the RabbitMQ or SQS queue from which the file was dumped")
	return s
}

// check checks the flags for a source.
func (s *rangeFlags) check(command *cobra.Command, src endpoint) (err error) {
	if err := checkLimit(command, s.limit); err != nil {
		return err
	}
	if s.plainBodies && src.kind != inFile {
		return cli.Usagef("--plain-bodies is for files only")
	}
	if s.dumpQueue != "" && src.kind != inFile {
		return cli.Usagef("--dump-queue is for files only")
	}
	if s.conditions, err = parseConditions(s.where); err != nil {
		return err
	}
	if s.idle < 2*time.Second {
		return cli.Usagef("--idle %v: must be at least 2s", s.idle)
	}
	if s.from, err = parseTimeFlag("from-time", s.fromTime); err != nil {
		return err
	}
	if s.to, err = parseTimeFlag("to-time", s.toTime); err != nil {
		return err
	}
	if s.first, err = parseOffsets("from-offset", s.fromOffset); err != nil {
		return err
	}
	if s.until, err = parseOffsets("to-offset", s.toOffset); err != nil {
		return err
	}
	switch src.kind {
	case onKafka:
		singleFirst := s.first.set && s.first.each == nil
		singleUntil := s.until.set && s.until.each == nil
		if src.partition < 0 && (singleFirst || singleUntil) {
			return cli.Usagef("a single offset needs a partition: name one (%s/0), or pass 0=4711,1=88", src.text)
		}
	case onRabbitMQ:
		if given := changed(command, "to-time"); given != "" {
			return cli.Usagef("--%s: a stream's messages have no reliable timestamps; use --to-offset or --limit", given)
		}
	case inFile:
		if given := changed(command, "from-time", "to-time"); given != "" {
			return cli.Usagef("--%s cannot be used with a file; use --from-offset and --to-offset, which count lines", given)
		}
	case onSQS:
		if given := changed(command, "from-time", "to-time", "from-offset", "to-offset"); given != "" {
			return cli.Usagef("--%s cannot be used with an SQS queue, which has no order; use --limit", given)
		}
	}
	if src.kind != onKafka && (s.first.each != nil || s.until.each != nil) {
		return cli.Usagef("per-partition offsets are for Kafka only")
	}
	return nil
}

// parseOffsets parses "4711" or "0=4711,3=12".
func parseOffsets(flag, value string) (offsets, error) {
	if value == "" {
		return offsets{}, nil
	}
	bad := cli.Usagef("--%s %q: must be an offset, or per-partition offsets: 0=4711,3=12", flag, value)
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

// bound converts a time or offsets to a position in a topic.
func bound(at timeinput.Time, o offsets, src endpoint, now time.Time) kafka.Bound {
	b := kafka.Bound{Time: at.At(now), Offsets: o.each}
	if o.set && o.each == nil {
		b.Offsets = map[int32]int64{src.partition: o.one}
	}
	return b
}

// kafkaSpan returns the selected part of a topic.
func (s *rangeFlags) kafkaSpan(src endpoint, now time.Time) *kafka.Span {
	k := &kafka.Span{From: bound(s.from, s.first, src, now), To: bound(s.to, s.until, src, now)}
	if src.partition >= 0 {
		k.Partitions = []int32{src.partition}
		return k
	}
	// If the offsets name partitions, read only those.
	k.Partitions = slices.AppendSeq(slices.Collect(maps.Keys(s.first.each)), maps.Keys(s.until.each))
	slices.Sort(k.Partitions)
	k.Partitions = slices.Compact(k.Partitions)
	return k
}

// open opens the selected range of a source, within --timeout.
func (s *rangeFlags) open(ctx context.Context, b *brokers, src endpoint, now time.Time) (*replaySource, error) {
	return cli.Timed(ctx, &b.p.Process, func(ctx context.Context) (*replaySource, error) {
		switch src.kind {
		case onKafka:
			return b.openTopic(ctx, src.name, s.kafkaSpan(src, now), s.conditions)
		case onRabbitMQ:
			return s.openStream(ctx, b, src, now)
		case onSQS:
			return s.openSQS(ctx, b, src)
		}
		return s.openFile(b, src)
	})
}

// openSQS opens a queue. Its messages are received and then returned to it.
func (s *rangeFlags) openSQS(ctx context.Context, b *brokers, src endpoint) (*replaySource, error) {
	source, err := sqs.Open(ctx, src.name, &sqs.Config{
		Region: b.region, Endpoint: b.endpoint, WaitTime: time.Second, UnwrapSNS: b.unwrapSNS, Logger: b.p.Logger(),
	})
	if err != nil {
		return nil, err
	}
	input := newReplaySource(b, &queueRange{Source: source, idle: s.idle}, s.conditions)
	input.notes = []string{
		"Each message was received and given back, which SQS counts as one more receive, or two: a queue with a redrive " +
			"policy moves a message away when it reaches maxReceiveCount. While the command ran, nobody else got them.",
	}
	return input, nil
}

func (s *rangeFlags) openStream(ctx context.Context, b *brokers, src endpoint, now time.Time) (*replaySource, error) {
	urls, err := b.rabbitURLs()
	if err != nil {
		return nil, err
	}
	begin := &rabbitmq.Stream{}
	switch {
	case s.first.set:
		begin.Start = rabbitmq.StreamOffset
		begin.Offset = s.first.one
	case s.from.IsSet():
		begin.Start = rabbitmq.StreamTimestamp
		begin.Time = s.from.At(now)
	}
	source, err := rabbitmq.Open(ctx, urls, src.name, &rabbitmq.Config{ClientID: "ackafter-replay", Stream: begin, Logger: b.p.Logger()})
	if err != nil {
		return nil, err
	}
	until := int64(math.MaxInt64)
	if s.until.set {
		until = s.until.one
	}
	r := &streamRange{source: source, name: src.name, first: s.first.one, until: until, last: -1, idle: s.idle}
	r.cursor = &offsetCursor{next: s.first.one, until: s.until, since: begin.Time}
	input := newReplaySource(b, r, s.conditions)
	input.cursor = r.cursor
	return input, nil
}
