package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/text/display"
	"github.com/ackafter/ackafter/internal/text/timeinput"
	"github.com/ackafter/ackafter/kafka"
)

const replayRewindHelp = `Move a Kafka group's offsets back, so that its consumers read part of the topic again.
They skip the messages that they have already handled, and run the new ones.

The command shows a plan (see "replay plan") and asks for confirmation, unless --yes is set.
--dry-run stops after the plan. The group must have no members, so stop the consumers first.
No offset is moved forward, because that would skip messages.

Check the plan's count of messages outside the window. They become dead letters, unless the
consumer's OnOutsideWindow says otherwise.

After a failover or a restore, start the consumers first. They go back by themselves or report
the offsets to use, but not once the group was moved. See docs/operations.md#failover-and-restore.

The exit code is 3 if there is nothing to move.`

// rewind is one run of "replay rewind".
type rewind struct {
	*program
	b           *brokers
	src         endpoint
	group       string
	to          timeinput.Time
	offset      offsets
	dryRun, yes bool
	noPlan      bool
	consumer    *planFlags
}

func (p *program) replayRewindCommand(b *brokers) *cobra.Command {
	r := &rewind{program: p, b: b}
	var toTime, toOffset string
	command := &cobra.Command{
		Use:   "rewind kafka:TOPIC --group NAME",
		Short: "Move a Kafka group's offsets back, after showing what will happen",
		Long:  replayRewindHelp,
		Example: `  ackafter replay rewind kafka:orders --group billing --to-time 24h --dry-run
  ackafter replay rewind kafka:orders --group billing --to-time 2026-03-10T08:00:00Z
  ackafter replay rewind kafka:orders/3 --group billing --consumer billing --to-offset 4711 --yes`,
		Args: arguments("SOURCE"),
		RunE: func(command *cobra.Command, args []string) (err error) {
			if r.src, err = parseEndpoint("SOURCE", args[0], onKafka); err != nil {
				return err
			}
			if r.to, err = parseTimeFlag("to-time", toTime); err != nil {
				return err
			}
			if r.offset, err = parseOffsets("to-offset", toOffset); err != nil {
				return err
			}
			if err := r.check(); err != nil {
				return err
			}
			if r.noPlan {
				return r.run(command.Context(), nil, p.Clock())
			}
			return p.withOpenInbox(command.Context(), func(ctx context.Context, db *database, now time.Time) error {
				planner, err := r.consumer.newPlanner(ctx, p, db)
				if err != nil {
					return err
				}
				b.readLike(planner.reports)
				return r.run(ctx, planner, now)
			})
		},
	}
	flags := command.Flags()
	flags.StringVar(&r.group, "group", "", "the consumer `group` (required)")
	flags.StringVar(&toTime, "to-time", "", "rewind to the first message at or after this `time`: an age (90m, 7d), a date or a time")
	flags.StringVar(&toOffset, "to-offset", "", "rewind to this `offset`, or to per-partition offsets: 0=4711,3=12")
	flags.BoolVar(&r.dryRun, "dry-run", false, "only show what would be done")
	flags.BoolVar(&r.yes, "yes", false, "do not ask for confirmation")
	flags.BoolVar(&r.noPlan, "no-plan", false, "skip the plan and use no database, for a key that is defined in Go code")
	r.consumer = newPlanFlags(command, "the `consumer` (default: the group's name)")
	return command
}

// check checks the flags.
func (r *rewind) check() error {
	switch {
	case r.group == "":
		return cli.Usagef("--group: must not be empty")
	case r.to.IsSet() == r.offset.set:
		return cli.Usagef("pass either --to-time or --to-offset")
	case r.offset.set && r.offset.each == nil && r.src.partition < 0:
		return cli.Usagef("a single offset needs a partition: name one (%s/0), or pass 0=4711,1=88", r.src.text)
	}
	if r.consumer.consumer == "" {
		r.consumer.consumer = r.group
	}
	return r.consumer.check()
}

