package idempotency_test

import (
	"fmt"
	"log/slog"
	"net/http"
	"strings"
	"testing"

	"github.com/ackafter/ackafter/idempotency"
)

// budgetRig is a default Transport in front of hosts that fail as often as they are told to.
type budgetRig struct {
	t        *testing.T
	client   *http.Client
	log      logged
	failures int // of the current call
}

func newBudgetRig(t *testing.T) *budgetRig {
	t.Helper()
	b := &budgetRig{t: t}
	b.client = &http.Client{Transport: &idempotency.Transport{
		Backoff: -1, Logger: slog.New(slog.NewTextHandler(&b.log, &slog.HandlerOptions{Level: slog.LevelWarn})),
		Base: trip(func(*http.Request) (*http.Response, error) {
			if b.failures--; b.failures >= 0 {
				return answer(http.StatusBadGateway), nil
			}
			return answer(http.StatusCreated), nil
		}),
	}}
	return b
}

// succeeded makes calls that each need some retries, and returns how many succeeded.
func (b *budgetRig) succeeded(host string, calls, retries int) (n int) {
	for range calls {
		b.failures = retries
		if code, _ := post(b.t, b.client, "http://"+host, nil); code == http.StatusCreated {
			n++
		}
	}
	return n
}

func TestGoodCallsEarnRetries(t *testing.T) {
	t.Parallel()
	// The failing calls earn a fifth of a retry too.
	for _, row := range []struct{ good, failing, want int }{{0, 20, 14}, {300, 20, 20}, {300, 100, 90}, {20_000, 2000, 1399}} {
		b := newBudgetRig(t)
		b.succeeded("shop.example", row.good, 0)
		if got := b.succeeded("shop.example", row.failing, 1); got != row.want {
			t.Errorf("after %d good calls, %d of %d calls were retried, want %d", row.good, got, row.failing, row.want)
		}
		if got := strings.Count(b.log.String(), "retry budget is used up"); got != row.failing-row.want {
			t.Errorf("%d warnings for %d stopped retries", got, row.failing-row.want)
		}
	}
}

func TestEachHostHasItsBudget(t *testing.T) {
	t.Parallel()
	b := newBudgetRig(t)
	b.succeeded("down.example", 100, 6)
	if got := b.succeeded("up.example", 10, 1); got != 10 {
		t.Errorf("%d of 10 calls to another host were retried", got)
	}
	for i := range 3000 { // More hosts than the budget keeps.
		b.succeeded(fmt.Sprintf("host%d.example", i), 1, 0)
		if i%100 == 0 && b.succeeded("DOWN.example", 1, 2) != 0 {
			t.Fatalf("the failing host got new credit after %d other hosts", i)
		}
		b.succeeded("down.example", 1, 6)
	}
}
