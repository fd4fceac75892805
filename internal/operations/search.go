package operations

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/sqlstore"
)

// Match says how a key must begin with the text of a search.
type Match string

// The kinds of match.
const (
	// MatchBest is MatchParts if that finds a key, and MatchPrefix otherwise. With MatchPrefix alone, a search for "4711"
	// would list "47110|paid" and all keys like it before "4711|paid".
	MatchBest Match = ""
	// MatchParts finds keys that begin with whole parts: "4711" finds "4711" and "4711|paid".
	MatchParts Match = "parts"
	// MatchPrefix finds keys that begin with the text: "4711" also finds "47110|paid".
	MatchPrefix Match = "prefix"

	// MatchEvent finds the keys of webhook.Key by their event id, and has no further pages. MatchBest falls back to it.
	MatchEvent Match = "event"
	// MatchNear finds the keys that the user may have meant, and has no further pages. It ignores white space around the
	// text. It returns the keys of MatchParts, or of MatchEvent if there are none, and the keys in which white space
	// follows the text.
	MatchNear Match = "near"

	// matchSpaced finds keys that continue with white space or a control character.
	matchSpaced Match = "spaced"
	// MatchParts consists of these two: the key equals the text, or the separator follows the text.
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
	// Overtaken counts those of Dead that a later message of their lane has overtaken.
	Overtaken int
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

// firstFound tries each of matches and then MatchEvent, and returns the first page that has a key. If none has, it
// returns the empty page of the last of matches.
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

// near returns the result for MatchNear.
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
		from, to := part.keyRange(s.Text)
		inScopes, args := sqlstore.InScopes(s.parked, sqlstore.Key(s.After).Args(from, to, limit)...)
		// The row comparison is wrapped in CASE, because the planner could otherwise use it as the range of the index
		// scan.
		err := s.admin.query(ctx, `select `+foundParked+` from @inbox_parked as i where `+inScopes+` and i.message_key >= $4 and i.message_key < $5
  and case when (i.tenant, i.consumer, i.message_key) > ($1, $2, $3) then 1 end = 1 group by 1, 2, 3 order by 1, 2, 3 limit $6`, scanParked(found), args...)
		if err != nil {
			return nil, err
		}
	}
	return found, s.readKeys(ctx, match, foundKeys, limit, scanKey(found))
}

// The primary key of table inbox is (tenant, consumer, message_key). A scope is one tenant and consumer.
// A search skips from scope to scope in that index, notes those with a matching key, and then reads them.
// Citus cannot run that recursion across shards, so there a search scans the tenant, or every shard.

const (
	// smallest is the lowest character that a key can have, so text + smallest is the next possible key.
	smallest = sqlstore.Smallest
	// separator joins the parts of a key, and afterSeparator is the next character.
	separator, afterSeparator = "|", "}"
)

// keySearch is one search, with the scopes that were found to have matching keys.
type keySearch struct {
	SearchRequest
	admin      *Admin
	impossible bool    // no stored key can match
	scopes     []scope // those with a key that begins with Text, in order
	// unvisited is nil if all scopes were visited. Otherwise the visit stopped at this key, and the keys after it need a
	// scan.
	unvisited *inbox.Key
	// parked has the scopes in which inbox_parked has a key that begins with Text.
	parked []sqlstore.Scope
}

// scope is a tenant and consumer with a key that begins with the text.
type scope struct {
	tenant, consumer string
	exact, longer    bool // the scope has the text as a whole key; it has the text followed by the separator
}

// has reports whether the scope may have a key for a match. MatchParts must be split first.
func (c scope) has(match Match) bool {
	hasExact := match == matchExact && c.exact
	hasLonger := match == matchLonger && c.longer
	return match == MatchPrefix || match == matchSpaced || hasExact || hasLonger
}

// split returns the matches of which m consists, in key order. Each is one range of keys.
func (m Match) split() []Match {
	if m == MatchParts {
		return []Match{matchExact, matchLonger}
	}
	return []Match{m}
}

// keyRange returns the first key that matches, and the first after it that does not.
func (m Match) keyRange(text string) (from, to string) {
	switch m {
	case matchExact:
		return text, text + smallest
	case matchSpaced:
		return text + smallest, text + "!" // "!" follows the space and the control characters.
	case matchLonger:
		return text + separator, text + afterSeparator
	}
	return text, afterPrefix(text)
}

