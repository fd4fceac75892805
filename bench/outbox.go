package bench

import (
	"context"
	"fmt"
	"io"
	"slices"
	"time"
)

var outboxParts = []string{"peers", "backlog", "snapshot", "onekey", "idle", "scheduled", "due"}

// outboxOptions size the benchmark of the relay.
type outboxOptions struct {
	parts                                []string
	reps, messages, slow, large, samples int
	idle                                 time.Duration
}

// drainCase is a relay and the backlog that it has to drain.
type drainCase struct {
	title     string
	relay     contender
	messages  int
	oneKey    bool
	dead      int  // deleted rows that a snapshot keeps
	scheduled int  // rows that are not due
	child     bool // run the relay in its own process, and report its memory
}

// cases returns the cases of one part of the benchmark. The first is the baseline.
func (o *outboxOptions) cases(part string) []drainCase {
	usual := drainCase{title: "ackafter, inboxpgx", relay: pgxRelay, messages: o.messages}
	return map[string][]drainCase{
		"peers": {
			{title: "SKIP LOCKED by hand", relay: handRelay, messages: o.messages},
			usual,
			{title: "ackafter, inboxsql", relay: sqlRelay, messages: o.messages},
			{title: "watermill forwarder", relay: watermillRelay, messages: o.slow},
		},
		"backlog": {
			{title: "usual backlog", relay: pgxRelay, messages: o.messages, child: true},
			{title: "large backlog", relay: pgxRelay, messages: o.large, child: true},
		},
		"snapshot":  {usual, {title: fmt.Sprint(o.large, " dead rows"), relay: pgxRelay, messages: o.messages, dead: o.large}},
		"scheduled": {usual, {title: fmt.Sprint(o.large, " scheduled"), relay: pgxRelay, messages: o.messages, scheduled: o.large}},
		"onekey":    {usual, {title: "one key", relay: pgxRelay, messages: o.slow, oneKey: true}},
	}[part]
}

// outboxBench is one run of that benchmark.
type outboxBench struct {
	*database
	brokers       []string
	out, messages io.Writer
}

func measureOutbox(ctx context.Context, s addresses, o *outboxOptions, out, messages io.Writer) error {
	d, err := makeDatabase(ctx, s.postgres, "bench_"+randomName())
	if err != nil {
		return err
	}
	defer d.drop(ctx)
	version, _, err := d.settings(ctx)
	if err != nil {
		return err
	}
	fmt.Fprintf(out, "PostgreSQL %s, load %s\n", version, orUnknown(load()))
	b := &outboxBench{database: d, brokers: s.brokers, out: out, messages: messages}
	for _, part := range o.parts {
		switch part {
		case "idle":
			err = b.measureIdle(ctx, o)
		case "due":
			err = b.measureDue(ctx, o)
		default:
			err = b.compare(ctx, part, o.cases(part), o.reps)
		}
		if err != nil {
			return fmt.Errorf("%s: %w", part, err)
		}
	}
	return nil
}

// compare runs the cases in a rotating order, and prints their rates and their ratios to the first.
func (b *outboxBench) compare(ctx context.Context, part string, cases []drainCase, reps int) error {
	rates, peaks := make([][]float64, len(cases)), make([]int64, len(cases))
	for rep := range reps {
		for turn := range cases {
			i := (rep + turn) % len(cases)
			result, err := b.drain(ctx, cases[i])
			if err != nil {
				return fmt.Errorf("%s: %w", cases[i].title, err)
			}
			rates[i], peaks[i] = append(rates[i], float64(cases[i].messages)/result.Took.Seconds()), max(peaks[i], result.Peak)
			fmt.Fprintf(b.messages, "bench: %d/%d %-22s %8.0f/s\n", rep+1, reps, cases[i].title, rates[i][rep])
		}
	}
	fmt.Fprintf(b.out, "\n%-22s %9s %11s  ratio (lowest, highest)\n", part, "backlog", "messages/s")
	for i, c := range cases {
		ratios := make([]float64, reps)
		for rep := range ratios {
			ratios[rep] = rates[i][rep] / rates[0][rep]
		}
		fmt.Fprintf(b.out, "%-22s %9d %11.0f  %.3f (%.3f, %.3f)", c.title, c.messages, median(rates[i]),
			median(ratios), slices.Min(ratios), slices.Max(ratios))
		if peaks[i] > 0 {
			fmt.Fprintf(b.out, "  peak RSS %.1f MiB", float64(peaks[i])/(1<<20))
		}
		fmt.Fprintln(b.out)
	}
	return nil
}

// drain loads a case's backlog, times its relay, and checks the topic.
func (b *outboxBench) drain(ctx context.Context, c drainCase) (result childResult, err error) {
	ctx, cancel := context.WithTimeout(ctx, stepTimeout)
	defer cancel()
	t, err := b.makeReadyTopic(ctx)
	if err != nil {
		return result, err
	}
	defer t.remove(ctx)
	if c.dead > 0 {
		release, err := b.keepDeadRows(ctx, c.dead)
		if err != nil {
			return result, err
		}
		defer release()
	}
	if err := b.loadScheduled(ctx, c.scheduled); err != nil {
		return result, fmt.Errorf("load the scheduled rows: %w", err)
	}
	if err := c.relay.load(ctx, b.admin, t.name, backlog(c.messages, c.oneKey)); err != nil {
		return result, fmt.Errorf("load the backlog: %w", err)
	}
	if err := b.settle(ctx); err != nil {
		return result, err
	}
	if c.child {
		result, err = runChild(ctx, childJob{Relay: true, Postgres: b.url, Brokers: b.brokers, Topic: t.name, Events: c.messages})
	} else {
		result.Took, err = timeRelay(ctx, c.relay, b.url, t, c.messages)
	}
	if err != nil {
		return result, err
	}
	if err := t.requireIDs(ctx, c.relay.idHeader, c.messages); err != nil {
		return result, err
	}
	_, err = b.admin.Exec(ctx, c.relay.clear)
	return result, err
}

// keepDeadRows takes a snapshot, and then adds and deletes rows, which no vacuum can remove until release.
func (b *outboxBench) keepDeadRows(ctx context.Context, rows int) (release func(), err error) {
	conn, err := b.admin.Acquire(ctx)
	if err != nil {
		return nil, err
	}
	release = func() { _ = conn.Hijack().Close(ctx) }
	if _, err = conn.Exec(ctx, "begin isolation level repeatable read; select 1"); err == nil {
		err = loadOutbox(ctx, b.admin, "", backlog(rows, false))
	}
	if err == nil {
		_, err = b.admin.Exec(ctx, "delete from inbox_outbox")
	}
	if err != nil {
		release()
		return nil, fmt.Errorf("make dead rows: %w", err)
	}
	return release, nil
}

// settle keeps a measurement from waiting for the writes that loaded its tables.
func (b *outboxBench) settle(ctx context.Context) error {
	for _, statement := range []string{"vacuum analyze", "checkpoint"} {
		if _, err := b.admin.Exec(ctx, statement); err != nil {
			return fmt.Errorf("%s: %w", statement, err)
		}
	}
	return nil
}
