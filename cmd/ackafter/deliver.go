package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/driver"
	"github.com/ackafter/ackafter/inbox/inboxadmin"
	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/text/display"
)

const deliverHelp = `With --to consumer:NAME, nothing is published. The command hands the messages to that
running consumer through its database, a few at a time, and waits for the results. The
consumer derives the keys with its own code, and skips what it has handled. A message never
runs beside a live one of its lane. One that fails three times, asks for a delay of more than
a few seconds, or is outside the window becomes a dead letter; "ackafter dead retry
--replay ID" selects those. On Kafka the command waits for records that the consumer's group
has yet to read, and stops if the group makes no progress for --timeout.

To continue after an interruption, run the same command within a day. It keeps the ID, and
counts ages from the first start. If it runs twice at once, the two runs mix up their counts,
but each message still runs once. The exit code is 3 for an unknown consumer, and 0 once all
messages are delivered, even if some have become dead letters.`

const consumerPrefix = "consumer:"

// deliverFlags are the flags that only "replay run --to consumer:NAME" has.
type deliverFlags struct {
	lanes            string
	runOutsideWindow bool
}

func newDeliverFlags(command *cobra.Command, p *program) *deliverFlags {
	f := new(deliverFlags)
	flags := command.Flags()
	flags.StringVar(&f.lanes, "lanes", "", "for a consumer whose source does not report its lanes, their `definition`: broker-key, header:NAME or json:PATH; "+
		"or none, to run the messages in any order and beside live ones")
	flags.BoolVar(&f.runOutsideWindow, "run-outside-window", false, "let the consumer run messages whose keys it has purged: they run AGAIN if they were handled")
	flags.StringVar(&p.note, "note", "", "`text` that says why a consumer gets the replay, without personal data")
	return f
}

// applies reports whether the command line is meant for a consumer.
func (*deliverFlags) applies(command *cobra.Command, target string) bool {
	return strings.HasPrefix(target, consumerPrefix) || changed(command, "lanes", "run-outside-window", "note") != ""
}

// delivery is one run of "replay run --to consumer:NAME".
type delivery struct {
	*replayRun
	replay *inboxadmin.Replay
	group  *groupFollower // nil if the replay does not wait for a group
	result deliveredView
}

func (f *deliverFlags) run(command *cobra.Command, r *replayRun, b *brokers, s *rangeFlags, target, pace string) (err error) {
	name, toConsumer := strings.CutPrefix(target, consumerPrefix)
	switch {
	case !toConsumer:
		return cli.Usagef("--lanes, --run-outside-window and --note need --to consumer:NAME")
	case strings.TrimSpace(name) == "":
		return cli.Usagef("--to %q: the name is missing", target)
	}
	if err := errors.Join(s.check(command, r.from), checkNote(&r.note, false)); err != nil {
		return err
	}
	if r.limiter.Rate, err = cli.ParseRate(pace); err != nil {
		return err
	}
	request := inboxadmin.ReplayRequest{
		Consumer: name, From: r.from.text, Unordered: f.lanes == "none", RunOutsideWindow: f.runOutsideWindow, Timeout: r.Timeout,
		Selection: fmt.Sprintf("%q %q", []string{s.fromTime, s.toTime, s.fromOffset, s.toOffset}, slices.Sorted(slices.Values(s.where))),
	}
	if f.lanes != "" && !request.Unordered {
		if request.Lane, err = parseLanes(f.lanes); err != nil {
			return err
		}
	}
	d := &delivery{replayRun: r, result: deliveredView{From: r.from.text, To: target, DryRun: r.dryRun}}
	return r.withOpenInbox(command.Context(), func(ctx context.Context, db *database, now time.Time) error {
		d.result.now = now
		return explainDelivery(d.deliver(ctx, db, request, b, s))
	})
}