// afterPrefix returns the first text after all stored keys that begin with prefix, or "" for an empty prefix, which has no bound.
// For a prefix in printable ASCII the result is ASCII too, because PostgreSQL rejects a text that the session's encoding lacks.
func afterPrefix(prefix string) string {
	const longestKey, beforeSurrogates, afterSurrogates = 512, '\uD7FF', '\uE000'
	last, size := utf8.DecodeLastRuneInString(prefix)
	switch {
	case prefix == "":
		return ""
	case last == utf8.MaxRune:
		return prefix + strings.Repeat(string(utf8.MaxRune), longestKey/utf8.UTFMax)
	case last == beforeSurrogates:
		return prefix[:len(prefix)-size] + string(afterSurrogates)
	}
	return prefix[:len(prefix)-size] + string(last+1)
}

// startSearch finds the scopes for a request whose text is in stored form.
func (a *Admin) startSearch(ctx context.Context, r SearchRequest) (*keySearch, error) {
	s := &keySearch{SearchRequest: r, admin: a}
	s.impossible = r.Text == "" || sqlstore.CheckKey(r.After) != nil ||
		sqlstore.CheckKey(inbox.Key{Tenant: r.Tenant, Consumer: r.Consumer, MessageKey: r.Text}) != nil
	if s.impossible {
		return s, nil
	}
	var err error
	s.parked, err = a.findScopes(ctx, "inbox_parked", inbox.Key{Tenant: r.Tenant, Consumer: r.Consumer, MessageKey: r.Text}, sqlstore.AllScopes)
	if err == nil {
		err = s.visitScopes(ctx)
	}
	if err != nil {
		return nil, fmt.Errorf("inboxadmin: search the tenants and consumers: %w", err)
	}
	return s, nil
}

// findScopes returns the scopes in which a table has a key that begins with k.MessageKey. It may stop once it has found
// enough of them. Empty fields of k match all.
func (a *Admin) findScopes(ctx context.Context, table string, k inbox.Key, enough int) ([]sqlstore.Scope, error) {
	keys := sqlstore.KeyRange{Tenant: k.Tenant, Consumer: k.Consumer, From: k.MessageKey, To: afterPrefix(k.MessageKey)}
	return a.dialect.SQL().FindScopes(ctx, a.read, table, keys, enough)
}

// visitScopes skips from scope to scope in table inbox, and fills s.scopes and s.unvisited. It stops after limit
// scopes, beyond which a scan is cheaper. On Citus that limit is zero.
func (s *keySearch) visitScopes(ctx context.Context) error {
	limit, err := s.admin.dialect.SQL().VisitLimit(ctx, s.admin.read, "inbox")
	if err != nil || limit == 0 {
		s.unvisited = &s.After
		return err
	}
	enough := sqlstore.AllScopes
	if s.Match == MatchPrefix { // Each scope adds a key, except perhaps that of After. One more shows a next page.
		enough = pageLimit(s.Limit) + 2
	}
	visit := sqlstore.Visit{
		Tenant: cmp.Or(s.Tenant, s.After.Tenant), Consumer: cmp.Or(s.Consumer, s.After.Consumer), OnlyTenant: s.Tenant, OneConsumer: s.Consumer != "",
		From: s.Text, To: afterPrefix(s.Text), AlsoFrom: s.Text + separator, AlsoTo: s.Text + afterSeparator,
		Table: "inbox", MaxVisited: limit, MaxReturned: enough,
	}
	return s.admin.read(ctx, visit.Statement().Each(func(rows sqlstore.Rows) error {
		var c scope
		var first sql.NullString // the scope's first key that begins with the text, if any
		var n int                // the number of scopes visited so far
		if err := rows.Scan(&c.tenant, &c.consumer, &n, &first, &c.longer); err != nil {
			return err
		}
		c.exact = first.String == s.Text
		if first.Valid {
			s.scopes = append(s.scopes, c)
		}
		if n == limit {
			s.unvisited = &inbox.Key{Tenant: c.tenant, Consumer: c.consumer + smallest}
		}
		return nil
	}))
}

