package main

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/text/display"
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
For a wrong handler, and for the slots of a schedule, use "ackafter repair" instead.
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

// forgetLimit is how many rows of each kind one transaction erases.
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

// request checks the command line, and returns the erasure that it asks for.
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

// errBusy makes the command fail if messages in progress could not be erased.
var errBusy = errors.New("some messages are in progress and were not erased: run the command again")

// errStillWritten makes the command fail if new rows arrive faster than they are erased.
var errStillWritten = errors.New("the data from before the start is erased, but consumers keep storing more: stop those messages, and run the command again")

// forget erases what r selects and writes the audit line. Without --yes it only counts.
func (p *program) forget(ctx context.Context, db *database, f forgetFlags, r driver.EraseRequest, now time.Time) error {
	v := &forgottenView{dryRun: !f.yes, keys: f.keys, anyTenant: f.tenant == ""}
	if err := p.WithTimeout(ctx, func(ctx context.Context) error { return v.findNear(ctx, db, r) }); err != nil {
		return err
	}
	if !f.yes {
		erasable, err := p.Timed(ctx, func(ctx context.Context) (driver.Erased, error) { return db.admin.CountErasable(ctx, r) })
		if err != nil {
			return err
		}
		v.set(erasable)
		if err := p.show(v); err != nil {
			return err
		}
		return v.errIfEmpty(r.MessageKey)
	}
	// EraseAll works in batches, and passes each database call through this function. A signal stops it between two
	// batches, but does not cancel one.
	done, err := p.acting(db, r.Note).EraseAll(ctx, r, func(ctx context.Context, call func(context.Context) error) error {
		if err := ctx.Err(); err != nil {
			return err
		}
		return p.WithTimeout(context.WithoutCancel(ctx), call)
	})
	v.set(done)
	switch {
	case err != nil:
	// Busy counts the messages that were skipped because they are running, and Left means that more can be erased.
	case done.Busy > 0:
		err = errBusy
	case done.Left:
		err = errStillWritten
	}
	// If the consumer is unknown, or only similar keys exist, the request may be misspelled. The audit line then does
	// not call the erasure complete.
	onlyNearKeys := v.total() == 0 && len(v.Near) > 0
	mayBeMisspelled := p.unknownConsumer != nil || onlyNearKeys
	if err := errors.Join(err, p.audit(r, v, now, err == nil && !mayBeMisspelled), p.show(v)); err != nil {
		return err
	}
	return v.errIfEmpty(r.MessageKey)
}

// audit writes the audit line to standard error.
func (p *program) audit(r driver.EraseRequest, v *forgottenView, now time.Time, complete bool) error {
	line := struct {
		Time     time.Time `json:"time"`
		Event    string    `json:"event"`
		KeyHash  string    `json:"key_sha256,omitempty"`
		Prefix   bool      `json:"prefix,omitempty"`
		Tenant   string    `json:"tenant,omitempty"`
		Consumer string    `json:"consumer,omitempty"`
		Note     string    `json:"note"`
		Results  int       `json:"results"`
		Keys     int       `json:"keys"`
		Parked   int       `json:"parked"`
		Outbox   int       `json:"outbox"`
		Complete bool      `json:"complete"`
		Steps    int       `json:"steps"`
		Actions  int       `json:"actions"`
		Near     int       `json:"near_keys,omitempty"`
	}{
		Time: now.UTC(), Event: "ackafter forget", Prefix: r.Prefix, Tenant: r.Tenant, Consumer: r.Consumer, Note: r.Note,
		Results: v.Results, Keys: v.Keys, Parked: v.Parked, Outbox: v.Outbox, Complete: complete,
		Steps: v.Steps, Actions: v.Actions, Near: len(v.Near),
	}
	if r.MessageKey != "" {
		line.KeyHash = keyHash(r.MessageKey)
	}
	return p.writeAudit(line)
}

