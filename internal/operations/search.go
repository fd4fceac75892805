package operations

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/sqlstore"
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

	// MatchEvent finds the keys of webhook.Key by their event id, and has no further pages. MatchBest falls back to it.
	MatchEvent Match = "event"
	// MatchNear finds the keys that the text may be meant for, and has no further pages. It ignores white space around
	// the text. It is MatchParts with the keys that continue with white space, or else MatchEvent.
	MatchNear Match = "near"

	// matchSpaced finds keys that continue with white space or a control character.
	matchSpaced Match = "spaced"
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
	// Match is that of the request, or what MatchBest chose.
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

// Search implements inboxadmin.Admin.Search.
func (a *Admin) Search(ctx context.Context, r SearchRequest) (SearchResult, error) {
	if !slices.Contains([]Match{MatchBest, MatchParts, MatchPrefix, MatchEvent, MatchNear}, r.Match) {
		return SearchResult{}, fmt.Errorf("inboxadmin: Match = %q: must be empty, parts, prefix, event or near", r.Match)
	}
	if r.Match == MatchNear {
		r.Text = strings.TrimSpace(r.Text)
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
	limit = pageLimit(limit)
	switch match {
	case MatchEvent:
		return s.findEvents(ctx, limit)
	case MatchBest:
		return s.firstFound(ctx, limit, MatchParts, MatchPrefix)
	case MatchNear:
		return s.near(ctx, limit)
	}
	found, err := s.readBothTables(ctx, match, limit+1)
	if err != nil {
		return SearchResult{}, fmt.Errorf("inboxadmin: search the keys: %w", err)
	}
	result := SearchResult{Match: match, Keys: inKeyOrder(found)}
	if len(result.Keys) > limit {
		result.Next = result.Keys[limit-1].Key
		result.Keys = result.Keys[:limit]
	}
	return result, nil
}

// firstFound returns the first page with a key, of the matches and then of MatchEvent. Otherwise it returns the
// last match's.
func (s *keySearch) firstFound(ctx context.Context, limit int, matches ...Match) (result SearchResult, err error) {
	for _, match := range matches {
		if result, err = s.page(ctx, match, limit); err != nil || len(result.Keys) > 0 {
			return result, err
		}
	}
	if events, err := s.findEvents(ctx, limit); err != nil || len(events.Keys) > 0 {
		return events, err
	}
	return result, nil
}

func (s *keySearch) near(ctx context.Context, limit int) (SearchResult, error) {
	spaced, err := s.page(ctx, matchSpaced, limit)
	if err != nil {
		return SearchResult{}, err
	}
	result, err := s.firstFound(ctx, limit, MatchParts)
	keys := append(result.Keys, spaced.Keys...)
	return SearchResult{Match: MatchNear, Keys: keys[:min(len(keys), limit)]}, err
}

// readBothTables merges the first keys of the parked table and of the inbox table.
func (s *keySearch) readBothTables(ctx context.Context, match Match, limit int) (map[inbox.Key]FoundKey, error) {
	found := map[inbox.Key]FoundKey{}
	if s.impossible {
		return found, nil
	}
	for _, part := range match.split() {
		if len(s.parked) == 0 {
			break
		}
		from, to := s.keyRange(part)
		inScopes, args := sqlstore.InScopes(s.parked, sqlstore.Key(s.After).Args(from, to, limit)...)
		// As a plain condition, the comparison of rows could become the range that the index is read by.
		err := s.admin.query(ctx, `select `+foundParked+` from @inbox_parked as i where `+inScopes+` and i.message_key >= $4 and i.message_key < $5
  and case when (i.tenant, i.consumer, i.message_key) > ($1, $2, $3) then 1 end = 1 group by 1, 2, 3 order by 1, 2, 3 limit $6`, scanParked(found), args...)
		if err != nil {
			return nil, err
		}
	}
	return found, s.readKeys(ctx, match, foundKeys, limit, scanKey(found))
}
