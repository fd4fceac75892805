package sqlstore

import (
	"context"
	"time"

	"github.com/ackafter/ackafter/internal/retry"
)

// transactionTrips is the most round trips that a transaction needs besides its statements.
const transactionTrips = 3

// measuredSearch runs the statements with which a poll looks for work, and measures them for retry.Poll.
type measuredSearch struct {
	store *Store
	poll  retry.Poll
	pacer *retry.PollPacer // may be nil
}

func (s *Store) newSearch(pacer *retry.PollPacer) *measuredSearch {
	return &measuredSearch{store: s, pacer: pacer}
}

// read is DB.Read.
func (m *measuredSearch) read(ctx context.Context, queries ...Statement) error {
	if len(queries) > 0 && queries[0].Name == SetPlanner {
		m.poll.RoundTrips += transactionTrips
	}
	return m.run(ctx, m.store.db.Read, queries)
}

// write is Store.write.
func (m *measuredSearch) write(ctx context.Context, statements ...Statement) error {
	m.poll.RoundTrips += transactionTrips
	return m.run(ctx, m.store.write, statements)
}

func (m *measuredSearch) run(ctx context.Context, run Runner, statements []Statement) error {
	started := time.Now()
	err := run(ctx, statements...)
	m.poll.Took += time.Since(started)
	m.poll.RoundTrips += len(statements)
	return err
}

// record reports a search that has succeeded with a number of rows. SQLite keeps no dead rows, and has no server to spare.
func (m *measuredSearch) record(rows int, err error) {
	if err != nil || m.store.db.Dialect().Embedded {
		return
	}
	m.poll.Rows = rows
	m.poll.Ping = m.store.ping
	m.pacer.Record(m.poll)
}

// ping has an argument, because some drivers then need another round trip, as they do for a search.
func (s *Store) ping(ctx context.Context) error {
	return s.db.Call(ctx, "ping", func(ctx context.Context) error {
		return s.db.Read(ctx, statement(`select 1 where cast($1 as bigint) = 0`, 0).Scan(new(int)))
	})
}
