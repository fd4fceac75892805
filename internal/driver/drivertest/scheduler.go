package drivertest

import (
	"cmp"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/driver"
)

// schedulerRules test scheduled rows: outbox messages and timers that must not be sent before a set time. When they are
// due, the relay (the outbox's publisher) moves them into the outbox.
func schedulerRules[Tx any]() []storeRule[Tx] {
	return []storeRule[Tx]{
		{name: "scheduled rows join the outbox when due", run: moveScheduled[Tx]},
		{name: "scheduled rows are moved once and in order", run: moveScheduledConcurrently[Tx]},
		{name: "scheduled rows are cancelled or moved", run: cancelScheduled[Tx]},
		{name: "a timer is replaced or cancelled until it is due", run: replaceTimers[Tx]},
		{name: "a repair revises only the waiting rows of its key", run: reviseScheduled[Tx]},
		{name: "settling renews the leases that are kept", run: keepLeases[Tx]},
		{name: "a running job is marked beyond its bucket's lease", run: markRunning[Tx]},
		{name: "lanes are found behind a backlog", run: findLanes[Tx]},
		{name: "scheduled rows are erased", run: eraseScheduled[Tx]},
	}
}

// scheduleBase is fixed, so that rows can be due at the same time.
var scheduleBase = time.Now().Truncate(time.Second)

// scheduledRow returns a row of tenant acme that is due in so many days.
func scheduledRow(id string, days int) driver.OutboxRecord {
	return driver.OutboxRecord{
		Tenant: "acme", Destination: "orders", Message: broker.Message{ID: id},
		DueAt: scheduleBase.Add(time.Duration(days) * 24 * time.Hour),
	}
}

func (s *storeSuite[Tx]) schedule(rows ...driver.OutboxRecord) driver.Store[Tx] {
	s.Helper()
	store := s.Store
	s.own(func(tx Tx) (err error) {
		for _, row := range rows {
			err = errors.Join(err, store.AddScheduled(s.ctx, tx, row))
		}
		return err
	})
	return store
}

func (s *storeSuite[Tx]) wantOutbox(f driver.OutboxFilter, ids ...string) []driver.OutboxRecord {
	s.Helper()
	rows, err := s.Store.ListOutbox(s.ctx, f, 1000)
	if err != nil || !slices.Equal(messageIDs(rows), ids) {
		s.Fatalf("rows of %+v: %q, %v; want %q", f, messageIDs(rows), err, ids)
	}
	return rows
}

func (s *storeSuite[Tx]) wantMoved(ids ...string) {
	s.Helper()
	rows, err := s.Store.MoveScheduled(s.ctx, "orders", 100)
	if err != nil || !slices.Equal(messageIDs(rows), ids) {
		s.Fatalf("moved %q, %v; want %q", messageIDs(rows), err, ids)
	}
}

func messageIDs(rows []driver.OutboxRecord) (ids []string) {
	for i := range rows {
		ids = append(ids, rows[i].Message.ID)
	}
	return ids
}

