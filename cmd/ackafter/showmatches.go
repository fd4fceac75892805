package main

import (
	"context"
	"fmt"
	"io"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/text/display"
)

// showPrefix lists the keys that begin with f.MessageKey.
func (p *program) showPrefix(ctx context.Context, db *database, f operations.KeyFilter, limit int, now time.Time) error {
	found, err := db.admin.Search(ctx, operations.SearchRequest{
		Text: f.MessageKey, Consumer: f.Consumer, Tenant: f.Tenant, Match: operations.MatchPrefix, Limit: limit,
	})
	if err != nil {
		return err
	}
	v := &prefixView{prefix: f.MessageKey, found: found, now: now}
	if len(found.Keys) > 0 {
		return p.show(v)
	}
	return p.showNothing(ctx, db, f, v, "no key begins with "+searched(f))
}

// prefixView is what "show --prefix" shows.
type prefixView struct {
	prefix string
	found  operations.SearchResult
	now    time.Time
}

func (v *prefixView) data() any {
	return struct {
		Prefix  string     `json:"prefix"`
		Matches []keyMatch `json:"matches"`
		More    bool       `json:"more_matches"`
	}{v.prefix, newKeyMatches(v.found), hasMore(v.found)}
}

func (v *prefixView) text(w io.Writer) {
	writeMatches(w, v.found, v.now)
	if hasMore(v.found) {
		_, _ = fmt.Fprintln(w, "There are more: pass a longer prefix, --consumer, --tenant or a higher --limit.")
	}
}

// keyMatch is an operations.FoundKey as JSON.
type keyMatch struct {
	Consumer   string `json:"consumer"`
	Tenant     string `json:"tenant,omitempty"`
	MessageKey string `json:"message_key"`
	// Status is empty if the key has only parked messages.
	Status inbox.Status `json:"status"`
	At     *time.Time   `json:"at"`
	// These count the key's parked messages.
	Pending   int `json:"pending"`
	Dead      int `json:"dead"`
	Discarded int `json:"discarded"`
}

func newKeyMatches(found operations.SearchResult) []keyMatch {
	matches := make([]keyMatch, len(found.Keys))
	for i, k := range found.Keys {
		matches[i] = keyMatch{
			Consumer: k.Consumer, Tenant: k.Tenant, MessageKey: k.MessageKey, Status: k.Status, At: cli.JSONTime(k.At),
			Pending: k.Pending, Dead: k.Dead, Discarded: k.Discarded,
		}
	}
	return matches
}

// hasMore reports whether the search stopped at its limit.
func hasMore(found operations.SearchResult) bool { return found.Next != inbox.Key{} }

// writeMatches writes one line per key. It does not cut long keys, because the user passes one to "show" next.
func writeMatches(w io.Writer, found operations.SearchResult, now time.Time) {
	tenants := slices.ContainsFunc(found.Keys, func(k operations.FoundKey) bool { return k.Tenant != "" })
	t := newTable(w)
	row := func(key, consumer, tenant, state, when string) {
		if tenants {
			t.row(key, consumer, tenant, state, when)
		} else {
			t.row(key, consumer, state, when)
		}
	}
	row("KEY", "CONSUMER", "TENANT", "STATE", "WHEN")
	for i := range found.Keys {
		k := &found.Keys[i]
		row(k.MessageKey, k.Consumer, k.Tenant, matchState(k), display.Moment(k.At, now))
	}
	t.flush()
}

// matchState summarizes a key, as in "handled, 2 dead".
func matchState(k *operations.FoundKey) string {
	var parts []string
	switch k.Status {
	case "":
	case inbox.StatusProcessing:
		parts = append(parts, "unfinished")
	default:
		parts = append(parts, "handled")
	}
	count := func(n int, state string) {
		if n > 0 {
			parts = append(parts, strconv.Itoa(n)+" "+state)
		}
	}
	count(k.Dead, "dead")
	count(k.Pending, "parked")
	count(k.Discarded, "discarded")
	return strings.Join(parts, ", ")
}