func (r *rewind) run(ctx context.Context, planner *consumerPlanner, now time.Time) error {
	group, err := r.openGroup(ctx, r.b, r.group, r.src.name)
	if err != nil {
		return err
	}
	defer group.Close()
	view := &rewindView{group: r.group, topic: r.src.name, dryRun: r.dryRun}
	if err := r.WithTimeout(ctx, func(ctx context.Context) error { return r.describe(ctx, group, view, now) }); err != nil {
		return err
	}
	switch {
	case len(view.members) > 0 && !r.dryRun:
		return fmt.Errorf("group %q: %w: %s; stop its consumers first", r.group, kafka.ErrGroupActive, memberList(view.members))
	case len(view.moves()) == 0:
		return errors.Join(r.show(view), cli.NotFound("there is nothing to move back: the group has not read past the target in any partition"))
	}
	if planner != nil {
		if view.plan, err = r.planOf(ctx, planner, view); err != nil {
			return err
		}
	}
	if r.dryRun {
		return r.show(view)
	}
	if !r.yes {
		view.text(r.Stderr)
		view.previewed = true
		if err := r.confirm(ctx, fmt.Sprintf("\nMove group %s back by %s?", r.group, display.Plural(view.back(), "offset"))); err != nil {
			return err
		}
	}
	// A signal does not cancel the move, because its outcome would be unknown.
	err = r.WithTimeout(context.WithoutCancel(ctx), func(ctx context.Context) error { return group.Move(ctx, view.moves()) })
	if err != nil {
		return err
	}
	view.moved = true
	return r.show(view)
}

func (p *program) openGroup(ctx context.Context, b *brokers, name, topic string) (*kafka.Group, error) {
	addresses, cfg, err := b.kafkaSettings()
	if err != nil {
		return nil, err
	}
	return cli.Timed(ctx, &p.Process, func(ctx context.Context) (*kafka.Group, error) {
		return kafka.OpenGroup(ctx, addresses, name, topic, cfg)
	})
}

// describe reads the group's offsets and members into view.
func (r *rewind) describe(ctx context.Context, group *kafka.Group, view *rewindView, now time.Time) (err error) {
	partitions := slices.Collect(maps.Keys(r.offset.each))
	if len(partitions) == 0 && r.src.partition >= 0 {
		partitions = []int32{r.src.partition}
	}
	if view.offsets, err = group.Offsets(ctx, bound(r.to, r.offset, r.src, now), partitions...); err != nil {
		return err
	}
	view.members, err = group.Members(ctx)
	return err
}

// planOf plans the messages that the group would read again.
func (r *rewind) planOf(ctx context.Context, planner *consumerPlanner, view *rewindView) (plan *planView, err error) {
	part := &kafka.Span{From: kafka.Bound{Offsets: map[int32]int64{}}, To: kafka.Bound{Offsets: map[int32]int64{}}}
	for _, o := range view.offsets {
		if back(o) > 0 {
			part.Partitions = append(part.Partitions, o.Partition)
			part.From.Offsets[o.Partition] = o.Place
			part.To.Offsets[o.Partition] = o.Committed
		}
	}
	source, err := cli.Timed(ctx, &r.Process, func(ctx context.Context) (*replaySource, error) { return r.b.openTopic(ctx, r.src.name, part, nil) })
	if err != nil {
		return nil, err
	}
	plan, err = r.plan(ctx, planner, source, &rangeFlags{}, r.consumer.samples)
	if plan != nil {
		plan.source = r.src.text
	}
	return plan, err
}

// rewindView is what "replay rewind" shows.
type rewindView struct {
	group, topic  string
	offsets       []kafka.GroupOffset
	members       []kafka.GroupMember
	plan          *planView
	dryRun, moved bool
	previewed     bool // the prompt has already shown the preview
}

// back returns how many offsets a partition moves back.
func back(o kafka.GroupOffset) int64 {
	if o.Committed < 0 {
		return 0 // The group has no offset, so its consumers use their configured start.
	}
	return max(o.Committed-o.Place, 0)
}

func (v *rewindView) back() (sum int64) {
	for _, o := range v.offsets {
		sum += back(o)
	}
	return sum
}