// Only the due rows of the destination move. They keep their content. A row that was already overdue when it was added
// gets the time of its insert, not its earlier DueAt.
func moveScheduled[Tx any](s *storeSuite[Tx]) {
	whole := scheduledRow("whole", -1)
	mail := scheduledRow("mail", -1)
	whole.Lane = 7
	whole.Consumer = "billing"
	whole.MessageKey = "K1"
	mail.Destination = "mail"
	whole.Message = broker.Message{ID: "whole", Key: []byte{0, 0xff}, Headers: broker.Headers{{Name: "type", Value: []byte("paid")}}, Body: []byte{}}
	store := s.schedule(whole, scheduledRow("later", 1), scheduledRow("first", -2), mail)
	queue := s.Store
	if backlog, err := queue.CountOutbox(s.ctx); err != nil || len(backlog) > 0 {
		s.Errorf("backlog %+v, %v", backlog, err)
	}
	s.wantMoved("first", "whole")
	if due, err := store.PollScheduled(s.ctx, []string{"orders", "mail", "other"}, nil); err != nil || !slices.Equal(due, []string{"mail"}) {
		s.Errorf("due destinations %q, %v", due, err)
	}
	s.wantOutbox(driver.OutboxFilter{}, "first", "whole")
	if left := s.wantOutbox(driver.OutboxFilter{Scheduled: true}, "later", "mail"); !left[1].DueAt.Equal(mail.DueAt) {
		s.Errorf("DueAt is %v, want %v", left[1].DueAt, mail.DueAt)
	}
	entries, err := store.ScanLanes(s.ctx, "orders", []int64{7, 8}, 10)
	if err != nil {
		s.Fatal(err)
	}
	batch, err := queue.LeaseOutbox(s.ctx, driver.OutboxLease{Destination: "orders", Token: 1, For: time.Minute}, entries)
	if err != nil || len(batch.Rows) != 1 {
		s.Fatalf("rows of lane 7: %+v, %v", batch.Rows, err)
	}
	got := batch.Rows[0]
	whole.Message.Time = got.Message.Time
	if got.Key != whole.Key || !reflect.DeepEqual(got.Message, whole.Message) || time.Since(got.Message.Time) > time.Hour/2 {
		s.Errorf("the row is %+v, want %+v with a recent time", got, whole)
	}
	s.outside("update inbox_outbox set attempts = 1, retry_at = created_at where message_id = 'first'")
	s.schedule(scheduledRow("held", -1))
	s.wantMoved("held")
	if entries, err := store.ScanLanes(s.ctx, "orders", []int64{0, 7}, 10); err != nil || len(entries) != 1 || entries[0].Lane != 7 {
		s.Errorf("with a refused row in lane 0: %+v, %v", entries, err)
	}
}

// Concurrent calls of MoveScheduled move each row once, in the order of the due times.
func moveScheduledConcurrently[Tx any](s *storeSuite[Tx]) {
	var rows []driver.OutboxRecord
	for i := range 120 {
		rows = append(rows, scheduledRow(fmt.Sprint(i), -1-i%7))
		rows[i].Tenant = fmt.Sprint("tenant ", i%5)
	}
	store := s.schedule(rows...)
	var movers []<-chan error
	for _, limit := range []int{3, 5, 33} {
		movers = append(movers, async(func() error {
			for {
				if moved, err := store.MoveScheduled(s.ctx, "orders", limit); err != nil || len(moved) == 0 {
					return err
				}
			}
		}))
	}
	for _, done := range movers {
		if err := <-done; err != nil {
			s.Error(err)
		}
	}
	slices.SortStableFunc(rows, func(a, b driver.OutboxRecord) int { return a.DueAt.Compare(b.DueAt) })
	s.wantOutbox(driver.OutboxFilter{}, messageIDs(rows)...)
	s.wantOutbox(driver.OutboxFilter{Scheduled: true})
}

// A cancellation takes effect only if it names the row's tenant and its transaction commits. While that transaction is
// open, no later row of the same lane (a sequence of ordered messages) moves.
func cancelScheduled[Tx any](s *storeSuite[Tx]) {
	other := scheduledRow("other lane", -1)
	other.Lane = 1
	store := s.schedule(scheduledRow("cancelled", -4), scheduledRow("kept", -3), scheduledRow("behind", -2), other)
	cancel := func(tx Tx, tenant, id string, want bool) error {
		found, err := store.CancelScheduled(s.ctx, tx, driver.Cancellation{Tenant: tenant, ID: id})
		if found != want {
			s.Errorf("cancelling %q of %q: %v, want %v", id, tenant, found, want)
		}
		return err
	}
	s.own(func(tx Tx) error {
		return errors.Join(cancel(tx, "zeta", "kept", false), cancel(tx, "acme", "cancelled", true), cancel(tx, "acme", "cancelled", false))
	})
	// After this call the store knows whether it is sharded.
	if due, err := store.PollScheduled(s.ctx, []string{"orders"}, nil); err != nil || len(due) != 1 {
		s.Fatalf("due destinations: %q, %v", due, err)
	}
	rest := []string{"kept", "behind", "other lane"}
	rollback := errors.New("roll back")
	if err := s.Own(s.ctx, func(tx Tx) error {
		err := cancel(tx, "acme", "kept", true)
		if (s.h.PostgreSQL || s.h.MySQL) && !s.Store.Sharded() {
			s.wantMoved("other lane")
			rest = rest[:2]
		}
		return cmp.Or(err, rollback)
	}); !errors.Is(err, rollback) {
		s.Fatal(err)
	}
	s.wantMoved(rest...)
	s.own(func(tx Tx) error { return cancel(tx, "acme", "kept", false) })
}

