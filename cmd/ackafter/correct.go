package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"time"

	"github.com/spf13/cobra"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/text/display"
)

// This file has "dead correct", which replaces the body of a parked message. The type program, which holds the global
// flags and the streams, is declared in program.go.

const deadCorrectHelp = `Replace the body of one dead letter, or of a message that waits for its next attempt, with
the bytes of FILE, or of standard input for "-", and retry it. Only this consumer gets the new
body. The original stays with the stored action: "ackafter show KEY --full" prints it.
A message cannot be corrected while a process is running it.

The message keeps its key, so a redelivery of the original does not run. The new body must have
the same key and tenant, unless the original had no valid key. A pipeline keeps the steps and
requests that it has recorded.

The exit code is 3 if there is no such message.`

// maxCorrection limits a corrected body, in bytes.
const maxCorrection = 16 << 20

func (p *program) deadCorrectCommand() *cobra.Command {
	var note string
	command := &cobra.Command{
		Use:   "correct ID FILE",
		Short: "Retry a failed message with a corrected body",
		Long:  deadCorrectHelp,
		Example: `  ackafter dead show 4711 --save-body body.json
  ackafter dead correct 4711 body.json --note 'currency was misspelled'`,
		Args: arguments("ID", "FILE"),
		RunE: func(command *cobra.Command, args []string) error {
			id, err := parseID(args[0])
			if err != nil {
				return err
			}
			if err := requireNote(&note); err != nil {
				return err
			}
			body, err := p.readCorrection(args[1])
			if err != nil {
				return err
			}
			return p.withInbox(command.Context(), func(ctx context.Context, db *database, _ time.Time) error {
				row, err := db.admin.GetParked(ctx, id)
				if errors.Is(err, inbox.ErrNotFound) {
					return cli.NotFound(fmt.Sprintf("there is no parked message %d: it may have been handled", id))
				}
				if err == nil {
					// Only warn, and do not ask for confirmation, because standard input may have been used for the body.
					const confirmed = true
					err = p.warnBeforeRetry(ctx, db, operations.BulkRequest{Action: operations.Retry, IDs: []int64{id}}, confirmed)
				}
				if err == nil {
					err = operations.Refusal(p.acting(db, note).Correct(ctx, row, body))
				}
				if err != nil {
					return err
				}
				// A later message of the same lane may have run since, which leaves this one a dead letter (it is
				// overtaken). If the row is gone, the message has run.
				if after, err := db.admin.GetParked(ctx, id); err == nil {
					if operations.IsOvertaken(after) {
						p.warnings = append(p.warnings, fmt.Sprintf("a later message of its lane has overtaken it, so it runs only after `ackafter dead retry --overtaken %d`", id))
						return p.show(&changedView{Action: "corrected", Count: 1})
					}
					if db.isHeld(ctx, after) {
						p.warnings = append(p.warnings, display.Held(1))
					}
				}
				return p.show(&changedView{Action: "corrected and retried", Count: 1})
			})
		},
	}
	command.Flags().StringVar(&note, "note", "", "`text` that says why, without personal data (required)")
	return command
}

// isHeld reports whether a message that was just retried still waits for the running handlers of its lane (its ordering
// group). Such a row has had no new attempt, and its next attempt is in the future.
func (db *database) isHeld(ctx context.Context, row *driver.ParkedRecord) bool {
	hasRun := row.Attempts > 0 || row.Reason == inbox.ReasonPostponed
	now, err := db.admin.Now(ctx)
	return err == nil && !hasRun && row.NextAttempt.After(now)
}

// readCorrection reads a body as it is, because it may be binary.
func (p *program) readCorrection(path string) ([]byte, error) {
	input := p.Stdin
	if path != "-" {
		f, err := os.Open(path) //nolint:gosec // G304: the user names the file.
		if err != nil {
			return nil, fmt.Errorf("open the body: %w", err)
		}
		defer func() { _ = f.Close() }()
		input = f
	}
	switch body, err := io.ReadAll(io.LimitReader(input, maxCorrection+1)); {
	case err != nil:
		return nil, fmt.Errorf("read the body: %w", err)
	case len(body) == 0 || len(body) > maxCorrection:
		return nil, cli.Usagef("FILE %q: must have from 1 to %d bytes", path, maxCorrection)
	default:
		return body, nil
	}
}

// saveBody writes a message's body to a new file. It fails if the file exists, so that it cannot overwrite an edited
// body.
func saveBody(path string, row *driver.ParkedRecord) error {
	if row.State == driver.ParkedDiscarded {
		return fmt.Errorf("message %d was discarded, so it has no body", row.ID)
	}
	return writeBody(path, row.Message.Body)
}

func writeBody(path string, body []byte) error {
	f, err := os.OpenFile(path, os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600) //nolint:gosec // G304: the user names the file.
	if err == nil {
		_, err = f.Write(body)
		err = errors.Join(err, f.Close())
	}
	if err != nil {
		return fmt.Errorf("save the body: %w", err)
	}
	return nil
}
