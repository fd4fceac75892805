package sqlstore

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/text/display"
)

// storedLoss is the JSON in inbox_losses.
type storedLoss struct {
	Worker   string          `json:"worker"`
	From     time.Time       `json:"from,omitzero"`
	To       time.Time       `json:"to"`
	Sources  []string        `json:"sources"`
	Rewound  bool            `json:"rewound,omitempty"`
	Checks   []string        `json:"checks,omitempty"`
	Unread   []storedRecords `json:"unread,omitempty"`
	Commands []string        `json:"commands,omitempty"`
	// Consumer is the name in Commands. A rename changes only the column.
	Consumer string `json:"consumer"`
}

// storedRecords is driver.LostRecords in a storedLoss.
type storedRecords struct {
	Source     string `json:"source"`
	Checkpoint string `json:"checkpoint"`
	From       int64  `json:"from"`
	To         int64  `json:"to"`
}

// commandsFor returns the commands with the consumer's current name.
func (l *storedLoss) commandsFor(consumer string) (all []string) {
	flag := func(name string) string { return " --consumer " + display.ShellQuote(name) + " " }
	for _, command := range l.Commands {
		all = append(all, strings.Replace(command, flag(l.Consumer), flag(consumer), 1))
	}
	return all
}

const insertLoss = `insert into @inbox_losses as l (id, consumer, found_at, report) values ($1, $2, {now} - {interval $3}, $4)
on conflict (id) do `

func (c checkpoints) SaveLoss(ctx context.Context, l *driver.Loss) error {
	report := storedLoss{
		Worker: l.Worker, From: l.From.UTC(), To: l.To.UTC(), Sources: l.Sources, Rewound: l.Rewound, Checks: l.Checks,
		Commands: l.Commands, Consumer: l.Consumer,
	}
	for _, records := range l.Unread {
		report.Unread = append(report.Unread, storedRecords(records))
	}
	insert := insertLoss + `nothing`
	if len(l.Checks) > 0 {
		insert = insertLoss + `update set report = excluded.report`
	}
	return c.call(ctx, "save a report of lost commits", func(ctx context.Context) error {
		return c.store.write(ctx, statement(insert, l.ID, l.Consumer, time.Since(l.Found).Microseconds(), jsonText(report)))
	})
}

func (c checkpoints) Losses(ctx context.Context, consumer string) ([]driver.Loss, error) {
	return c.losses(ctx, c.store.db.Read, consumer)
}

func (c checkpoints) PrimaryLosses(ctx context.Context, consumer string) ([]driver.Loss, error) {
	return c.losses(ctx, c.readPrimary, consumer)
}

func (c checkpoints) losses(ctx context.Context, run Runner, consumer string) ([]driver.Loss, error) {
	type row struct {
		id, consumer, report string
		found                time.Time
	}
	var rows []row
	query := statement(`select id, consumer, report, found_at from @inbox_losses
where ($1 = '' or consumer = $1) and found_at >= {now} - {interval $2} order by found_at, id`, consumer, driver.LossRetention.Microseconds())
	err := c.call(ctx, "read the reports of lost commits", func(ctx context.Context) (err error) {
		rows, err = Query(ctx, run, query, func(r *row) []any { return []any{&r.id, &r.consumer, &r.report, (*column.Time)(&r.found)} })
		return err
	})
	if err != nil {
		return nil, err
	}
	var all []driver.Loss
	for _, r := range rows {
		var report storedLoss
		if err := json.Unmarshal([]byte(r.report), &report); err != nil {
			return nil, fmt.Errorf("decode the report of lost commits %q: %w", r.id, err)
		}
		loss := driver.Loss{
			ID: r.id, Consumer: r.consumer, Worker: report.Worker, Found: r.found, From: report.From, To: report.To,
			Sources: report.Sources, Rewound: report.Rewound, Checks: report.Checks, Commands: report.commandsFor(r.consumer),
		}
		for _, records := range report.Unread {
			loss.Unread = append(loss.Unread, driver.LostRecords(records))
		}
		all = append(all, loss)
	}
	if err := c.dropRead(ctx, run, all); err != nil {
		return nil, err
	}
	return all, nil
}

// dropRead removes the ranges from Unread that their checkpoints have passed.
func (c checkpoints) dropRead(ctx context.Context, run Runner, reports []driver.Loss) error {
	var names []string
	for _, l := range reports {
		for _, records := range l.Unread {
			names = append(names, records.Checkpoint)
		}
	}
	if len(names) == 0 {
		return nil
	}
	var state driver.CheckpointState
	err := c.call(ctx, "read checkpoints", func(ctx context.Context) error { return run(ctx, readCheckpoints(&state, names...)) })
	if err != nil {
		return err
	}
	for i := range reports {
		reports[i].Unread = slices.DeleteFunc(reports[i].Unread, func(r driver.LostRecords) bool { return state.Rows[r.Checkpoint].Position >= r.To })
	}
	return nil
}
