package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/text/display"
)

const replayRunHelp = `Republish the messages of a range or a file to a topic, a queue or an exchange. Run
"ackafter replay plan" first to see what the consumers will do with them.

A copy keeps the key, body, headers, id and time of its original, where the broker supports
them. It gets the header ackafter-replayed (when the copy was published), and the headers
ackafter-source, ackafter-position, ackafter-message-id and ackafter-time, which describe the
original. A consumer whose EventTime is inbox.OriginalTime uses the original time, so it
refuses a copy as outside the window if it has purged the key.

Messages are published in order, in batches. The broker confirms each batch before the next
one is sent. --rate limits the speed. If a signal or an error stops the command, it prints
the flags with which to continue. The unconfirmed batch may then be published twice, and
consumers recognise the duplicates.

Publish exported dead letters only for another consumer. The same consumer treats them as
duplicates and does not run them: use "ackafter dead retry" instead.

A file is validated completely before anything is published.

--to file:PATH saves the messages as lines that this command reads again, with the id, source,
position and time of each original. The file must not exist, and only its owner can read it.

` + whereHelp + `

` + partitionerHelp + `

The source is not changed. The exit code is 3 if the range is empty or nothing matches.`

// replayRun is one run of "replay run".
type replayRun struct {
	*program
	from, to endpoint
	input    *replaySource
	limiter  cli.Limiter
	limit    int
	dryRun   bool

	partitioner string
	target      copyTarget

	view replayedView
}

func (p *program) replayRunCommand(b *brokers) *cobra.Command {
	var (
		s           *rangeFlags
		target      string
		pace        string
		dryRun      bool
		deliver     *deliverFlags
		partitioner string
	)
	command := &cobra.Command{
		Use:   "run SOURCE --to TARGET",
		Short: "Deliver the messages of a range or a file to one consumer, or publish them again",
		Long:  replayRunHelp + "\n\n" + deliverHelp,
		Example: `  ackafter replay run kafka:orders --from-time 24h --where json:type=paid --to consumer:billing
  ackafter replay run kafka:orders --from-time 24h --to kafka:orders-replay --rate 200/s
  ackafter replay run kafka:orders --where broker-key=A1 --to file:orders.jsonl
  ackafter replay run file:orders.jsonl --to rabbitmq:audit --rate 20/s --dry-run
  ackafter dead export --bodies --consumer billing | ackafter replay run - --to sqs:audit`,
		Args: arguments("SOURCE"),
		RunE: func(command *cobra.Command, args []string) (err error) {
			r := &replayRun{program: p, limiter: cli.Limiter{Process: &p.Process}, dryRun: dryRun, limit: s.limit, partitioner: partitioner}
			if r.from, err = parseEndpoint("SOURCE", args[0], onKafka, onRabbitMQ, inFile); err != nil {
				return err
			}
			if target == "" {
				return cli.Usagef("--to: must not be empty")
			}
			toTopic := strings.HasPrefix(target, string(onKafka)+":")
			if !toTopic && changed(command, "kafka-partitioner") != "" {
				return cli.Usagef("--kafka-partitioner needs --to kafka:TOPIC")
			}
			if deliver.applies(command, target) {
				return deliver.run(command, r, b, s, target, pace)
			}
			if r.to, err = parseEndpoint("--to", target, onKafka, onRabbitMQ, onExchange, onSQS, inFile, "consumer"); err != nil {
				return err
			}
			if r.to.kind == inFile && r.to.name == "-" {
				return cli.Usagef("--to %q: standard output is for the report; name a new file", target)
			}
			if r.to.partition >= 0 {
				return cli.Usagef("--to %q: the broker key chooses the partition; name the topic alone", target)
			}
			if err := s.check(command, r.from); err != nil {
				return err
			}
			if r.limiter.Rate, err = cli.ParseRate(pace); err != nil {
				return err
			}
			return r.run(command.Context(), b, s)
		},
	}
	flags := command.Flags()
	flags.StringVar(&target, "to", "", "`target` of the copies (required)")
	flags.StringVar(&pace, "rate", "", "maximum `rate` of messages: 50/s, 100/m, 20/h (default: no limit)")
	flags.BoolVar(&dryRun, "dry-run", false, "read everything and check the target, but publish nothing")
	flags.Var(newChoice(&partitioner, partitioners...), "kafka-partitioner", "`name` of the rule for a copy's partition: "+strings.Join(partitioners, ", "))
	complete(command, "kafka-partitioner", partitioners...)
	s = newRangeFlags(command)
	deliver = newDeliverFlags(command, p)
	return command
}