// inAnyScope returns the condition on row i for scanning the scopes that were not visited. It takes the arguments of
// scanArgs: the key to start after ($1 to $3), the tenant ($4), the consumer ($5) and two ranges of keys ($6 to $9). A
// search in one tenant gets a different statement, so that a cached plan still uses the index, and Citus reads one
// shard.
func (s *keySearch) inAnyScope() string {
	tenant := `$4 = ''`
	if s.Tenant != "" {
		tenant = `i.tenant = $4`
	}
	return `(i.message_key >= $6 and i.message_key < $7 or i.message_key >= $8 and i.message_key < $9)
  and ({bytewise i.tenant}, i.consumer, i.message_key) > ($1, $2, $3) and ` + tenant + ` and ($5 = '' or i.consumer = $5)`
}

// scanArgs returns the arguments of inAnyScope, and the limit as $10.
func (s *keySearch) scanArgs(after inbox.Key, match Match, limit int) []any {
	parts := match.split()
	from1, to1 := parts[0].keyRange(s.Text)
	from2, to2 := parts[len(parts)-1].keyRange(s.Text)
	return sqlstore.Key(after).Args(s.Tenant, s.Consumer, from1, to1, from2, to2, limit)
}

// readKeys calls scan with the columns of the first limit rows of table inbox that match, in key order.
func (s *keySearch) readKeys(ctx context.Context, match Match, columns string, limit int, scan func(sqlstore.Rows) error) error {
	count := func(rows sqlstore.Rows) error {
		limit--
		return scan(rows)
	}
	selection := `select ` + columns + ` from @inbox as i where `
	for _, c := range s.scopes {
		for _, part := range match.split() {
			if !c.has(part) || limit == 0 {
				continue
			}
			from, to := part.keyRange(s.Text)
			if c.tenant == s.After.Tenant && c.consumer == s.After.Consumer {
				from = max(from, s.After.MessageKey+smallest)
			}
			err := s.admin.query(ctx, selection+`i.tenant = $1 and i.consumer = $2 and i.message_key >= $3 and i.message_key < $4
order by i.message_key limit $5`, count, c.tenant, c.consumer, from, to, limit)
			if err != nil {
				return err
			}
		}
	}
	if limit == 0 || s.unvisited == nil {
		return nil
	}
	order := `i.consumer, i.message_key`
	if s.Tenant == "" {
		order = `{bytewise i.tenant}, ` + order
	}
	return s.admin.query(ctx, selection+s.inAnyScope()+` order by `+order+` limit $10`, count, s.scanArgs(*s.unvisited, match, limit)...)
}

// webhookKey is the definition of webhook.Key, whose keys begin with the endpoint's path.
const webhookKey = "header:ackafter-endpoint,ackafter-event;v1"

// findEvents returns the keys of webhooks whose event id is the text.
func (s *keySearch) findEvents(ctx context.Context, limit int) (SearchResult, error) {
	result := SearchResult{Match: MatchEvent}
	consumers, err := s.admin.Consumers(ctx)
	if err != nil || s.impossible {
		return result, err
	}
	found := map[inbox.Key]FoundKey{}
	for _, c := range consumers {
		otherConsumer := s.Consumer != "" && s.Consumer != c.Name
		if c.KeyDefinition != webhookKey || otherConsumer {
			continue
		}
		for _, table := range []eventTable{
			{"inbox_parked", foundParked, ` group by 1, 2, 3`, scanParked(found)}, {"inbox", foundKeys, ``, scanKey(found)},
		} {
			if err := s.readEvents(ctx, table, c.Name, limit); err != nil {
				return result, err
			}
		}
	}
	result.Keys = inKeyOrder(found)
	result.Keys = result.Keys[:min(len(result.Keys), limit)]
	return result, nil
}

// eventTable says how findEvents reads a table.
type eventTable struct {
	name, columns, groupBy string
	scan                   func(sqlstore.Rows) error
}

// maxEndpoints is the most pairs of tenant and endpoint that are looked up one by one, with two queries each. With more,
// the table is scanned.
const maxEndpoints = 500

