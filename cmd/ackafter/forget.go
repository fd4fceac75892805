package main

import (
	"context"
	"errors"
	"time"

	"github.com/spf13/cobra"

	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/driver"
)

const forgetHelp = `Erase the data stored for a message key, or for all keys of a tenant: results, pipeline
steps, the bodies, headers and error texts of parked messages and of those in a repair's plan,
and what the stored actions of operators hold of them. Use it for erasure requests.

--prefix also erases the keys with further parts: "4711" covers "4711|paid", but not "47110|paid".
Without it, the command names such keys, and those that differ only in white space.

It also deletes the unpublished outbox messages that the key caused, or that belong to the
tenant: THEY WILL NEVER BE PUBLISHED.

By default the keys stay, so a duplicate is still a replay, but has no result. Parked
messages are discarded and do not run. --keys also deletes the keys and the parked rows:
A DUPLICATE THEN COUNTS AS NEW AND RUNS. If it is behind the horizon, it becomes a dead
letter first, and "ackafter dead retry" runs it. So does the duplicate of a key that has made
external calls, whose request gets 410: such a key leaves a hash for 90 days.

KEY is the business key as stored; see "ackafter show --help". Without --yes, or with
--dry-run, the command only counts. When it erases, it writes a JSON audit line to standard
error with the time, the --note, the tenant or the key's SHA-256, and the counts.

Resolve a pipeline call of unknown outcome first, because its request and its message are
erased too. The dry run counts such calls. With --keys, each call of an unfinished run leaves
a notice without the key or the tenant; see "ackafter pipeline list".

Brokers, logs and backups are not affected. The exit code is 3 if there was nothing to
erase; a repair leaves out the keys all the same. It is 1 if a message was in progress,
or if many arrived meanwhile: run the command again.

--undo is for a few messages whose writes you have reverted, so that a replay runs them again.
For a wrong handler, use "ackafter repair" instead.
--undo takes one or more KEYs of exactly one --consumer and one --tenant;
without --tenant, it takes only keys that have no tenant. It deletes the keys, their
pipeline steps and their unpublished outbox messages, but keeps parked messages and dead
letters. It changes all KEYs or none: the exit code is 3 if one is unknown, and 1 if the
pipeline of one is unfinished.

A KEY that you name is undone even if it is erased, with a warning. An erasure after the undo
puts the key back, so that no replay runs its message.`

// forgetFlags are the flags of "forget".
type forgetFlags struct {
	tenant, consumer   string
	keys, undo, prefix bool
	confirmation
}

// forgetLimit is how many rows one transaction takes.
const forgetLimit = 500

func (p *program) forgetCommand() *cobra.Command {
	var f forgetFlags
	command := &cobra.Command{
		Use:   "forget [KEY]",
		Short: "Erase the results and bodies of a key or a tenant, or undo the handling of keys",
		Long:  forgetHelp,
		Example: `  ackafter forget 'A1|order.paid' --dry-run
  ackafter forget 'A1|order.paid' --note 'jo: request 4711' --yes
  ackafter forget --prefix A1 --note 'jo: request 4712' --yes
  ackafter forget --tenant acme --keys --note 'jo: contract ended' --yes 2>>erasures.log
  ackafter forget --undo 77 78 --consumer billing --tenant acme --note 'jo: wrong rate' --yes`,
		RunE: func(command *cobra.Command, args []string) error {
			if f.undo {
				return p.undo(command.Context(), &f, args)
			}
			r, err := f.request(args)
			if err != nil {
				return err
			}
			return p.withOpenInbox(command.Context(), func(ctx context.Context, db *database, now time.Time) error {
				return p.forget(ctx, db, f, r, now)
			})
		},
	}
	flags := command.Flags()
	flags.StringVar(&f.tenant, "tenant", "", "only this `tenant`; without KEY, all of its keys")
	flags.StringVar(&f.consumer, "consumer", "", "only this `consumer` (default: all)")
	flags.BoolVar(&f.keys, "keys", false, "delete the keys too, so that duplicates run again")
	flags.BoolVar(&f.prefix, "prefix", false, "also the keys that have further parts after KEY")
	flags.BoolVar(&f.undo, "undo", false, "make the KEYs of one consumer and tenant new again, so that a replay runs them")
	f.addFlags(command)
	return command
}

// request checks the command line.
func (f *forgetFlags) request(args []string) (r driver.EraseRequest, err error) {
	switch {
	case len(args) > 1:
		return r, cli.Usagef("unexpected argument %q", args[1])
	case len(args) == 0 && f.tenant == "":
		return r, cli.Usagef("KEY or --tenant is required")
	case f.prefix && (len(args) == 0 || (&driver.EraseRequest{MessageKey: args[0], Prefix: true, Limit: 1}).Validate() != nil):
		return r, cli.Usagef("--prefix needs a KEY of at most 124 bytes")
	}
	if err := f.check(); err != nil {
		return r, err
	}
	r = driver.EraseRequest{Tenant: f.tenant, Consumer: f.consumer, Keys: f.keys, Prefix: f.prefix, Note: f.note, Limit: forgetLimit}
	if len(args) == 1 {
		r.MessageKey = args[0]
		err = checkText("KEY", r.MessageKey)
	}
	return r, err
}

// errBusy sets the exit code if the erasure is incomplete.
var errBusy = errors.New("some messages are in progress and were not erased: run the command again")

// errStillWritten does the same if new rows arrive faster than they are erased.
var errStillWritten = errors.New("the data from before the start is erased, but consumers keep storing more: stop those messages, and run the command again")

func (p *program) forget(ctx context.Context, db *database, f forgetFlags, r driver.EraseRequest, now time.Time) error {
	v := &forgottenView{dryRun: !f.yes, keys: f.keys, anyTenant: f.tenant == ""}
	if err := p.WithTimeout(ctx, func(ctx context.Context) error { return v.findNear(ctx, db, r) }); err != nil {
		return err
	}
	if !f.yes {
		erasable, err := cli.Timed(ctx, &p.Process, func(ctx context.Context) (driver.Erased, error) { return db.admin.CountErasable(ctx, r) })
		if err != nil {
			return err
		}
		v.set(erasable)
		if err := p.show(v); err != nil {
			return err
		}
		return v.errIfEmpty(r.MessageKey)
	}
	done, err := p.acting(db, r.Note).EraseAll(ctx, r, func(ctx context.Context, call func(context.Context) error) error {
		if err := ctx.Err(); err != nil {
			return err
		}
		return p.WithTimeout(context.WithoutCancel(ctx), call)
	})
	v.set(done)
	switch {
	case err != nil:
	case done.Busy > 0:
		err = errBusy
	case done.Left:
		err = errStillWritten
	}
	onlyNearKeys := v.total() == 0 && len(v.Near) > 0
	mayBeMisspelled := p.unknownConsumer != nil || onlyNearKeys
	if err := errors.Join(err, p.audit(r, v, now, err == nil && !mayBeMisspelled), p.show(v)); err != nil {
		return err
	}
	return v.errIfEmpty(r.MessageKey)
}