// forgottenView is what "forget" shows. Its counts are those of driver.Erased. OpenCalls counts the pipeline calls
// whose outcome is unknown. The type implements view (see program.go): text writes the output for people, and data
// returns the value for --json.
type forgottenView struct {
	Done    bool `json:"done"` // false in a dry run
	Results int  `json:"results"`
	Keys    int  `json:"keys"`
	Parked  int  `json:"parked"`
	Busy    int  `json:"busy"`
	Outbox  int  `json:"outbox"`

	Steps     int `json:"steps"`
	Actions   int `json:"actions"`
	OpenCalls int `json:"open_calls,omitempty"`
	// Near lists up to nearKeys similar keys that the command does not cover, but that the user may have meant.
	Near []string `json:"near_keys,omitempty"`

	// keys is the value of --keys, and anyTenant means that --tenant was not given.
	dryRun, keys, anyTenant bool
}

// nearKeys is the maximum number of similar keys that a command suggests.
const nearKeys = 20

// findNear fills Near with the keys that resemble the requested one.
func (v *forgottenView) findNear(ctx context.Context, db *database, r driver.EraseRequest) error {
	found, err := db.admin.Search(ctx, operations.SearchRequest{Text: r.MessageKey, Consumer: r.Consumer, Tenant: r.Tenant, Match: operations.MatchNear})
	coveredByPrefix := func(k operations.FoundKey) bool {
		return r.Prefix && strings.HasPrefix(k.MessageKey, strings.TrimSuffix(r.MessageKey, "|")+"|")
	}
	v.Near = otherKeys(slices.DeleteFunc(found.Keys, coveredByPrefix), r.MessageKey)
	return err
}

func (v *forgottenView) set(e driver.Erased) {
	v.Results = e.Results
	v.Keys = e.Keys
	v.Parked = e.Parked
	v.Busy = e.Busy
	v.Outbox = e.Outbox
	v.Steps = e.Steps
	v.OpenCalls = e.OpenCalls
	v.Actions = e.Actions
}

func (v *forgottenView) total() int {
	return v.Results + v.Keys + v.Parked + v.Outbox + v.Steps + v.Actions
}

// errIfEmpty returns a cli.NotFoundError if there was nothing to erase.
func (v *forgottenView) errIfEmpty(key string) error {
	switch {
	case v.total()+v.Busy > 0:
		return nil
	case len(v.Near) > 0:
		return cli.NotFound(fmt.Sprintf("nothing to erase for exactly %q, but there are keys such as %q", key, v.Near[0]))
	}
	return cli.NotFound("nothing to erase" + escapeHint(key))
}

func (v *forgottenView) data() any {
	v.Done = !v.dryRun
	return v
}

func (v *forgottenView) text(w io.Writer) {
	verb := "erased"
	if v.dryRun {
		verb = "would be erased"
	}
	if v.keys {
		_, _ = fmt.Fprintf(w, "%s: %s with stored results, %s\n", verb, display.Plural(int64(v.Keys), "key"), display.Plural(int64(v.Parked), "parked message"))
	} else {
		_, _ = fmt.Fprintf(w, "%s: %s, %s\n", verb, display.Plural(int64(v.Results), "result"), display.Plural(int64(v.Parked), "parked message"))
	}
	line := func(applies bool, text string) {
		if applies {
			_, _ = fmt.Fprintln(w, text)
		}
	}
	line(v.Steps > 0, verb+": "+display.Plural(int64(v.Steps), "pipeline step"))
	line(v.Actions > 0, verb+": the errors and bodies in "+display.Plural(int64(v.Actions), "stored action"))
	line(v.Outbox > 0, verb+": "+display.Plural(int64(v.Outbox), "outbox message")+", which will then never be published")
	line(v.dryRun && v.Busy > 0, "in progress, and not erased until then: "+display.Plural(int64(v.Busy), "message"))
	line(len(v.Near) > 0, "Not covered, but similar: "+display.QuotedList(v.Near)+". Pass one of them, or --prefix for the keys with further parts.")
	line(v.keys && v.Keys+v.Parked > 0,
		"A duplicate of a deleted key counts as new and runs.\nIf it is behind the horizon, it becomes a dead letter, which \"ackafter dead retry\" runs.")
	line(v.dryRun && v.keys && v.anyTenant && v.Keys+v.Parked > 0, "This covers the key of every tenant. To run one tenant's message again, use --undo.")
	writeOpenCalls(w, v.OpenCalls, v.dryRun)
	line(v.dryRun && v.total() > 0, "Nothing was changed: pass --yes and --note to erase.")
}
