package operations_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

// pagedActions lists the actions one at a time, with their counts.
func (r rig) pagedActions(t *testing.T, f operations.ActionFilter) (all []string) {
	t.Helper()
	f.Fold = true
	for f.Limit = 1; ; {
		page, err := r.Actions(t.Context(), f)
		noError(t, err)
		if len(page) == 0 {
			return all
		}
		all = append(all, fmt.Sprint(page[0].Action, " ", page[0].Count))
		f.BelowID = page[0].ID
	}
}

func TestBulkActionIsListedOnce(t *testing.T) {
	t.Parallel()
	onEachStore(t, func(t *testing.T, r rig) {
		n, past := testenv.Size(600, 3000), r.timeSQL("-1000000")
		r.register(t, "billing", day)
		r.series(t, n, `insert into @inbox_parked (tenant, consumer, message_key, state, reason, error, parked_at, updated_at)
select 't' || (n % 2), 'billing', n, 'dead', 'permanent error', 'no card', `+past+`, `+past+` from series`)
		r.series(t, 600, `insert into @inbox_outbox (tenant, destination, lane, message_id, created_at) select 't' || (n % 2), 'mail', n, n, `+past+` from series`)
		noError(t, errorOf(r.DiscardOutbox(t.Context(), operations.OutboxRequest{All: true})))
		noError(t, errorOf(r.Pause(t.Context(), "billing", 0, "")))
		noError(t, errorOf(r.Apply(t.Context(), operations.BulkRequest{
			Action: operations.Retry, Filter: driver.ParkedFilter{State: driver.ParkedDead},
			AfterBatch: func(ctx context.Context, _ operations.BulkResult) error { return errorOf(r.Resume(ctx, "billing")) },
		})))
		equal(t, "all", r.pagedActions(t, operations.ActionFilter{}), []string{fmt.Sprint("retry ", n), "resume 1", "pause 1", "outbox discard 600"})
		equal(t, "of a tenant", r.pagedActions(t, operations.ActionFilter{Key: key("", "t1", "")}), []string{fmt.Sprint("retry ", n/2), "outbox discard 300"})
		equal(t, "of a key", r.pagedActions(t, operations.ActionFilter{Key: key("", "", "7")}), []string{"retry 1"})

		all, err := r.Actions(t.Context(), operations.ActionFilter{Fold: true})
		if err != nil || len(all) != 4 || all[0].Key != key("billing", "", "") || !strings.HasPrefix(all[0].User, "program operations.test") {
			t.Fatalf("%+v, %v", all, err)
		}
		parts, err := r.Actions(t.Context(), operations.ActionFilter{PartsOf: all[0].ID, Limit: 2 * n})
		if err != nil || len(parts) != n || parts[0].Error != "no card" {
			t.Errorf("%d parts, %v", len(parts), err)
		}

		// By default, an export has each message.
		rows, err := r.Actions(t.Context(), operations.ActionFilter{Limit: 3 * n})
		if err != nil || len(rows) != n+602 || rows[1].MessageKey == "" || rows[1].Count != 1 {
			t.Fatalf("%d rows, %v", len(rows), err)
		}
		siblings, err := r.Actions(t.Context(), operations.ActionFilter{PartsOf: rows[1].ID, Limit: 2 * n})
		noError(t, err)
		equal(t, "parts by the id of any of them", siblings, parts)
	})
}

func TestActionsWithoutARecord(t *testing.T) {
	t.Parallel()
	store, db := openSQLite(t)
	noError(t, store.Migrate(t.Context()))
	r := newRig(t, store, db, "")
	retry := operations.BulkRequest{Action: operations.Retry, IDs: []int64{r.park(t, key("billing", "", "A"), driver.ParkedDead, inbox.ReasonPermanent)}}
	done, err := r.As("", "").Apply(t.Context(), retry)
	if stored := r.pagedActions(t, operations.ActionFilter{}); err != nil || done.Count != 1 || len(stored) > 0 {
		t.Errorf("with an empty user: %+v, %v, stored %v", done, err, stored)
	}
}

func TestEraseAllEndsUnderTraffic(t *testing.T) {
	t.Parallel()
	onEachStore(t, func(t *testing.T, r rig) {
		for i := range 5 {
			r.insertKey(t, key("billing", "acme", fmt.Sprint("old", i)), inbox.StatusDone, r.ago(time.Hour), r.ago(-day))
		}
		added := 0
		request := driver.EraseRequest{Tenant: "acme", Note: "contract ended", Limit: 2}
		done, err := r.EraseAll(t.Context(), request, func(ctx context.Context, call func(context.Context) error) error {
			for range request.Limit {
				added++
				r.insertKey(t, key("billing", "acme", fmt.Sprint("new", added)), inbox.StatusDone, r.ago(-time.Hour), r.ago(-day)) //nolint:contextcheck // It uses the test's.
			}
			if added > 50 {
				return errors.New("it does not end")
			}
			return call(ctx)
		})
		if err != nil || !done.Left {
			t.Fatalf("%+v, %v", done, err)
		}
		h, err := r.History(t.Context(), operations.KeyFilter{MessageKey: "old4"})
		if err != nil || h.Records[0].Result != nil || len(h.Actions) != 1 || h.Actions[0].Note != request.Note {
			t.Errorf("the last old key: %+v, %v", h, err)
		}
		if h, err := r.History(t.Context(), operations.KeyFilter{MessageKey: "new9"}); err != nil || len(h.Actions) > 0 {
			t.Errorf("a later key: %+v, %v", h.Actions, err)
		}
	})
}

// With so many small tenants PostgreSQL scans the table, and each database scans for an event id.
func TestOneKeyInManyTenants(t *testing.T) {
	t.Parallel()
	testenv.FullOnly(t)
	onEachStore(t, func(t *testing.T, r rig) {
		const tenants = 1200
		r.insert(t, "inbox_consumers", "consumer, key_definition, first_seen_at, last_seen_at", "hooks", "header:ackafter-endpoint,ackafter-event;v1", r.start, r.start)
		for _, event := range []string{"evt_1", "evt_10"} {
			r.series(t, tenants, `insert into @inbox (tenant, consumer, message_key, result, processed_at) select 't' || n, 'hooks', '/hook|`+event+`', '{}', `+r.timeSQL("-1000000")+` from series`)
		}
		if !r.mysql {
			noError(t, errorOf(r.db.ExecContext(t.Context(), "analyze "+r.prefix+"inbox")))
		}
		found, err := r.Search(t.Context(), operations.SearchRequest{Text: "evt_1", Limit: 2 * tenants})
		noError(t, err)
		done, err := r.EraseAll(t.Context(), driver.EraseRequest{MessageKey: "/hook|evt_1", Limit: 500}, nil)
		noError(t, err)
		equal(t, "found and erased", []int{len(found.Keys), done.Results}, []int{tenants, tenants})
	})
}

func TestActionsOnAWrappedStoreAreRecorded(t *testing.T) {
	t.Parallel()
	store, db := openSQLite(t)
	noError(t, store.Migrate(t.Context()))
	r := newRig(t, struct{ *inboxsql.Store }{store}, db, "")
	id := r.park(t, key("billing", "", "A"), driver.ParkedDead, inbox.ReasonPermanent)
	_, err := r.Apply(t.Context(), operations.BulkRequest{Action: operations.Retry, IDs: []int64{id}})
	if stored := r.pagedActions(t, operations.ActionFilter{}); err != nil || len(stored) != 1 {
		t.Errorf("stored %v, %v", stored, err)
	}
}
