package main

import (
	"cmp"
	"context"
	"errors"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/text/display"
)

const statsHelp = `Show the size and activity of the inbox, by consumer: keys, expired keys that are not
purged yet, messages handled in the last minute and hour, parked, waiting and dead
messages, conflicts, the age of the oldest, and running instances. --partitions adds
each source partition's horizon: how far its keys have been purged. Without --consumer,
it also shows the outbox's backlog and the number of timers by destination.
Each schedule is listed with its expression, its last and next slot, and a pending change.
Paused consumers and destinations are listed with the reason and the start of each pause.

These are counted only if there are any:
  - requests that made an external call and did not finish, and the notices that remain once
    their keys have expired; "ackafter pipeline list" lists both
  - open repairs
  - keys that "ackafter forget --undo" has deleted, and whose messages have not run again;
    only the newest 10,000 rows of the log of actions are searched

STATE is working, idle, lagging, paused, stuck, failing, disconnected, down, stopped or
retired. It comes from the heartbeats of consumers and relays, with its reason, the lag and
the oldest running keys.
It can be 10 s old, so a listed key may have finished. A crash shows after 30 s.

Above a million rows in PostgreSQL, key counts are estimated from a sample and marked
with "~". No other figure is estimated. Recent activity is available only for consumers
whose keys expire, and omits messages handled before Retention was raised. "ackafter show"
lists the duplicates of a key, and the service's metrics count all duplicates. Times are UTC.`

func (p *program) statsCommand() *cobra.Command {
	var consumer string
	var partitions bool
	command := &cobra.Command{
		Use:   "stats",
		Short: "Show the size and activity of the inbox, by consumer",
		Long:  statsHelp,
		Example: `  ackafter stats
  ackafter stats --consumer billing --partitions
  ackafter stats --json | jq '.consumers[] | select(.dead > 0).consumer'`,
		Args: arguments(),
		RunE: func(command *cobra.Command, _ []string) error {
			return p.withInbox(command.Context(), func(ctx context.Context, db *database, now time.Time) error {
				return p.showStats(ctx, db, consumer, partitions, now)
			})
		},
	}
	flags := command.Flags()
	flags.StringVar(&consumer, "consumer", "", "only this `consumer` (default: all)")
	flags.BoolVar(&partitions, "partitions", false, "show the horizon of each source partition")
	return command
}

func (p *program) showStats(ctx context.Context, db *database, consumer string, partitions bool, now time.Time) error {
	stats, err := db.admin.Stats(ctx, consumer)
	if errors.Is(err, inbox.ErrNotFound) {
		return cli.NotFound(cmp.Or(db.admin.CheckConsumer(ctx, consumer), err).Error())
	}
	v := &statsView{Stats: stats, partitions: partitions, ofOneConsumer: consumer != "", now: now}
	if err == nil && partitions {
		v.horizons, err = db.admin.Horizons(ctx, consumer)
	}
	if err != nil {
		return err
	}
	return p.show(v)
}

// stats is the output of "ackafter stats --json". The comments of operations.Stats explain the figures. Rows is the number of keys.
type stats struct {
	Rows      int64           `json:"rows"`
	Estimated bool            `json:"estimated"`
	Bytes     int64           `json:"bytes"`
	Purge     purgeStats      `json:"purge"`
	Consumers []consumerStats `json:"consumers"`
	Horizons  []horizon       `json:"horizons,omitempty"`
	Outbox    []outboxStats   `json:"outbox"` // null: not counted
	Pauses    []pauseEntry    `json:"pauses"`
	Relays    []instance      `json:"relays"`

	Destinations  []destinationState  `json:"destinations"`
	UndonePartial bool                `json:"undone_partial,omitempty"`
	Repairs       []operations.Repair `json:"repairs,omitempty"`
	Scheduled     []scheduledStats    `json:"scheduled,omitempty"`
	Schedules     []scheduleEntry     `json:"schedules,omitempty"`
}

type outboxStats struct {
	Destination string     `json:"destination"`
	Messages    int64      `json:"messages"`
	Refused     int64      `json:"refused"`
	Oldest      *time.Time `json:"oldest"`
}

// purgeStats is the progress of the deletion of expired keys, as JSON. The comments of operations.PurgeStats explain the figures.
type purgeStats struct {
	RecordedTo *time.Time `json:"recorded_to"`
	Pending    int64      `json:"pending_ranges"`
	Worker     string     `json:"worker"`
	At         *time.Time `json:"at"`
}

