package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/spf13/cobra"

	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/replay"
	"github.com/ackafter/ackafter/internal/text/display"
)

const replayUndoneHelp = `List the keys that "ackafter forget --undo" has deleted, and whose messages have not run
again. --keys writes them to a file for "ackafter replay run --keys", which replaces a lost one.
Its field handled_at has the time of the undo. Keys that were erased since, or whose messages are
discarded, are left out. The command changes nothing, and reads all stored actions within --timeout.

` + undoneFileNote + `

A key is listed for as long after its undo as the consumer keeps keys.
The exit code is 3 if there is no such key.`

const undoneFileNote = `The undo has deleted the messages' positions, so the replay derives the keys, and takes the first
message of each. Pass it the consumer's --tenant, and a range if older events had the same keys.
If only Go code can derive the keys, replay that range without --keys.`

func (p *program) replayUndoneCommand() *cobra.Command {
	var v undoneKeysView
	command := &cobra.Command{
		Use:     "undone --consumer NAME",
		Short:   "List the undone keys whose messages have not run again",
		Long:    replayUndoneHelp,
		Example: `  ackafter replay undone --consumer billing --keys keys.jsonl`,
		Args:    arguments(),
		RunE: func(command *cobra.Command, _ []string) error {
			if v.Consumer == "" {
				return cli.Usagef("--consumer: must not be empty: a key file is for one consumer")
			}
			return p.withOpenInbox(command.Context(), func(ctx context.Context, db *database, _ time.Time) error { return p.listUndone(ctx, db, &v) })
		},
	}
	command.Flags().StringVar(&v.Consumer, "consumer", "", "the `consumer` (required)")
	command.Flags().StringVar(&v.path, "keys", "", "write the keys to this new `file`, for \"replay run --keys\"; - is standard output")
	return command
}

func (p *program) listUndone(ctx context.Context, db *database, v *undoneKeysView) error {
	stdout := p.Stdout
	if v.path == "-" { // The report then goes to standard error.
		p.Stdout = p.Stderr
	}
	keys, err := replay.ListUndone(ctx, &p.Process, db.admin, v.Consumer, v.path, stdout)
	if err != nil {
		return err
	}
	v.Keys = []undoneKey{}
	for _, k := range keys {
		v.Keys = append(v.Keys, undoneKey{k.Tenant, k.MessageKey, k.UndoneAt.UTC(), k.Plan})
	}
	if len(keys) == 0 {
		err = cli.NotFound("no undone key waits for its message")
	}
	return errors.Join(p.show(v), err)
}

// undoneKeysView is what "replay undone" shows.
type undoneKeysView struct {
	Consumer string      `json:"consumer"`
	Keys     []undoneKey `json:"keys"`

	path string
}

// undoneKey is an operations.UndoneKey as JSON.
type undoneKey struct {
	Tenant     string    `json:"tenant,omitempty"`
	MessageKey string    `json:"message_key"`
	UndoneAt   time.Time `json:"undone_at"`
	Plan       string    `json:"plan,omitempty"`
}

func (v *undoneKeysView) data() any { return v }

func (v *undoneKeysView) text(w io.Writer) {
	if len(v.Keys) == 0 {
		return
	}
	_, _ = fmt.Fprintf(w, "consumer %s has %s waiting for a replay\n\n", display.Printable(v.Consumer), display.Plural(int64(len(v.Keys)), "undone key"))
	t := newTable(w)
	t.row("KEY", "TENANT", "UNDONE")
	for _, k := range v.Keys[:min(len(v.Keys), namedKeyLimit)] {
		t.row(display.Shortened(k.MessageKey, keyLimit), k.Tenant, k.UndoneAt.Format(display.MomentLayout))
	}
	t.flush()
	if more := len(v.Keys) - namedKeyLimit; more > 0 {
		_, _ = fmt.Fprintf(w, "and %s more, which --json lists\n", display.Grouped(int64(more)))
	}
	if v.path == "" {
		_, _ = fmt.Fprintln(w, "\nPass --keys FILE to write them.")
		return
	}
	_, _ = fmt.Fprintf(w, "\nWrote the keys. Deliver their messages with \"ackafter replay run --keys\".\n%s\n", undoneFileNote)
}
