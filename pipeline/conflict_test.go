package pipeline_test

import (
	"context"
	"database/sql"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/broker/memory"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
	"github.com/ackafter/ackafter/pipeline"
)

// The first message is a dead letter, so its run may never finish. Another body must not wait for that.
func TestConflictWithUnfinishedRun(t *testing.T) {
	t.Parallel()
	everywhere(t, conflictWithUnfinishedRun[*sql.Tx], conflictWithUnfinishedRun[pgx.Tx])
}

// conflicts signals each conflict.
type conflicts chan struct{}

func (c conflicts) OnOutcome(_ context.Context, e inbox.OutcomeEvent) {
	if e.Outcome == inbox.Conflict {
		c <- struct{}{}
	}
}

func conflictWithUnfinishedRun[Tx any](r *rig[Tx]) {
	handler := func(ctx context.Context, run *pipeline.Run[Tx], _ *inbox.Message) error {
		return errors.Join(r.effect(ctx, run, "reserve"), inbox.Permanent(errors.New("declined")))
	}
	queue := memory.New("orders", &memory.Config{Lane: memory.OneLane})
	runUntilConflict := func(policy inbox.ConflictPolicy, wantState string) {
		seen := make(conflicts, 10)
		cfg := quiet()
		cfg.Inbox.OnConflict = policy
		cfg.Inbox.Hooks = []inbox.Hook{seen}
		consumer := r.consumer(handler, cfg)
		ctx, stop := context.WithTimeout(r.Context(), time.Minute)
		var running sync.WaitGroup
		defer running.Wait()
		defer stop()
		running.Go(func() {
			if err := consumer.Run(ctx, queue.Source()); err != nil {
				r.Error(err)
			}
		})
		select {
		case <-seen:
		case <-ctx.Done():
		}
		if n := r.count("select count(*) from inbox_parked where reason = 'conflict' and state = '" + wantState + "'"); n != 1 {
			r.Fatalf("%d conflicts are %s, want 1", n, wantState)
		}
	}
	retry := func() {
		id := r.count("select id from inbox_parked where reason = 'conflict'")
		if _, err := r.store.(driver.ParkedAdmin).RetryParked(r.Context(), []int64{int64(id)}); err != nil {
			r.Fatal(err)
		}
	}
	queue.Publish(order(), &broker.Message{Body: []byte(`{"orderId":"A1","cents":1}`)})
	runUntilConflict(inbox.ConflictDeadLetter, "dead")
	retry()
	runUntilConflict(inbox.ConflictDeadLetter, "dead")
	retry()
	runUntilConflict(inbox.ConflictSkip, "discarded")
	r.wantEffects("reserve", 1)
}
