package drivertest_test

import (
	"context"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
)

// copyMutant is what a mutantStore does wrongly with copies of dead letters.
type copyMutant struct {
	lease    func(ctx context.Context, c driver.Copier, r driver.CopyRequest) ([]driver.ParkedRecord, error)
	end      func(ctx context.Context, m *mutantStore, leases []driver.Lease) error
	postpone func(ctx context.Context, c driver.Copier, leases []driver.Lease, d time.Duration) error
}

func (m *mutantStore) LeaseCopies(ctx context.Context, r driver.CopyRequest) ([]driver.ParkedRecord, error) {
	if m.copy.lease == nil {
		return m.store.LeaseCopies(ctx, r)
	}
	return m.copy.lease(ctx, m.store, r)
}

func (m *mutantStore) EndCopies(ctx context.Context, leases []driver.Lease) error {
	if m.copy.end == nil {
		return m.store.EndCopies(ctx, leases)
	}
	return m.copy.end(ctx, m, leases)
}

func (m *mutantStore) PostponeCopies(ctx context.Context, leases []driver.Lease, d time.Duration) error {
	if m.copy.postpone == nil {
		return m.store.PostponeCopies(ctx, leases, d)
	}
	return m.copy.postpone(ctx, m.store, leases, d)
}

// copyMutants are stores that lose, double or invent copies.
func copyMutants() map[string]mutant {
	var givenBack sync.Map
	leases := func(do func(ctx context.Context, c driver.Copier, r driver.CopyRequest) ([]driver.ParkedRecord, error)) mutantStore {
		return mutantStore{copy: copyMutant{lease: do}}
	}
	asks := func(change func(r *driver.CopyRequest)) mutantStore {
		return leases(func(ctx context.Context, c driver.Copier, r driver.CopyRequest) ([]driver.ParkedRecord, error) {
			change(&r)
			return c.LeaseCopies(ctx, r)
		})
	}
	postpones := func(do func(ctx context.Context, c driver.Copier, leases []driver.Lease, d time.Duration) error) mutantStore {
		return mutantStore{copy: copyMutant{postpone: do}}
	}
	return map[string]mutant{
		"copies all that dies": {parks(func(p *driver.Parked) { p.Copy = true }), []string{"dead letter parked with Copy needs a copy", "copy of a message that died again"}},
		"copies nothing": {parks(func(p *driver.Parked) { p.Copy = false }), []string{
			"dead letter parked with Copy needs a copy", "each copy is leased to one caller", "copy of a message that died again", "copy of a row that is locked",
		}},
		"leases copies to everybody": {leases(func(ctx context.Context, c driver.Copier, r driver.CopyRequest) ([]driver.ParkedRecord, error) {
			rows, err := c.LeaseCopies(ctx, r)
			for _, row := range rows {
				if _, again := givenBack.LoadOrStore(row.ID, true); !again { // Only once, so that the callers come to an end.
					err = errors.Join(err, c.PostponeCopies(ctx, []driver.Lease{row.Lease}, 0))
				}
			}
			return rows, err
		}), []string{"each copy is leased to one caller", "copy lease runs out", "copies in order and within limits"}},
		"leases copies for ever":   {asks(func(r *driver.CopyRequest) { r.For = time.Hour }), []string{"copy lease runs out"}},
		"leases copies for anyone": {asks(func(r *driver.CopyRequest) { r.Consumer = "shipping" }), []string{"copies in order and within limits"}},
		"leases copies unbounded":  {asks(func(r *driver.CopyRequest) { r.Limit = 1000 }), []string{"copies in order and within limits"}},
		"leases copies without bodies": {leases(func(ctx context.Context, c driver.Copier, r driver.CopyRequest) ([]driver.ParkedRecord, error) {
			rows, err := c.LeaseCopies(ctx, r)
			for i := range rows {
				rows[i].Message.Body = nil
			}
			return rows, err
		}), []string{"dead letter parked with Copy needs a copy"}},
		"leases copies backwards": {leases(func(ctx context.Context, c driver.Copier, r driver.CopyRequest) ([]driver.ParkedRecord, error) {
			rows, err := c.LeaseCopies(ctx, r)
			slices.Reverse(rows)
			return rows, err
		}), []string{"copies ended and postponed"}},
		"ends no copy": {mutantStore{copy: copyMutant{end: func(context.Context, *mutantStore, []driver.Lease) error { return nil }}},
			[]string{"copies ended and postponed", "copy lease runs out", "no copy after a retry, discard or purge"}},
		"ends any lease of a copy": {mutantStore{copy: copyMutant{end: func(ctx context.Context, m *mutantStore, leases []driver.Lease) error {
			for _, l := range leases {
				if r, err := m.GetParked(ctx, l.ID); err == nil && !r.CopyAt.IsZero() {
					l.Token = r.CopyAt.UnixMicro()
				}
				if err := m.store.EndCopies(ctx, []driver.Lease{l}); err != nil {
					return err
				}
			}
			return nil
		}}}, []string{"copy lease runs out", "copy of a message that died again"}},
		"postpones nothing": {postpones(func(context.Context, driver.Copier, []driver.Lease, time.Duration) error { return nil }),
			[]string{"copies ended and postponed", "copies in order and within limits"}},
		"postpones for ever": {postpones(func(ctx context.Context, c driver.Copier, leases []driver.Lease, _ time.Duration) error {
			return c.PostponeCopies(ctx, leases, time.Hour)
		}), []string{"copies ended and postponed"}},
		"retries keep their wish": {mutantStore{parking: parkingMutant{retry: func(ctx context.Context, u driver.ParkedAdmin, ids []int64) (int, error) {
			return len(ids), nil // Still dead: it would be copied.
		}}}, []string{"no copy after a retry, discard or purge"}},
	}
}
