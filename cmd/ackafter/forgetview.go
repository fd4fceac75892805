package main

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strings"
	"time"

	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/text/display"
)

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

// forgottenView is what "forget" shows.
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
	// Near lists up to nearKeys keys that the command does not cover, but may be meant.
	Near []string `json:"near_keys,omitempty"`

	dryRun, keys, anyTenant bool
}

const nearKeys = 20

// findNear sets Near.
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

// errIfEmpty returns a notFoundError if there was nothing to erase.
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
