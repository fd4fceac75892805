package main

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ackafter/ackafter/inbox/inboxadmin"
	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/replay"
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

// deliver is "replay run --to consumer:NAME".
func (p *program) deliver(command *cobra.Command, engine *replay.Engine, f *deliverFlags, s *rangeFlags, target, pace string, dryRun bool) error {
	name, toConsumer := strings.CutPrefix(target, consumerPrefix)
	switch {
	case !toConsumer:
		return cli.Usagef("--lanes, --run-outside-window and --note need --to consumer:NAME")
	case strings.TrimSpace(name) == "":
		return cli.Usagef("--to %q: the name is missing", target)
	}
	if err := errors.Join(s.check(command, s.Source), checkNote(&p.note, false)); err != nil {
		return err
	}
	rate, err := cli.ParseRate(pace)
	if err != nil {
		return err
	}
	request := inboxadmin.ReplayRequest{
		Consumer: name, From: s.Source.Text, Unordered: f.lanes == "none", RunOutsideWindow: f.runOutsideWindow, Timeout: p.Timeout,
		Selection: fmt.Sprintf("%q %q", []string{s.fromTime, s.toTime, s.fromOffset, s.toOffset}, slices.Sorted(slices.Values(s.where))),
	}
	if f.lanes != "" && !request.Unordered {
		if request.Lane, err = replay.ParseLanes(f.lanes); err != nil {
			return err
		}
	}
	return p.withOpenInbox(command.Context(), func(ctx context.Context, db *database, now time.Time) error {
		admin := p.actingUnless(ctx, dryRun, db, "")
		result, err := engine.Deliver(ctx, &replay.DeliverRequest{Selection: s.Selection, Replay: request, Admin: admin, Rate: rate, DryRun: dryRun})
		if result == nil {
			return err
		}
		view := &deliveredView{From: s.Source.Text, To: target, DryRun: dryRun}
		view.set(result, now)
		return errors.Join(p.show(view), err)
	})
}
