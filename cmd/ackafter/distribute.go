package main

import (
	"context"
	"fmt"
	"io"
	"strings"

	"github.com/spf13/cobra"

	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/text/display"
)

const distributeHelp = `Shard the tables of keys, steps, crash counts, replays and outbox messages by tenant across
the workers of a Citus cluster, with their rows. The other tables stay on the coordinator.
Run it on the coordinator, as the owner of the tables, after "migrate up".

With --colocate-with, a tenant's keys are on the same worker as its rows in that table, so a
message commits on one worker. The table must be distributed by a column of type text.
Without the flag, the tables join those of the inbox that are already distributed, or else
Citus's default group for text.

Stop the consumers first. The command is one transaction, and reads and writes of the tables
wait while it copies the rows. Afterwards restart every process that uses the inbox, also
dashboards and relays: each finds out only once whether the tables are distributed.

The command can be repeated. It changes only what differs, and moves the tables if
--colocate-with names a table of another group. The copy has no time limit unless you pass
--timeout. See docs/scaling.md.`

func (p *program) migrateDistributeCommand() *cobra.Command {
	var with string
	command := &cobra.Command{
		Use:   "distribute",
		Short: "Shard the tables by tenant on Citus",
		Long:  distributeHelp,
		Example: `  ackafter migrate distribute --colocate-with orders
  ackafter migrate distribute --schema inbox --colocate-with shop.orders --timeout 2h`,
		Args: arguments(),
		RunE: func(command *cobra.Command, _ []string) error {
			open := p.withUnlimitedDatabase
			if command.Flags().Changed("timeout") {
				open = p.withDatabase
			}
			return open(command.Context(), func(ctx context.Context, db *database) error { return p.distribute(ctx, db, with) })
		},
	}
	command.Flags().StringVar(&with, "colocate-with", "", "your distributed `table`, named as in SQL (default: none)")
	return command
}

// withUnlimitedDatabase is withDatabase, but --timeout limits only opening the database.
func (p *program) withUnlimitedDatabase(ctx context.Context, do func(context.Context, *database) error) error {
	address, err := p.address()
	if err != nil {
		return err
	}
	db, err := cli.Timed(ctx, &p.Process, func(ctx context.Context) (*database, error) { return p.openDatabase(ctx, address) })
	if err != nil {
		return err
	}
	defer db.close()
	if err = do(ctx, db); err != nil && ctx.Err() != nil {
		return fmt.Errorf("interrupted: %w", err)
	}
	return err
}

func (p *program) distribute(ctx context.Context, db *database, with string) error {
	changed, err := db.migrator().Distribute(ctx, with)
	if err != nil {
		return err
	}
	return p.show(&distributedView{Database: db.Label, ColocateWith: with, Changed: append([]string{}, changed...)})
}

// distributedView is what "migrate distribute" shows.
type distributedView struct {
	Database     string   `json:"database"`
	ColocateWith string   `json:"colocate_with"`
	Changed      []string `json:"changed"`
}

func (v *distributedView) data() any { return v }

func (v *distributedView) text(w io.Writer) {
	how := "distributed by tenant"
	if v.ColocateWith != "" {
		how += " and colocated with " + display.Printable(v.ColocateWith)
	}
	if len(v.Changed) == 0 {
		_, _ = fmt.Fprintf(w, "%s: the inbox is already %s\n", v.Database, how)
		return
	}
	_, _ = fmt.Fprintf(w, "%s: the inbox is now %s\nChanged tables: %s\nRestart every process that uses the inbox.\n",
		v.Database, how, strings.Join(v.Changed, ", "))
}
