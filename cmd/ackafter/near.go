package main

import (
	"context"
	"slices"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/cli"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/text/display"
)

// near returns the other keys that k.MessageKey may be meant for, those with dead letters first. It is only a hint
// for a command that found nothing, so an error gives none.
func (p *program) near(ctx context.Context, db *database, k inbox.Key) []string {
	found, _ := cli.Timed(ctx, &p.Process, func(ctx context.Context) (operations.SearchResult, error) {
		return db.admin.Search(ctx, operations.SearchRequest{Text: k.MessageKey, Consumer: k.Consumer, Tenant: k.Tenant, Match: operations.MatchNear})
	})
	slices.SortStableFunc(found.Keys, func(a, b operations.FoundKey) int { return b.Dead - a.Dead })
	return otherKeys(found.Keys, k.MessageKey)
}

// otherKeys returns up to nearKeys distinct message keys of found that differ from key.
func otherKeys(found []operations.FoundKey, key string) (keys []string) {
	keys = display.OtherKeys(key, found, func(k operations.FoundKey) string { return k.MessageKey })
	return keys[:min(len(keys), nearKeys)]
}

func nearText(keys []string) string {
	return "The key must match exactly. Similar keys: " + display.QuotedList(keys)
}

// warnOfNear names the result of near after the text output, and returns it.
func (p *program) warnOfNear(ctx context.Context, db *database, k inbox.Key) []string {
	keys := p.near(ctx, db, k)
	if len(keys) > 0 {
		p.warnings = append(p.warnings, nearText(keys))
	}
	return keys
}

// nearHint returns a further line for an error, or "".
func (p *program) nearHint(ctx context.Context, db *database, k inbox.Key) string {
	if keys := p.near(ctx, db, k); len(keys) > 0 {
		return "\n" + nearText(keys)
	}
	return ""
}

func filteredKey(f *driver.ParkedFilter) inbox.Key {
	return inbox.Key{Tenant: f.Tenant, Consumer: f.Consumer, MessageKey: f.MessageKey}
}