// consumerStats is one consumer's figures as JSON. The comments of operations.ConsumerStats explain them.
type consumerStats struct {
	Consumer         string     `json:"consumer"`
	KeyDefinition    string     `json:"key_definition"`
	RetentionSeconds *float64   `json:"retention_seconds"` // It is null if keys are kept forever, or if the consumer has never run.
	LastSeen         *time.Time `json:"last_seen"`
	Instances        int64      `json:"instances"`
	Keys             int64      `json:"keys"`
	Expired          int64      `json:"expired"`
	LastMinute       *int64     `json:"handled_last_minute"` // null: not measured
	LastHour         *int64     `json:"handled_last_hour"`
	OldestExpiry     *time.Time `json:"oldest_expiry"`
	Retry            int64      `json:"parked"`
	Waiting          int64      `json:"waiting"`
	Dead             int64      `json:"dead"`
	Conflicts        int64      `json:"conflicts"`
	OutsideWindow    int64      `json:"outside_window"`
	Duplicates       int64      `json:"duplicates_of_parked"`
	OldestParked     *time.Time `json:"oldest_parked"`
	Unfinished       *int64     `json:"unfinished"` // null: not counted
	Notices          *int64     `json:"notices"`
	Undone           int64      `json:"undone,omitempty"`
	consumerState
}

func newConsumerStats(c *operations.ConsumerStats, all *operations.Stats) consumerStats {
	state := all.States[c.Name]
	j := consumerStats{
		Consumer: c.Name, KeyDefinition: c.KeyDefinition, LastSeen: cli.JSONTime(c.LastSeen), Instances: c.Instances,
		Keys: c.Keys, Expired: c.Expired, OldestExpiry: cli.JSONTime(c.OldestExpiry),
		Retry: c.Retry, Waiting: c.Waiting, Dead: c.Dead, Conflicts: c.Conflicts, OutsideWindow: c.OutsideWindow,
		Duplicates: c.Duplicates, Undone: c.Undone, OldestParked: cli.JSONTime(c.OldestParked), consumerState: newConsumerState(&state),
	}
	// Registered means that the consumer has run. A negative retention keeps keys forever.
	if c.Registered && c.Retention >= 0 {
		j.RetentionSeconds = new(c.Retention.Seconds())
	}
	// Recent activity is measured only for keys that expire.
	if c.Retention > 0 {
		j.LastMinute = &c.LastMinute
		j.LastHour = &c.LastHour
	}
	// Unfinished pipeline runs are not counted in a very large inbox.
	if !all.UnfinishedUnknown {
		j.Unfinished = &c.Unfinished
	}
	j.Notices = &c.Notices
	return j
}

// horizon says how far a consumer's keys from one source partition have been purged. It is an inbox.Horizon as JSON.
type horizon struct {
	Consumer  string     `json:"consumer"`
	Source    string     `json:"source"`
	Position  *int64     `json:"position"`
	EventTime *time.Time `json:"event_time"`
	UpdatedAt *time.Time `json:"updated_at"`
}

// replays describes the duplicates of one handled key, in the JSON of "ackafter show". It has nothing to do with "ackafter replay".
// AtLeast means that Count is a lower bound. The other fields describe the last duplicate.
type replays struct {
	Count    int64      `json:"count"`
	AtLeast  bool       `json:"at_least"`
	LastAt   *time.Time `json:"last_at"`
	Source   string     `json:"source"`
	Position *int64     `json:"position"`
}

func newReplays(r driver.Replays) replays {
	return replays{Count: r.Count, AtLeast: r.AtLeast, LastAt: cli.JSONTime(r.LastAt), Source: r.Source, Position: cli.JSONPosition(r.Position)}
}

// replayCount formats the number of a key's duplicates.
func replayCount(r driver.Replays) string {
	switch {
	case r.AtLeast && r.Count == 0:
		return "unknown"
	case r.AtLeast:
		return "at least " + strconv.FormatInt(r.Count, 10)
	}
	return strconv.FormatInt(r.Count, 10)
}

// replayLine formats the number of a key's duplicates, with the time and source of the last one.
func replayLine(r driver.Replays, now time.Time) string {
	if r.Count == 0 {
		return replayCount(r)
	}
	text := replayCount(r) + ", last " + display.Moment(r.LastAt, now)
	if from := display.Place(r.Source, r.Position.String()); from != "" {
		text += " from " + from
	}
	return text
}