// readEvents reads the rows of a consumer's webhooks whose event id is the text.
func (s *keySearch) readEvents(ctx context.Context, t eventTable, consumer string, limit int) error {
	endpoints, complete, err := s.endpoints(ctx, t.name, consumer)
	if err != nil {
		return err
	}
	read := func(where, tenant, text string) error {
		return s.admin.query(ctx, `select `+t.columns+` from @`+t.name+` as i where i.consumer = $2 and `+where+t.groupBy+` limit $4`,
			t.scan, tenant, consumer, text, limit)
	}
	if !complete { // There are too many endpoints, so scan for the keys that end with the event id.
		tenant := `i.tenant = $1`
		if s.Tenant == "" {
			tenant = `$1 = ''`
		}
		return read(tenant+` and substr(i.message_key, length(i.message_key) - length(cast($3 as text)) + 1) = $3`, s.Tenant, separator+s.Text)
	}
	for _, e := range endpoints {
		if err := read(`i.tenant = $1 and i.message_key = $3`, e.Tenant, e.MessageKey+s.Text); err != nil {
			return err
		}
	}
	return nil
}

// firstPart matches a key up to and including its first separator that is not escaped.
var firstPart = regexp.MustCompile(`(?s)^(?:\\.|[^|\\])*\|`)

// endpoints returns the distinct first parts of a consumer's keys, which for webhooks are the endpoints' paths. complete
// is false if there are more than maxEndpoints.
func (s *keySearch) endpoints(ctx context.Context, table, consumer string) (all []inbox.Key, complete bool, err error) {
	scopes, err := s.admin.findScopes(ctx, table, inbox.Key{Tenant: s.Tenant, Consumer: consumer}, maxEndpoints+1)
	if err != nil || len(scopes) > maxEndpoints {
		return nil, false, err
	}
	// In each scope, read one key, and then skip all keys with the same first part.
	for from := ""; len(scopes) > 0 && len(all) <= maxEndpoints; {
		var key string
		err := s.admin.read(ctx, statement(`select message_key from @`+table+` where tenant = $1 and consumer = $2 and message_key >= $3
order by message_key limit 1`, scopes[0].Tenant, consumer, from).Scan(&key))
		if err != nil {
			return nil, false, err
		}
		if key == "" {
			scopes = scopes[1:]
			from = ""
			continue
		}
		part := firstPart.FindString(key)
		from = strings.TrimSuffix(part, separator) + afterSeparator
		if part == "" { // The message had no valid key.
			part = key + separator
			from = key + smallest
		}
		all = append(all, inbox.Key{Tenant: scopes[0].Tenant, MessageKey: part})
	}
	return all, len(scopes) == 0, nil
}

// The columns of a FoundKey in row i of inbox_parked and of inbox.
const (
	foundParked = `i.tenant, i.consumer, i.message_key, max(coalesce(i.dead_at, i.parked_at)), count(*) filter (where i.state in ('retry', 'waiting')),
  count(*) filter (where i.state = 'dead'), count(*) filter (where i.state = 'discarded'), count(*) filter (where i.state = 'dead' and i.overtaken)`
	foundKeys = `i.tenant, i.consumer, i.message_key, i.status, i.processed_at`
)

// scanParked returns a function that adds a row with the columns foundParked to found.
func scanParked(found map[inbox.Key]FoundKey) func(sqlstore.Rows) error {
	return func(rows sqlstore.Rows) error {
		var k FoundKey
		err := rows.Scan(&k.Tenant, &k.Consumer, &k.MessageKey, (*column.Time)(&k.At), &k.Pending, &k.Dead, &k.Discarded, &k.Overtaken)
		found[k.Key] = k
		return err
	}
}

// scanKey returns a function that adds a row of table inbox to found. It keeps the counts of parked messages, so the
// parked table must be read first.
func scanKey(found map[inbox.Key]FoundKey) func(sqlstore.Rows) error {
	return func(rows sqlstore.Rows) error {
		var k FoundKey
		err := rows.Scan(&k.Tenant, &k.Consumer, &k.MessageKey, &k.Status, (*column.Time)(&k.At))
		parked := found[k.Key]
		k.Pending = parked.Pending
		k.Dead = parked.Dead
		k.Discarded = parked.Discarded
		k.Overtaken = parked.Overtaken
		found[k.Key] = k
		return err
	}
}

func inKeyOrder(found map[inbox.Key]FoundKey) []FoundKey {
	return slices.SortedFunc(maps.Values(found), func(a, b FoundKey) int { return sqlstore.Key(a.Key).Compare(sqlstore.Key(b.Key)) })
}