// A timer replaces the tenant's earlier timer with the same id. A timer that is already due is neither replaced nor
// canceled.
func replaceTimers[Tx any](s *storeSuite[Tx]) {
	timer := func(id, tenant string, days int) driver.OutboxRecord {
		row := scheduledRow(id, days)
		row.Tenant = tenant
		row.TimerID = "A1"
		return row
	}
	cancel := func(tenant string, want bool) {
		s.own(func(tx Tx) error {
			found, err := s.Store.CancelScheduled(s.ctx, tx, driver.Cancellation{Destination: "orders", Tenant: tenant, ID: "A1", IsTimer: true})
			if found != want {
				s.Errorf("cancelling the timer of %q: %v, want %v", tenant, found, want)
			}
			return err
		})
	}
	s.schedule(timer("replaced", "acme", 1), timer("of zeta", "zeta", 1), timer("due", "acme", -1))
	cancel("acme", false)
	s.schedule(timer("successor", "acme", 1))
	s.wantOutbox(driver.OutboxFilter{Scheduled: true}, "due", "of zeta", "successor")
	cancel("acme", true)
	s.wantMoved("due")
	s.wantOutbox(driver.OutboxFilter{Scheduled: true}, "of zeta")
}

// ReviseOnly changes the content of a waiting row that the same message key has caused, and keeps its id and due time.
// AddIfMissing adds a timer only if its id is unused.
func reviseScheduled[Tx any](s *storeSuite[Tx]) {
	row := func(id, timer, key string, mode driver.ScheduleMode) driver.OutboxRecord {
		r := scheduledRow(id, 1+int(mode))
		r.Consumer, r.MessageKey, r.TimerID, r.Mode = "billing", key, timer, mode
		r.Message.Key = fmt.Append(nil, "mode ", mode)
		return r
	}
	s.schedule(row("timer", "T1", "K1", driver.AddOrReplace), row("message", "", "K1", driver.AddOrReplace), row("foreign", "T2", "K2", driver.AddOrReplace))
	s.schedule(row("another id", "T1", "K1", driver.ReviseOnly), row("message", "", "K1", driver.ReviseOnly), row("foreign", "T2", "K1", driver.ReviseOnly),
		row("gone", "", "K1", driver.ReviseOnly), row("gone", "T3", "K1", driver.ReviseOnly),
		row("taken", "T2", "K1", driver.AddIfMissing), row("missing", "T4", "K1", driver.AddIfMissing))
	for i, got := range s.wantOutbox(driver.OutboxFilter{Scheduled: true}, "timer", "message", "foreign", "missing")[:3] {
		want := fmt.Sprint("mode ", []driver.ScheduleMode{driver.ReviseOnly, driver.ReviseOnly, driver.AddOrReplace}[i])
		if string(got.Message.Key) != want || !got.DueAt.Equal(scheduledRow("", 1).DueAt) {
			s.Errorf("%s has the content of %s and is due at %v, want %s and its first time", got.Message.ID, got.Message.Key, got.DueAt, want)
		}
	}
}

// SettleOutbox renews the leases of the buckets in Keep, and releases the others. A bucket is a part of a destination
// that relays lease separately.
func keepLeases[Tx any](s *storeSuite[Tx]) {
	buckets := []driver.OutboxEntry{{ID: 1, Lane: 0}, {ID: 2, Lane: 1}, {ID: 3, Lane: driver.OutboxBuckets - 1}}
	first := driver.OutboxLease{Destination: "orders", Token: 1}
	_, err := s.Store.LeaseOutbox(s.ctx, first, buckets) // It expires at once.
	first.For = time.Hour
	err = errors.Join(err, s.Store.SettleOutbox(s.ctx, first, driver.OutboxResult{Keep: 1 | 1<<(driver.OutboxBuckets-1)}))
	second, secondErr := s.Store.LeaseOutbox(s.ctx, driver.OutboxLease{Destination: "orders", Token: 2, For: time.Hour}, buckets)
	if err = errors.Join(err, secondErr); err != nil || !slices.Equal(second.Buckets, []int{1}) {
		s.Errorf("another relay has got the buckets %v, %v", second.Buckets, err)
	}
}