func parseLanes(text string) (func(*broker.Message) (string, error), error) {
	f, err := parseDefinition("lanes", text)
	if err != nil {
		return nil, err
	}
	return func(m *broker.Message) (string, error) {
		lane, err := f.Key(m)
		if strings.Contains(lane, `\`) {
			return "", errors.New("a value of --lanes has a character that keys escape, so the source's lane may differ")
		}
		return lane, err
	}, nil
}

func explainDelivery(err error) error {
	switch {
	case errors.Is(err, inbox.ErrNotFound):
		return cli.NotFound(err.Error())
	case errors.Is(err, inboxadmin.ErrUnknownLane):
		return fmt.Errorf("%w\nFor a source of your own, pass its lanes with --lanes. If the handler is safe in any order and "+
			"beside other messages of the same entity, pass --lanes none", err)
	}
	return err
}

func (d *delivery) deliver(ctx context.Context, db *database, request inboxadmin.ReplayRequest, b *brokers, s *rangeFlags) (err error) {
	progressDue := d.ProgressTimer()
	request.OnProgress = func(status inboxadmin.ReplayStatus) {
		if progressDue() {
			d.reportProgress(&status)
		}
	}
	if d.replay, err = d.actingUnless(ctx, d.dryRun, db, "").StartReplay(ctx, request); err != nil {
		return err
	}
	reports, err := cli.Timed(ctx, &d.Process, func(ctx context.Context) ([]driver.Instance, error) { return db.admin.Instances(ctx, request.Consumer) })
	if err != nil {
		return err
	}
	isOpenEnded := d.from.kind != inFile && s.toTime == "" && s.toOffset == ""
	if isOpenEnded && !request.Unordered && slices.ContainsFunc(reports, isBehind) {
		return errors.New("the consumer is behind its source, so the replay could overtake messages that it has yet to read: " +
			"end the range before those with --to-time or --to-offset")
	}
	b.readLike(reports)
	d.result.hasEventTime = slices.ContainsFunc(reports, func(i driver.Instance) bool { return slices.Contains(i.Settings, "EventTime") })
	if d.input, err = s.open(ctx, b, d.from, d.replay.Status().Started); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, d.Close(ctx, d.input.source.Close)) }()
	if err := d.input.check(ctx, d.replay.Check); err != nil {
		return err
	}
	if !request.Unordered {
		if d.group, err = d.followGroup(ctx, b, reports); err != nil {
			return err
		}
	}
	if d.group != nil {
		defer d.group.group.Close()
	}
	if err = d.deliverAll(ctx, request.OnProgress); err == nil {
		err = d.replay.Finish(ctx)
	}
	return d.report(ctx, err)
}

func isBehind(i driver.Instance) bool {
	return i.Live && slices.Contains([]driver.WorkState{driver.Lagging, driver.Stuck, driver.Paused, driver.Disconnected}, i.State)
}

func (d *delivery) deliverAll(ctx context.Context, onProgress func(inboxadmin.ReplayStatus)) error {
	for d.limit == 0 || d.result.Messages < d.limit {
		n := d.limiter.Rate.Batch()
		if d.limit > 0 {
			n = min(n, d.limit-d.result.Messages)
		}
		received, err := d.input.source.Receive(ctx, n)
		if err := d.deliverSome(ctx, received); err != nil {
			return err
		}
		if err == io.EOF { //nolint:errorlint // The end of a Range is io.EOF itself; a wrapped one is a lost connection.
			d.result.Complete = !d.input.endsEarly()
			return nil
		} else if err != nil {
			return err
		}
		onProgress(d.replay.Status())
	}
	return nil
}

func (d *delivery) deliverSome(ctx context.Context, received []*broker.Delivery) error {
	var messages []*broker.Message
	for _, one := range received {
		m := one.Message
		if err := d.replay.Check(m); err != nil {
			return err
		}
		if m.Time.IsZero() && !m.Position.Known {
			d.result.undated++
		}
		messages = append(messages, m)
	}
	d.result.Messages += len(messages)
	if d.dryRun || len(messages) == 0 {
		return nil
	}
	if err := d.group.await(ctx, messages); err != nil {
		return err
	}
	if err := d.limiter.Wait(ctx, len(messages)); err != nil {
		return err
	}
	return d.replay.Deliver(ctx, messages...)
}

func (d *delivery) reportProgress(s *inboxadmin.ReplayStatus) {
	var done, total int64
	if source, ok := d.input.source.(broker.Range); ok {
		done, total = source.Progress()
	}
	_, _ = fmt.Fprintf(d.Stderr, "%s: %s handled, %s dead, %s waiting for the consumer\n", progressLine("delivered", int64(s.Stored), done, total),
		display.Grouped(int64(s.Handled)), display.Grouped(int64(s.Dead)), display.Grouped(int64(s.Pending+s.Blocked)))
}

// report shows the result. If the replay stopped early, the error says how to continue.
func (d *delivery) report(ctx context.Context, err error) error {
	status := d.replay.Status()
	if err != nil && ctx.Err() != nil {
		err = fmt.Errorf("interrupted: %w", err)
	}
	switch {
	case err != nil && status.Stored == 0:
		return err
	case err != nil:
		d.result.Complete = false
		err = fmt.Errorf("%w\nstopped after %s, of which the pending ones still run; to continue, run the same command again",
			err, display.Plural(int64(status.Stored), "message"))
	case d.result.Messages == 0:
		err = d.input.emptyError()
	}
	d.result.rangeReport = d.input.report()
	d.result.set(&status, d.input.allNotes())
	return errors.Join(d.show(&d.result), err)
}
