package main

import (
	"context"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/outsidewindow"
)

const horizonResetHelp = `Clear the horizon of one source partition, so that its messages are no longer refused as
outside the window. "ackafter stats --partitions" lists sources and their horizons.

Use it only if the refused messages are new: afterwards, a message whose key was purged runs
again if it arrives from this source. Keys within their window still catch duplicates.

The positions stored with the source's keys are cleared too. If the source was re-created,
the next purge would otherwise restore the old horizon from them.

Consumers need no restart. Dead letters stay until "ackafter dead retry".`

func (p *program) horizonCommand() *cobra.Command {
	var v horizonReset
	reset := &cobra.Command{
		Use:     "reset --consumer NAME --source SOURCE",
		Short:   "Stop refusing a source's messages as outside the window",
		Long:    horizonResetHelp,
		Example: "  ackafter horizon reset --consumer billing --source kafka:orders/0",
		Args:    arguments(),
		RunE: func(command *cobra.Command, _ []string) error {
			if v.Consumer == "" || !command.Flags().Changed("source") {
				return usagef("--consumer and --source are required")
			}
			return p.withOpenInbox(command.Context(), func(ctx context.Context, db *database, _ time.Time) error {
				if err := p.bounded(ctx, func(ctx context.Context) error { return db.resetHorizon(ctx, v.Consumer, v.Source) }); err != nil {
					return err
				}
				return p.show(v)
			})
		},
	}
	reset.Flags().StringVar(&v.Consumer, "consumer", "", "`name` of the consumer (required)")
	reset.Flags().StringVar(&v.Source, "source", "", "`source` partition, such as kafka:orders/0 (required)")
	horizon := &cobra.Command{
		Use:   "horizon",
		Short: "Change which messages count as outside the window",
		Long:  "The horizon records how far the keys of a source partition were purged.\nMessages behind it are refused.",
		Args:  cobra.ArbitraryArgs,
		RunE:  needsCommand,
	}
	horizon.AddCommand(reset)
	return horizon
}

// resetHorizon clears the keys' positions first, so that a purge in between cannot undo the
// reset. The horizon's row stays: without one, the consumer's horizon would apply.
func (db *database) resetHorizon(ctx context.Context, consumer, source string) error {
	const where = " where consumer = $1 and source = $2"
	if _, err := db.sql.ExecContext(ctx, "update "+db.table("inbox")+" set position = null"+where+" and position is not null", consumer, source); err != nil { //nolint:gosec // The name is quoted.
		return fmt.Errorf("clear the positions of the keys: %w", err)
	}
	result, err := db.sql.ExecContext(ctx, "update "+db.table("inbox_horizons")+" set position = null, event_time = null"+where, consumer, source) //nolint:gosec // The name is quoted.
	if err != nil {
		return fmt.Errorf("clear the horizon: %w", err)
	}
	n, err := result.RowsAffected()
	if err == nil && n == 0 {
		return &notFoundError{fmt.Sprintf("consumer %q has no horizon for source %q: see ackafter stats --partitions", consumer, source)}
	}
	return err
}

// horizonReset is what "horizon reset" shows.
type horizonReset struct {
	Consumer string `json:"consumer"`
	Source   string `json:"source"`
}

func (v horizonReset) data() any { return v }

func (v horizonReset) text(w io.Writer) {
	_, _ = fmt.Fprintf(w, "cleared the horizon of %s for %s\n", printable(v.Source), printable(v.Consumer))
}

// checkHorizons finds sources that are mostly refused. It takes each source's last
// outsidewindow.Many refusals, and reports the source if fewer messages have run since the
// oldest of them. An empty consumer means all.
func (db *database) checkHorizons(ctx context.Context, consumer string) (found []inbox.Finding, err error) {
	//nolint:gosec // The names are quoted.
	query := fmt.Sprintf(`with refused as (
  select consumer, source, parked_at, row_number() over (partition by consumer, source order by id desc) as n
  from %[1]s where state = 'dead' and reason = $1 and (consumer = $2 or $2 = '')),
nth as materialized (select * from refused where n = %[3]d)
select r.consumer, r.source from nth r
left join %[2]s i on i.consumer = r.consumer and i.source = r.source and i.processed_at >= r.parked_at
group by r.consumer, r.source having count(i.consumer) < %[3]d`, db.table("inbox_parked"), db.table("inbox"), outsidewindow.Many)
	rows, err := db.sql.QueryContext(ctx, query, string(inbox.ReasonOutsideWindow), consumer)
	if err != nil {
		return nil, fmt.Errorf("count messages outside the window: %w", err)
	}
	defer func() { _ = rows.Close() }()
	for rows.Next() {
		var name, source string
		if err := rows.Scan(&name, &source); err != nil {
			return nil, err
		}
		found = append(found, inbox.Finding{
			Code: outsidewindow.Code, Severity: inbox.SeverityWarning, Setting: "consumer " + name, Value: source,
			Meaning: outsidewindow.Meaning, Advice: outsidewindow.Advice(name, source),
		})
	}
	return found, rows.Err()
}