// moves returns the new offsets of the partitions that move.
func (v *rewindView) moves() map[int32]int64 {
	moves := map[int32]int64{}
	for _, o := range v.offsets {
		if back(o) > 0 {
			moves[o.Partition] = o.Place
		}
	}
	return moves
}

func (v *rewindView) text(w io.Writer) {
	if !v.previewed {
		v.preview(w)
	}
	if !v.previewed && (v.moved || len(v.members) > 0) {
		_, _ = fmt.Fprintln(w)
	}
	switch {
	case v.moved:
		_, _ = fmt.Fprintf(w, "moved back by %s\n", display.Plural(v.back(), "offset"))
	case len(v.members) > 0:
		_, _ = fmt.Fprintf(w, "would be refused now: the group has active members: %s\n", memberList(v.members))
	}
}

// preview writes what the rewind would do.
func (v *rewindView) preview(w io.Writer) {
	_, _ = fmt.Fprintf(w, "group %s, topic %s\n\n", display.Printable(v.group), display.Printable(v.topic))
	t := newTable(w)
	t.row("PARTITION", "NOW", "THEN", "BACK BY", "NOTE")
	for _, o := range v.offsets {
		now := "none"
		then := ""
		by := ""
		if o.Committed >= 0 {
			now = display.Grouped(o.Committed)
			then = display.Grouped(o.Committed)
			by = "0"
		}
		var notes []string
		switch n := back(o); {
		case n > 0:
			then = display.Grouped(o.Place)
			by = display.Grouped(n)
			if o.Gone > 0 {
				notes = append(notes, display.Grouped(o.Gone)+" more were deleted from the topic")
			}
		case o.Committed < 0:
			notes = append(notes, "unchanged: the group has no offset")
		default:
			notes = append(notes, "unchanged: the group has not read past the target")
		}
		t.row(fmt.Sprint(o.Partition), now, then, by, strings.Join(notes, "; "))
	}
	t.flush()
	if v.plan != nil {
		_, _ = fmt.Fprintln(w)
		v.plan.text(w)
		if n := v.plan.report.Counts[inbox.PlanOutsideWindow]; n > 0 {
			_, _ = fmt.Fprintf(w, "\nWARNING: %s would be outside the window: the consumer cannot know whether they were handled.\n"+
				"They become dead letters unless its OnOutsideWindow says otherwise.\n", display.Plural(n, "message"))
		}
	}
}

// memberList formats the first few members.
func memberList(members []kafka.GroupMember) string {
	const most = 5
	var names []string
	for i, m := range members {
		if i == most {
			names = append(names, fmt.Sprintf("and %d more", len(members)-most))
			break
		}
		names = append(names, display.Printable(m.ClientID)+" at "+display.Printable(m.Host))
	}
	return strings.Join(names, ", ")
}

func (v *rewindView) data() any {
	type move struct {
		Partition int32  `json:"partition"`
		Now       *int64 `json:"now"`
		Then      *int64 `json:"then"`
		Start     int64  `json:"start"`
		End       int64  `json:"end"`
		Gone      int64  `json:"gone"`
	}
	data := struct {
		Group      string `json:"group"`
		Topic      string `json:"topic"`
		DryRun     bool   `json:"dry_run"`
		Moved      bool   `json:"moved"`
		Back       int64  `json:"back"`
		Members    int    `json:"members"`
		Partitions []move `json:"partitions"`
		Plan       any    `json:"plan"`
	}{v.group, v.topic, v.dryRun, v.moved, v.back(), len(v.members), []move{}, nil}
	for _, o := range v.offsets {
		m := move{Partition: o.Partition, Start: o.Start, End: o.End, Gone: o.Gone}
		if o.Committed >= 0 {
			m.Now = &o.Committed
			m.Then = &o.Committed
		}
		if back(o) > 0 {
			m.Then = &o.Place
		}
		data.Partitions = append(data.Partitions, m)
	}
	if v.plan != nil {
		data.Plan = v.plan.data()
	}
	return data
}
