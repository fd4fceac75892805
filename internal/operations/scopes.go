package operations

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"strings"
	"unicode/utf8"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/sqlstore"
)

// The primary key of table inbox is (tenant, consumer, message_key). A scope is one tenant and consumer.
// A search skips from scope to scope in that index, notes those with a matching key, and then reads them.
// Citus cannot run that recursion across shards, so there a search scans the tenant, or every shard.

const (
	smallest = sqlstore.Smallest
	// separator joins the parts of a key, and afterSeparator is the next character.
	separator, afterSeparator = "|", "}"
)

// keySearch is a search that knows in which scopes to look.
type keySearch struct {
	SearchRequest
	admin      *Admin
	impossible bool    // no stored key can match
	scopes     []scope // those with a key that begins with Text, in order
	// unvisited, if it is not nil, is the key after which the scopes were not visited.
	unvisited *inbox.Key
	// parked has the scopes with such a key in inbox_parked.
	parked []sqlstore.Scope
}

// scope is a tenant and consumer with a key that begins with the text.
type scope struct {
	tenant, consumer string
	exact, longer    bool // it has the text as a key, or followed by the separator
}

// has reports whether the scope has a key for a match other than MatchParts.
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
func (s *keySearch) keyRange(match Match) (from, to string) {
	switch match {
	case matchExact:
		return s.Text, s.Text + smallest
	case matchSpaced:
		return s.Text + smallest, s.Text + "!"
	case matchLonger:
		return s.Text + separator, s.Text + afterSeparator
	}
	return s.Text, afterPrefix(s.Text)
}

// afterPrefix returns a text that sorts directly after all stored keys that begin with prefix.
func afterPrefix(prefix string) string {
	const longestKey = 512
	return prefix + strings.Repeat(string(utf8.MaxRune), longestKey/utf8.UTFMax)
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

// findScopes returns the scopes in which a table has a key that begins with k.MessageKey. Empty fields of k match all.
func (a *Admin) findScopes(ctx context.Context, table string, k inbox.Key, enough int) ([]sqlstore.Scope, error) {
	keys := sqlstore.KeyRange{Tenant: k.Tenant, Consumer: k.Consumer, From: k.MessageKey, To: afterPrefix(k.MessageKey)}
	return a.dialect.SQL().FindScopes(ctx, a.read, table, keys, enough)
}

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
		var first sql.NullString
		var n int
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

// inAnyScope returns the condition of a scan on row i, for the arguments of scanArgs. A tenant has a
// statement of its own, so that a cached plan still uses the index, and Citus reads one shard.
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
	from1, to1 := s.keyRange(parts[0])
	from2, to2 := s.keyRange(parts[len(parts)-1])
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
			from, to := s.keyRange(part)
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
