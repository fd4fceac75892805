package bench

import (
	"context"
	"hash/fnv"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ackafter/ackafter/integration_test/orders"
)

// sharedTables hold the rows that messages of different orders update.
const sharedTables = `
create table stock    (id int primary key, n bigint not null default 0) with (fillfactor = 70);
create table accounts (like stock including all) with (fillfactor = 70);
create table tellers  (like stock including all) with (fillfactor = 70);
create table branches (like stock including all) with (fillfactor = 70);
insert into stock    select generate_series(0, 999);
insert into accounts select generate_series(0, 99999);
insert into tellers  select generate_series(0, 99);
insert into branches select generate_series(0, 9)`

// update changes one shared row.
type update struct {
	table string
	id    uint32
}

func (u update) run(ctx context.Context, tx pgx.Tx) error {
	_, err := tx.Exec(ctx, "update "+u.table+" set n = n + 1 where id = $1", u.id)
	return err
}

// handler is the business work of one message: a call, updates of shared rows, and a
// booking. The zero value only books. None can deadlock in a transaction of its own.
type handler struct {
	name string
	call time.Duration
	// updates picks rows by two random numbers, in the order in which to lock them.
	updates func(a, b uint32) []update
	// fewer divides -events, so that slow handlers do not take longer.
	fewer int
}

// handlers are those that update shared rows.
func handlers() []handler {
	return []handler{
		{name: "stock", fewer: 2, updates: func(a, _ uint32) []update { return []update{{"stock", a % 1000}} }},
		{name: "transfer", fewer: 2, updates: func(a, b uint32) []update {
			a, b = a%10_000, b%10_000
			return []update{{"accounts", min(a, b)}, {"accounts", max(a, b)}}
		}},
		{name: "tpcb", fewer: 4, updates: func(a, b uint32) []update {
			return []update{{"accounts", a % 100_000}, {"tellers", b % 100}, {"branches", b / 100 % 10}}
		}},
		{name: "counter", fewer: 8, call: 10 * time.Millisecond, updates: func(_, _ uint32) []update { return []update{{"branches", 0}} }},
	}
}

// handle does the job's business work, the same for every contestant.
func (j *job) handle(ctx context.Context, tx pgx.Tx, e orders.Event) error {
	j.meter.runs.Add(1)
	if j.handler.call > 0 {
		<-time.After(j.handler.call)
	}
	if j.handler.updates != nil {
		hash := fnv.New64a()
		_, _ = hash.Write([]byte(e.EventType + e.OrderID))
		n := hash.Sum64()
		for _, u := range j.handler.updates(uint32(n), uint32(n>>32)) {
			if err := u.run(ctx, tx); err != nil {
				return err
			}
		}
	}
	_, err := tx.Exec(ctx, insertBooking, e.OrderID, e.EventType, e.Amount, e.Customer)
	return err
}
