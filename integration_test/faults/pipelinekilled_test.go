package faults_test

import (
	"encoding/json"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxpgx"
	"github.com/ackafter/ackafter/integration_test/kit"
	"github.com/ackafter/ackafter/integration_test/servers"
	"github.com/ackafter/ackafter/internal/driver"
	pipelines "github.com/ackafter/ackafter/pipeline"
)

// checkoutBoundaries are the points of a run of the checkout pipeline at which its process
// is killed, each before and after.
var checkoutBoundaries = []string{
	"the claim", "reserve done", "charge started", "charge called", "charge done", "book done",
	"mail started", "mail called", "mail done", "close done", "the end",
}

// Two instances compete for runs of five steps. Each run kills its process once, at a
// different step boundary. The test resolves unknown calls as an operator would. Each run must
// end with one reservation, one charge on every kind of gateway, and at most one mail.
func TestPipelineKilled(t *testing.T) {
	t.Parallel()
	runs := kit.Sized(2*len(checkoutBoundaries), 200)
	url := servers.Postgres(t)
	pool := kit.OpenPool(t, url)
	if _, err := pool.Exec(t.Context(), "create table effects (key text not null, step text not null)"); err != nil {
		t.Fatal(err)
	}
	bank := newBank(t)
	self, err := os.Executable()
	if err != nil {
		t.Fatal(err)
	}
	dir, ended := t.TempDir(), make(chan int)
	limit := time.Now().Add(time.Duration(kit.Sized(4, 40)) * time.Minute)
	members := make([]*kit.Process, 2)
	launch := func(i int) {
		p := members[i]
		p.Start()
		go func() {
			state := p.Wait(time.Until(limit))
			if state.Success() {
				i = -1
			} else if state.Sys().(syscall.WaitStatus).Signal() != syscall.SIGKILL {
				t.Errorf("a process ended with %v: %s", state, p.Tail())
				i = -1
			}
			ended <- i
		}()
	}
	for i := range members {
		members[i] = &kit.Process{T: t, Path: self, Log: filepath.Join(t.TempDir(), fmt.Sprintf("%d.log", i)), Env: []string{
			"ACKAFTER_CHILD=pipeline", "CHILD_URL=" + url, "CHILD_BANK=" + bank.url, "CHILD_DIR=" + dir, fmt.Sprintf("CHILD_RUNS=%d", runs),
		}}
		launch(i)
	}
	person := newPerson(t, pool, bank)
	for left := len(members); left > 0; {
		select {
		case i := <-ended:
			if i < 0 {
				left--
			} else {
				launch(i)
			}
		case <-time.After(100 * time.Millisecond):
			person.look()
		}
	}
	kills, err := os.ReadDir(dir)
	if err != nil || len(kills) != runs {
		t.Errorf("%d kills, %v, want %d", len(kills), err, runs)
	}
	for query, want := range map[string]int{
		"select count(*) from inbox where status = 'done'":           runs,
		"select count(*) from effects":                               3 * runs,
		"select count(*) from (select distinct * from effects) as x": 3 * runs,
		"select count(*) from inbox_parked":                          0,
	} {
		if n := kit.Count(t, pool, query); n != want {
			t.Errorf("%s = %d, want %d", query, n, want)
		}
	}
	bank.check(runs)
	t.Logf("%d runs, %d kills, %d resolved by a person", runs, len(kills), person.resolved)
}

// person sees to calls of which nobody knows whether they have happened.
type person struct {
	t        *testing.T
	pool     *pgxpool.Pool
	store    *inboxpgx.Store
	bank     *bank
	resolved int
}

func newPerson(t *testing.T, pool *pgxpool.Pool, b *bank) *person {
	t.Helper()
	store, err := inboxpgx.New(pool)
	if err != nil {
		t.Fatal(err)
	}
	return &person{t: t, pool: pool, store: store, bank: b}
}

// look resolves what there is, by what the bank's books say.
func (p *person) look() {
	ctx := p.t.Context()
	parked, err := p.store.ListParked(ctx, driver.ParkedFilter{State: driver.ParkedDead})
	if err != nil {
		p.t.Logf("list: %v", err)
		return
	}
	for i := range parked {
		r := &parked[i]
		if r.Reason != inbox.ReasonNeedsReconciliation {
			p.t.Errorf("a dead letter of key %s: %s: %s", r.MessageKey, r.Reason, r.Error)
			continue
		}
		steps, err := p.store.Steps(ctx, r.Key)
		if err != nil {
			p.t.Logf("steps: %v", err)
			return
		}
		for j := range steps {
			if !pipelines.IsOpen(&steps[j]) {
				continue
			}
			var o pipelines.Outcome
			if p.bank.charges(steps[j].CorrelationID) > 0 {
				o = pipelines.Outcome{Happened: true, Result: json.RawMessage(`{"id":"by hand"}`)}
			}
			if err := pipelines.Resolve(ctx, p.store, r.Key, steps[j].Name, o); err != nil {
				p.t.Logf("resolve %s: %v", r.MessageKey, err)
				return
			}
			p.resolved++
		}
		if _, err := p.store.RetryParked(ctx, []int64{r.ID}); err != nil {
			p.t.Logf("retry %s: %v", r.MessageKey, err)
		}
	}
}
