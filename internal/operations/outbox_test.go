package operations_test

import (
	"testing"
	"time"

	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/internal/operations"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
)

func testOutbox(t *testing.T, r rig) {
	messages := testenv.Size(100, 1201) // The latter takes several statements to record, and on MySQL to delete.
	const columns = "destination, lane, message_id, created_at"
	r.insert(t, "inbox_outbox", columns+", attempts, retry_at", "orders", 1, "refused", r.ago(time.Hour), 2, r.ago(-time.Hour))
	r.series(t, messages-1, `insert into @inbox_outbox (`+columns+`) select 'orders', 1, 'refused', `+r.timeSQL("-3600000000")+` from series`)

	stats, err := r.Stats(t.Context(), "")
	if b := stats.Outbox; err != nil || len(b) != 1 || b[0].Messages != int64(messages) || b[0].Refused != 1 || !b[0].Oldest.Equal(r.ago(time.Hour)) {
		t.Errorf("backlog %+v, %v", b, err)
	}
	if rows, err := r.ListOutbox(t.Context(), driver.OutboxFilter{}, 2); err != nil || len(rows) != 2 || rows[0].Attempts != 2 || !rows[1].Held {
		t.Errorf("list: %+v, %v", rows, err)
	}
	if n, err := r.DiscardOutbox(t.Context(), operations.OutboxRequest{Filter: driver.OutboxFilter{AfterID: 1}}); n != 0 || err == nil {
		t.Errorf("discard without a selection: %d, %v", n, err)
	}
	for _, dryRun := range []bool{true, false} {
		if n, err := r.RetryOutbox(t.Context(), operations.OutboxRequest{All: true, DryRun: dryRun}); n != 1 || err != nil {
			t.Errorf("retry, dry run %t: %d, %v", dryRun, n, err)
		}
	}
	for _, step := range []struct {
		limit  int
		dryRun bool
		want   int
	}{{0, true, messages}, {3, true, 3}, {3, false, 3}, {0, false, messages - 3}} {
		request := operations.OutboxRequest{Filter: driver.OutboxFilter{Destination: "orders"}, Limit: step.limit, DryRun: step.dryRun}
		if n, err := r.DiscardOutbox(t.Context(), request); n != step.want || err != nil {
			t.Errorf("discard %+v: %d, %v", step, n, err)
		}
	}
}
