package pipeline_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/broker/memory"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/driver"
	"github.com/ackafter/ackafter/internal/retry"
	"github.com/ackafter/ackafter/internal/testutil/testenv"
	"github.com/ackafter/ackafter/pipeline"
)

// Random checkouts run through a consumer that is stopped again and again. Afterwards an operator resolves the open calls
// truthfully, and retries the unfinished runs. Each charge in the gateways' books must then be booked once or refunded once.
func TestEveryChargeIsAccountedFor(t *testing.T) {
	t.Parallel()
	everywhere(t, everyChargeIsAccountedFor[*sql.Tx], everyChargeIsAccountedFor[pgx.Tx])
}

func everyChargeIsAccountedFor[Tx any](r *rig[Tx]) {
	l := &ledger[Tx]{rig: r, queue: memory.New("orders", nil), checkouts: map[string]*checkout{}}
	for seed := range uint64(testenv.Size(120, 1000)) {
		c := newCheckout(seed)
		l.checkouts[c.id] = c
		l.queue.Publish(&broker.Message{Body: fmt.Appendf(nil, `{"orderId":%q}`, c.id)})
	}
	const maxRounds = 60
	for round := 0; l.settle() > 0 && !r.Failed(); round++ {
		if round == maxRounds {
			r.Error("the operator is never done")
		}
	}
	for _, c := range l.checkouts {
		l.audit(c)
	}
}

type ledger[Tx any] struct {
	*rig[Tx]
	queue     *memory.Queue
	checkouts map[string]*checkout
}

// settle runs consumers until only dead letters are left, and then acts as the operator. It returns how many runs it has retried.
func (l *ledger[Tx]) settle() (retried int) {
	deadline := time.Now().Add(5 * time.Minute)
	for pending := true; pending; {
		if time.Now().After(deadline) {
			l.Fatal("the messages do not settle")
		}
		l.runBriefly()
		st := l.queue.Stats()
		pending = st.Acked < len(l.checkouts) || l.count("select count(*) from inbox_parked where state in ('retry', 'waiting')") > 0
	}
	admin, ok := l.store.(interface {
		driver.ParkedAdmin
		ListParked(ctx context.Context, f driver.ParkedFilter) ([]driver.ParkedRecord, error)
	})
	if !ok {
		l.Fatalf("%T has no dead letters", l.store)
	}
	dead, err := admin.ListParked(l.Context(), driver.ParkedFilter{State: driver.ParkedDead, Limit: len(l.checkouts)})
	if err != nil {
		l.Fatal(err)
	}
	for _, row := range dead {
		if l.resolve(row) {
			if _, err := admin.RetryParked(l.Context(), []int64{row.ID}); err != nil {
				l.Fatal(err)
			}
			retried++
		}
	}
	return retried
}

// runBriefly starts a consumer, and stops it among its runs.
func (l *ledger[Tx]) runBriefly() {
	cfg := quiet()
	cfg.Inbox.Parking.Poll = 10 * time.Millisecond
	cfg.Inbox.Retry.Classify = func(err error) error {
		if errors.Is(err, errBusy) && strings.Contains(err.Error(), "tip") {
			return inbox.Permanent(err)
		}
		return err
	}
	consumer := l.consumer(func(ctx context.Context, run *pipeline.Run[Tx], m *inbox.Message) error {
		return runCheckout(ctx, l.rig, run, l.checkouts[m.MessageKey])
	}, cfg)
	ctx, stop := context.WithCancel(l.Context())
	ended := make(chan error, 1)
	go func() { ended <- consumer.Run(ctx, l.queue.Source()) }()
	for consumer.Health().State != inbox.StateRunning && len(ended) == 0 {
		retry.Sleep(ctx, time.Millisecond)
	}
	retry.Sleep(ctx, 100*time.Millisecond)
	stop()
	if err := <-ended; err != nil {
		l.Fatal(err)
	}
}

// resolve records the outcomes of a dead letter's open calls. It reports whether the run should be retried, which it
// should unless it was undone completely.
func (l *ledger[Tx]) resolve(row driver.ParkedRecord) bool {
	c := l.checkouts[row.MessageKey]
	steps, err := l.store.Steps(l.Context(), row.Key)
	if err != nil {
		l.Fatal(err)
	}
	if slices.ContainsFunc(steps, func(x driver.Step) bool { return x.Kind == "undo" && x.Status == driver.StepDone }) {
		return false
	}
	for _, x := range steps {
		if !pipeline.IsOpen(&x) || strings.HasPrefix(x.Name, "refund") {
			continue
		}
		var outcome pipeline.Outcome
		if id := c.findLocked(x.CorrelationID, time.Now().Add(lateBy)); id != "" { // No consumer runs now.
			outcome = pipeline.Outcome{Happened: true, Result: json.RawMessage(`"` + id + `"`)}
		}
		c.history = append(c.history, fmt.Sprint("the operator resolves ", x.Name, ": ", outcome.Happened))
		if err := pipeline.Resolve(l.Context(), l.store, row.Key, x.Name, outcome); err != nil {
			l.Fatal(err)
		}
	}
	return true
}

// audit compares the gateways' books with the database.
func (l *ledger[Tx]) audit(c *checkout) {
	kept := map[string]int{}
	for _, charge := range c.charges {
		booked := l.count("select count(*) from effects where name = '" + charge.id + "'")
		if booked+len(charge.refunds) != 1 {
			l.Errorf("%s: the charge of %q is booked %d times and refunded %d times: %s", c.id, charge.step, booked, len(charge.refunds), strings.Join(c.history, "; "))
		}
		what, _, _ := strings.Cut(charge.step, " ")
		if kept[what]++; kept[what] > 1 {
			l.Errorf("%s: the %s is charged twice: %s", c.id, what, strings.Join(c.history, "; "))
		}
	}
}
