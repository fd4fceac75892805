package inboxadmin

import (
	"context"
	"database/sql"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/internal/column"
	"github.com/ackafter/ackafter/inbox/internal/sqlstore"
)

// Match says how a key must begin with the text of a search.
type Match string

// The kinds of match.
const (
	// MatchBest is MatchParts if that finds a key, and MatchPrefix otherwise. Without it, "47110|paid"
	// and all like it would come before "4711|paid".
	MatchBest Match = ""
	// MatchParts finds keys that begin with whole parts: "4711" finds "4711" and "4711|paid".
	MatchParts Match = "parts"
	// MatchPrefix finds keys that begin with the text: "4711" also finds "47110|paid".
	MatchPrefix Match = "prefix"

	// The two halves of MatchParts.
	matchExact  Match = "exact"
	matchLonger Match = "longer"
)

// SearchRequest selects keys by their beginning.
type SearchRequest struct {
	// Text is compared byte by byte. Empty matches nothing. A key of more than 512 bytes is found by
	// its full text or its first 125 bytes.
	Text string
	// Consumer and Tenant narrow the search. Empty: all.
	Consumer, Tenant string
	// Match defaults to MatchBest.
	Match Match
	// After continues a search. Set it to SearchResult.Next, and Match to SearchResult.Match.
	After inbox.Key
	// Limit is the maximum number of keys. Zero or negative: 100.
	Limit int
}

// SearchResult is one page of keys, ordered by tenant, consumer and key.
type SearchResult struct {
	Keys []FoundKey
	// Match is MatchParts or MatchPrefix.
	Match Match
	// Next is the last of Keys if there are more, and zero otherwise.
	Next inbox.Key
}

// FoundKey summarizes a key of one consumer and tenant.
type FoundKey struct {
	// Key has a long message key in its shortened form, which History accepts.
	inbox.Key
	// Status is empty if the key has only parked messages.
	Status inbox.Status
	// At is when the key was claimed, or else when its newest message was parked.
	At time.Time
	// These count its parked messages. Pending ones will get another attempt.
	Pending, Dead, Discarded int
}

// Search finds keys and parked messages by the beginning of their key. An unknown r.Match is an error.
//
// No index begins with the key, because it would slow down every claim. So Search looks into the
// primary key once for each tenant and consumer, and its time depends on their number and not on that
// of the keys. It reads all parked messages. Set r.Tenant to avoid both.
//
// On Citus it reads all keys of r.Tenant, or of all tenants if that is empty. With both r.Tenant and
// r.Consumer, it reads only those that match.
func (a *Admin) Search(ctx context.Context, r SearchRequest) (SearchResult, error) {
	if r.Match != MatchBest && r.Match != MatchParts && r.Match != MatchPrefix {
		return SearchResult{}, fmt.Errorf("inboxadmin: Match = %q: must be empty, parts or prefix", r.Match)
	}
	r.Text = column.Stored(r.Text)
	s, err := a.startSearch(ctx, r)
	if err != nil {
		return SearchResult{}, err
	}
	return s.page(ctx, r.Match, r.Limit)
}

// page returns the first keys that match.
func (s *keySearch) page(ctx context.Context, match Match, limit int) (SearchResult, error) {
	if match == MatchBest {
		if result, err := s.page(ctx, MatchParts, limit); err != nil || len(result.Keys) > 0 {
			return result, err
		}
		match = MatchPrefix
	}
	limit = pageLimit(limit)
	found, err := s.readBothTables(ctx, match, limit+1)
	if err != nil {
		return SearchResult{}, fmt.Errorf("inboxadmin: search the keys: %w", err)
	}
	result := SearchResult{Match: match, Keys: slices.SortedFunc(maps.Values(found), func(a, b FoundKey) int {
		return sqlstore.Key(a.Key).Compare(sqlstore.Key(b.Key))
	})}
	if len(result.Keys) > limit {
		result.Keys, result.Next = result.Keys[:limit], result.Keys[limit-1].Key
	}
	return result, nil
}

// readBothTables merges the first keys of the parked table and of the inbox table.
func (s *keySearch) readBothTables(ctx context.Context, match Match, limit int) (map[inbox.Key]FoundKey, error) {
	found := map[inbox.Key]FoundKey{}
	if s.impossible {
		return found, nil
	}
	err := s.admin.query(ctx, `select i.tenant, i.consumer, i.message_key, max(i.parked_at), count(*) filter (where i.state in ('retry', 'waiting')),
  count(*) filter (where i.state = 'dead'), count(*) filter (where i.state = 'discarded')
from @inbox_parked as i where `+s.inAnyScope()+` group by 1, 2, 3 order by 1, 2, 3 limit $10`, func(rows *sql.Rows) error {
		var k FoundKey
		err := rows.Scan(&k.Tenant, &k.Consumer, &k.MessageKey, (*column.Time)(&k.At), &k.Pending, &k.Dead, &k.Discarded)
		found[k.Key] = k
		return err
	}, s.scanArgs(s.After, match, limit)...)
	if err != nil {
		return nil, err
	}
	return found, s.readKeys(ctx, match, `i.tenant, i.consumer, i.message_key, i.status, i.processed_at`, limit, func(rows *sql.Rows) error {
		var k FoundKey
		err := rows.Scan(&k.Tenant, &k.Consumer, &k.MessageKey, &k.Status, (*column.Time)(&k.At))
		parked := found[k.Key]
		k.Pending, k.Dead, k.Discarded = parked.Pending, parked.Dead, parked.Discarded
		found[k.Key] = k
		return err
	})
}
