package inboxsql

import (
	"context"
	"slices"
	"time"

	"github.com/ackafter/ackafter/internal/sqlstore/dialect"
)

// maxPreviewAge is the age up to which a transaction's snapshot may serve as the next message's preview. With a slower
// handler, the round trips of a fresh preview do not matter.
const maxPreviewAge = 50 * time.Millisecond

// recheck confirms that the messages which were handled since its last call may commit, see dialect.PreviewTx. It has
// to precede Park, because it would mistake the new parked row for that of another transaction.
func (b *batch) recheck(ctx context.Context) error {
	if b.session.preview == nil || len(b.unchecked) == 0 {
		return nil
	}
	slices.Sort(b.unchecked)
	var handled []dialect.Claim
	for _, c := range b.claims {
		if _, unchecked := slices.BinarySearch(b.unchecked, c.Entry); unchecked {
			handled = append(handled, c)
		}
	}
	b.unchecked = b.unchecked[:0]
	return b.session.preview.Recheck(ctx, handled, b.nextToPreview())
}

// needsRecheck notes an entry whose work is kept.
func (b *batch) needsRecheck(i int) {
	if b.session.preview != nil {
		b.unchecked = append(b.unchecked, i)
	}
}

// nextToPreview returns the claim of the chained transaction, unless this one's snapshot is likely to miss a parked row.
// A miss costs only a run of the handler that is rolled back.
func (b *batch) nextToPreview() *dialect.Claim {
	parkedMeanwhile := b.store.parks.Load() != b.parksAtStart
	if parkedMeanwhile || b.hasParked || time.Since(b.opened) > maxPreviewAge {
		return nil
	}
	return b.next
}
