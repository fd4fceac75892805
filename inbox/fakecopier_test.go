package inbox_test

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/internal/driver"
)

func (s *fakeStore) LeaseCopies(_ context.Context, q driver.CopyRequest) ([]driver.ParkedRecord, error) {
	if err := s.try("lease copies"); err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	s.copyLeases++
	var due []*driver.ParkedRecord
	for _, r := range s.parked {
		if r.Consumer == q.Consumer && r.State == driver.ParkedDead && !r.CopyAt.IsZero() && !r.CopyAt.After(time.Now()) {
			due = append(due, r)
		}
	}
	slices.SortStableFunc(due, func(a, b *driver.ParkedRecord) int { return cmp.Or(a.CopyAt.Compare(b.CopyAt), int(a.ID-b.ID)) })
	var rows []driver.ParkedRecord
	for _, r := range due[:min(len(due), q.Limit)] {
		r.CopyAt = time.Now().Add(q.For)
		row := *r
		row.Lease = driver.Lease{ID: r.ID, Token: r.CopyAt.UnixNano()}
		rows = append(rows, row)
	}
	slices.SortFunc(rows, func(a, b driver.ParkedRecord) int { return int(a.ID - b.ID) })
	return rows, nil
}

func (s *fakeStore) EndCopies(_ context.Context, leases []driver.Lease) error {
	return s.copies("end copies", leases, func(r *driver.ParkedRecord, held bool) {
		r.CopiedAt = time.Now()
		if held {
			r.CopyAt = time.Time{}
		}
	})
}

func (s *fakeStore) PostponeCopies(_ context.Context, leases []driver.Lease, d time.Duration) error {
	return s.copies("postpone copies", leases, func(r *driver.ParkedRecord, held bool) {
		if held {
			r.CopyAt = time.Now().Add(d + s.copyLate)
		}
	})
}

func (s *fakeStore) copies(op string, leases []driver.Lease, do func(r *driver.ParkedRecord, held bool)) error {
	if err := s.try(op); err != nil {
		return err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	for _, l := range leases {
		for _, r := range s.parked {
			if r.ID == l.ID {
				do(r, !r.CopyAt.IsZero() && r.CopyAt.UnixNano() == l.Token)
			}
		}
	}
	return nil
}

// wanted returns how many copies are wanted, and how many rows were copied.
func (s *fakeStore) wanted() (wanted, copied int) {
	for _, r := range s.all() {
		if !r.CopyAt.IsZero() {
			wanted++
		}
		if !r.CopiedAt.IsZero() {
			copied++
		}
	}
	return wanted, copied
}

// outlet is a publisher that keeps everything, or what refuse lets through.
type outlet struct {
	// refuse is asked about each message; an error is that of the whole call, of
	// which the messages before are there.
	refuse func(ctx context.Context, m *broker.Message) error

	mu    sync.Mutex
	calls []int // sizes
	got   []*broker.Message
}

func (o *outlet) Publish(ctx context.Context, ms ...*broker.Message) error {
	o.mu.Lock()
	o.calls = append(o.calls, len(ms))
	o.mu.Unlock()
	for _, m := range ms {
		if o.refuse != nil {
			if err := o.refuse(ctx, m); err != nil {
				return err
			}
		}
		if err := ctx.Err(); err != nil {
			return err
		}
		o.mu.Lock()
		o.got = append(o.got, m)
		o.mu.Unlock()
	}
	return nil
}

// bodies returns how often each body was published.
func (o *outlet) bodies() map[string]int {
	o.mu.Lock()
	defer o.mu.Unlock()
	n := map[string]int{}
	for _, m := range o.got {
		n[string(m.Body)]++
	}
	return n
}

func (o *outlet) sizes() []int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return slices.Clone(o.calls)
}

var errBroker = errors.New("broker away")