func (r *replayRun) run(ctx context.Context, b *brokers, s *rangeFlags) (err error) {
	r.view = replayedView{from: r.from.text, to: r.to.text, toFile: r.to.kind == inFile, dryRun: r.dryRun}
	if r.input, err = s.open(ctx, b, r.from, r.Clock()); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.Close(ctx, r.input.source.Close)) }()
	if r.target, err = r.openTarget(ctx, b); err != nil {
		return err
	}
	defer func() { err = errors.Join(err, r.Close(ctx, r.target.close)) }()
	return r.end(ctx, r.copy(ctx))
}

// copy writes the whole range to the target.
func (r *replayRun) copy(ctx context.Context) error {
	progressDue := r.ProgressTimer()
	for {
		n := r.limiter.Rate.Batch()
		if r.limit > 0 {
			n = min(n, r.limit-int(r.view.messages))
			if n == 0 {
				return nil
			}
		}
		ds, err := r.input.source.Receive(ctx, n)
		if len(ds) > 0 {
			if err := r.batch(ctx, ds); err != nil {
				return err
			}
		}
		switch {
		case err == io.EOF: //nolint:errorlint // The end of a Range is io.EOF itself; a wrapped one is a lost connection.
			r.view.complete = !r.input.endsEarly()
			return nil
		case err != nil:
			return err
		}
		if progressDue() {
			r.progress()
		}
	}
}

// batch waits for the rate limit and writes the messages.
func (r *replayRun) batch(ctx context.Context, ds []*broker.Delivery) error {
	if err := r.limiter.Wait(ctx, len(ds)); err != nil {
		return err
	}
	// A signal does not cancel the batch, because its outcome would be unknown.
	err := r.WithTimeout(context.WithoutCancel(ctx), func(ctx context.Context) (err error) {
		r.view.unconfirmed, err = r.target.write(ctx, ds)
		return err
	})
	if err != nil {
		return err
	}
	for _, d := range ds {
		r.input.cursor.advance(d)
	}
	r.view.messages += int64(len(ds))
	return nil
}

// progress writes a progress line.
func (r *replayRun) progress() {
	done, total := r.input.selected.Progress()
	_, _ = fmt.Fprintln(r.Stderr, progressLine(r.view.verb(), r.view.messages, done, total))
}

// end shows the result. If the replay stopped early, the error says how to continue.
func (r *replayRun) end(ctx context.Context, err error) error {
	r.view.notes = append(r.input.allNotes(), r.target.notes()...)
	r.view.found = r.input.report()
	if !r.view.complete && !r.dryRun {
		r.view.rest = r.input.cursor
	}
	switch {
	case err == nil && r.view.messages == 0:
		err = r.input.emptyError()
	case err != nil:
		if ctx.Err() != nil {
			err = fmt.Errorf("interrupted: %w", err)
		}
		err = fmt.Errorf("%w\nstopped after %s", err, display.Plural(r.view.messages, "message"))
		if r.view.unconfirmed > 0 {
			err = fmt.Errorf("%w; the next %d may have been published too", err, r.view.unconfirmed)
		}
		if r.view.rest != nil {
			err = fmt.Errorf("%w; to continue, rerun with %s", err, r.view.resumeWith())
		}
	}
	return errors.Join(r.show(&r.view), err)
}

// replayedView is what "replay run" shows.
type replayedView struct {
	from, to    string
	toFile      bool
	dryRun      bool
	found       rangeReport
	messages    int64
	unconfirmed int
	complete    bool
	rest        cursor // nil when nothing is left
	notes       []string
}

func (v *replayedView) verb() string {
	if v.toFile {
		return "saved"
	}
	return "published"
}

// resumeWith says what to change in the command line to continue.
func (v *replayedView) resumeWith() string {
	if v.toFile {
		return "another file and " + v.rest.flags()
	}
	return v.rest.flags()
}

func (v *replayedView) text(w io.Writer) {
	what := v.verb()
	if v.dryRun {
		what = "would be " + what + ":"
	}
	_, _ = fmt.Fprintf(w, "%s %s from %s to %s\n", what, display.Plural(v.messages, "message"), display.Printable(v.from), display.Printable(v.to))
	for _, n := range v.notes {
		_, _ = fmt.Fprintln(w, n)
	}
	if v.rest != nil {
		_, _ = fmt.Fprintf(w, "To continue, rerun with %s\n", v.resumeWith())
	}
}

func (v *replayedView) data() any {
	data := struct {
		From        string   `json:"from"`
		To          string   `json:"to"`
		DryRun      bool     `json:"dry_run"`
		Messages    int64    `json:"messages"`
		Unconfirmed int      `json:"unconfirmed"`
		Complete    bool     `json:"complete"`
		Notes       []string `json:"notes"`
		Rest        any      `json:"rest"`
		rangeReport
	}{v.from, v.to, v.dryRun, v.messages, v.unconfirmed, v.complete, append([]string{}, v.notes...), nil, v.found}
	if v.rest != nil {
		data.Rest = v.rest.data()
	}
	return data
}