// addJobs adds a job in each of the lanes, and returns their destination and their rows.
func (s *storeSuite[Tx]) addJobs(lanes ...int64) (string, []driver.OutboxEntry) {
	s.Helper()
	destination := driver.JobDestination("mail")
	var rows []driver.OutboxRecord
	for i, lane := range lanes {
		rows = append(rows, driver.OutboxRecord{Lane: lane, Destination: destination, Message: broker.Message{ID: fmt.Sprint(i)}})
	}
	s.own(func(tx Tx) error { return s.Store.AddOutbox(s.ctx, tx, rows) })
	entries, err := s.Store.ScanOutbox(s.ctx, destination, 100, nil)
	if err != nil || len(entries) != len(lanes) {
		s.Fatalf("scanned %v, %v", entries, err)
	}
	return destination, entries
}

// After its bucket is released, a running job is visible as such, and can still be settled with the token that has
// marked it.
func markRunning[Tx any](s *storeSuite[Tx]) {
	destination, rows := s.addJobs(1, 1+driver.OutboxBuckets, 1+2*driver.OutboxBuckets)
	first := driver.OutboxLease{Destination: destination, Token: 1, For: time.Hour}
	second := driver.OutboxLease{Destination: destination, Token: 2, For: time.Hour}
	_, err := s.Store.LeaseOutbox(s.ctx, first, rows)
	err = errors.Join(err, s.Store.SettleOutbox(s.ctx, first, driver.OutboxResult{Running: []int64{rows[0].ID, rows[1].ID}}))
	got, leaseErr := s.Store.LeaseOutbox(s.ctx, second, rows)
	if err = errors.Join(err, leaseErr); err != nil || len(got.Rows) != 3 || !got.Rows[0].Running || !got.Rows[1].Running || got.Rows[2].Running {
		s.Fatalf("another process has got %+v, %v", got, err)
	}
	backlog, err := s.Store.CountOutbox(s.ctx)
	if err != nil || len(backlog) != 1 || !backlog[0].Oldest.Equal(got.Rows[2].Message.Time) || !backlog[0].FirstAdded.Equal(got.Rows[0].Message.Time) {
		s.Errorf("the backlog is %+v, %v", backlog, err)
	}
	err = s.Store.SettleOutbox(s.ctx, first, driver.OutboxResult{Finished: []int64{rows[0].ID, rows[2].ID}, Returned: []int64{rows[1].ID}})
	left, scanErr := s.Store.ScanOutbox(s.ctx, destination, 100, nil)
	if err = errors.Join(err, scanErr); err != nil || !slices.Equal(left, rows[1:]) {
		s.Errorf("%v are left, %v; want %v", left, err, rows[1:])
	}
}

// SweepOutbox pages through the rows, and ScanJobLanes limits each lane separately.
func findLanes[Tx any](s *storeSuite[Tx]) {
	destination, rows := s.addJobs(1, 1, 1, 2, 3, 3)
	swept, err := s.Store.SweepOutbox(s.ctx, destination, rows[2].ID, 2)
	if want := []driver.OutboxEntry{{ID: rows[3].ID, Lane: 2}, {ID: rows[4].ID, Lane: 3}}; err != nil || !slices.Equal(swept, want) {
		s.Errorf("swept %v, %v; want %v", swept, err, want)
	}
	listed, err := s.Store.ScanJobLanes(s.ctx, destination, []int64{3, 1, 4}, 2)
	if want := slices.Concat(rows[:2], rows[4:]); err != nil || !slices.Equal(listed, want) {
		s.Errorf("listed %v, %v; want %v", listed, err, want)
	}
}

// Erase deletes the scheduled rows of a key or a tenant too.
func eraseScheduled[Tx any](s *storeSuite[Tx]) {
	caused := scheduledRow("caused", 1)
	stays := scheduledRow("stays", 1)
	caused.Key = driver.Key{Consumer: "billing", MessageKey: "K1"}
	stays.Tenant = "zeta"
	s.schedule(caused, stays, scheduledRow("a", 1), scheduledRow("b", 1), scheduledRow("c", 1), scheduledRow("moved", -1))
	s.wantMoved("moved")
	for r, want := range map[driver.EraseRequest]int{{MessageKey: "K1"}: 1, {Tenant: "acme", Limit: 2}: 4} {
		if done := s.erase(r); done != (driver.Erased{Outbox: want}) {
			s.Errorf("%+v: %+v, want %d outbox messages", r, done, want)
		}
	}
	s.wantOutbox(driver.OutboxFilter{Scheduled: true}, "stays")
}
