package operations_test

import (
	"cmp"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/column"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/operations"
)

// searchAll follows the pages of a search.
func (r rig) searchAll(t *testing.T, req operations.SearchRequest) (keys []inbox.Key) {
	t.Helper()
	for {
		page, err := r.Search(t.Context(), req)
		noError(t, err)
		if len(page.Keys) > req.Limit {
			t.Fatalf("%+v: a page of %d keys", req, len(page.Keys))
		}
		for _, k := range page.Keys {
			keys = append(keys, k.Key)
		}
		if page.Next == (inbox.Key{}) {
			return keys
		}
		req.After, req.Match = page.Next, page.Match
	}
}

// expectedKeys is Search in Go, over sorted keys.
func expectedKeys(all []inbox.Key, req operations.SearchRequest) []inbox.Key {
	var parts, prefix []inbox.Key
	for _, k := range all {
		rest, begins := strings.CutPrefix(k.MessageKey, req.Text)
		if !begins || cmp.Or(req.Tenant, k.Tenant) != k.Tenant || cmp.Or(req.Consumer, k.Consumer) != k.Consumer {
			continue
		}
		if prefix = append(prefix, k); rest == "" || rest[0] == '|' {
			parts = append(parts, k)
		}
	}
	if req.Match == operations.MatchParts || req.Match == operations.MatchBest && parts != nil {
		return parts
	}
	return prefix
}

func TestSearchAgreesWithModel(t *testing.T) {
	t.Parallel()
	onEachStore(t, func(t *testing.T, r rig) {
		random := rand.New(rand.NewPCG(24, 1))
		pick := func(from ...string) string { return from[random.IntN(len(from))] }
		text := func(longest int) (s string) {
			for range 1 + random.IntN(longest) {
				s += pick("4", "4", "|", "|", "}", "%", "_", `\`, "A", "a", "é", "\x01", "\U0010FFFF")
			}
			return s
		}
		tenants, consumers := []string{"", "a", "a\x01", "a b", "B"}, []string{"c", "c\x01", "cc"}
		var all []inbox.Key
		for len(all) < 120 {
			k := key(pick(consumers...), pick(tenants...), text(4))
			if slices.Contains(all, k) {
				continue
			}
			all = append(all, k)
			tables := random.IntN(4)
			if tables > 0 {
				r.insertKey(t, k, inbox.StatusDone, r.start, r.ago(-time.Hour))
			}
			if tables < 2 {
				r.park(t, k, driver.ParkedDead, inbox.ReasonConflict)
			}
		}
		slices.SortFunc(all, func(a, b inbox.Key) int {
			return cmp.Or(cmp.Compare(a.Tenant, b.Tenant), cmp.Compare(a.Consumer, b.Consumer), cmp.Compare(a.MessageKey, b.MessageKey))
		})
		for range 60 {
			req := operations.SearchRequest{
				Text: text(2), Tenant: pick("", pick(tenants...)), Consumer: pick("", pick(consumers...)),
				Match: operations.Match(pick("", "parts", "prefix")), Limit: 1 + random.IntN(6),
			}
			equal(t, fmt.Sprintf("%#v", req), r.searchAll(t, req), expectedKeys(all, req))
		}
	})
}

func testSearch(t *testing.T, r rig) {
	long := "Q9|" + strings.Repeat("é", 400)
	for _, text := range []string{"Q4711|paid", "Q47110|paid", column.Key(long)} {
		r.insertKey(t, key("search", "", text), inbox.StatusDone, r.start, r.ago(-time.Hour))
	}
	r.park(t, key("search", "", "Q4711|paid"), driver.ParkedDead, inbox.ReasonConflict)
	r.park(t, key("search", "", "Q4711|shipped"), driver.ParkedRetry, inbox.ReasonFailed)
	want := operations.SearchResult{Match: operations.MatchParts, Keys: []operations.FoundKey{
		{Key: key("search", "", "Q4711|paid"), Status: inbox.StatusDone, At: r.start.UTC(), Dead: 1},
		{Key: key("search", "", "Q4711|shipped"), At: r.ago(time.Hour).UTC(), Pending: 1},
	}}
	got, err := r.Search(t.Context(), operations.SearchRequest{Text: "Q4711"})
	noError(t, err)
	equal(t, "search", got, want)
	unknown, err := r.History(t.Context(), operations.KeyFilter{MessageKey: "Q4711"})
	noError(t, err)
	equal(t, "history of an unknown key", unknown, operations.KeyHistory{Similar: want})
	r.insertKey(t, key("search", "", "Q4711"), inbox.StatusDone, r.start, r.ago(-time.Hour))
	known, err := r.History(t.Context(), operations.KeyFilter{MessageKey: "Q4711"})
	noError(t, err)
	equal(t, "keys with further parts", known.Similar, want)

	for text, n := range map[string]int{"Q9": 1, long: 1, long[:125]: 1, long + "x": 0, "": 0, "\xff": 0, "Q\x00": 0} {
		if got := r.searchAll(t, operations.SearchRequest{Text: text, Limit: 5}); len(got) != n {
			t.Errorf("%.20q: %v", text, got)
		}
	}
	for text, shortened := range map[string]bool{long: false, column.Key(long): true} {
		if h, err := r.History(t.Context(), operations.KeyFilter{MessageKey: text}); err != nil || len(h.Records) != 1 || h.Records[0].Shortened != shortened {
			t.Errorf("a long key of %d bytes: %+v, %v", len(text), h, err)
		}
	}
}

// With about one key for each tenant, the search visits the first tenants and scans the others.
func TestSearchAmongManyTenants(t *testing.T) {
	t.Parallel()
	r := onPgx(t)
	const tenants = 1200
	r.series(t, tenants, `insert into @inbox (tenant, consumer, message_key) select 10000 + n, 'c', 'K|' || n % 2 from series`)
	_, err := r.db.ExecContext(t.Context(), "analyze "+r.prefix+"inbox")
	noError(t, err)
	for consumer, match := range map[string]operations.Match{"": operations.MatchPrefix, "c": operations.MatchBest} {
		keys := r.searchAll(t, operations.SearchRequest{Text: "K|1", Consumer: consumer, Match: match, Limit: 550})
		if len(slices.Compact(keys)) != tenants/2 || keys[0].Tenant != "10001" || keys[tenants/2-1].Tenant != "11199" {
			t.Errorf("consumer %q: %d keys", consumer, len(keys))
		}
	}
	h, err := r.History(t.Context(), operations.KeyFilter{MessageKey: "K|0", Limit: 3})
	if err != nil || len(h.Records) != 3 || !h.More {
		t.Errorf("%d records, more: %t, %v", len(h.Records), h.More, err)
	}
}
