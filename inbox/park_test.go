package inbox_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/internal/driver"
)

// Who has got an error from Process can keep the message, as Run would have.
func TestParkAfterProcess(t *testing.T) {
	t.Parallel()
	own := errors.New("no such customer")
	failing := func(err error) handler {
		return func(context.Context, *fakeTx, *inbox.Message) error { return err }
	}
	for _, c := range []struct {
		name    string
		handler handler
		cfg     inbox.Config
		body    string
		outcome inbox.Outcome
		want    driver.Parked // State, Reason, Attempts, Error
		after   time.Duration
	}{
		{
			name: "permanent", handler: failing(inbox.Permanent(own)), outcome: inbox.Dead,
			want: driver.Parked{State: driver.ParkedDead, Reason: inbox.ReasonPermanent, Attempts: 1, Error: "no such customer"},
		},
		{
			name: "later", handler: failing(inbox.RetryAfter(own, time.Hour)), outcome: inbox.WasParked, after: time.Hour,
			want: driver.Parked{State: driver.ParkedRetry, Reason: inbox.ReasonFailed, Attempts: 1, Error: "no such customer (retry after 1h0m0s)"},
		},
		{
			name: "soon", handler: failing(own), outcome: inbox.WasParked, after: 200 * time.Millisecond,
			want: driver.Parked{State: driver.ParkedRetry, Reason: inbox.ReasonFailed, Attempts: 1, Error: "no such customer"},
		},
		{
			name: "last attempt", handler: failing(own), cfg: inbox.Config{Retry: inbox.Retry{MaxAttempts: 1}}, outcome: inbox.Dead,
			want: driver.Parked{State: driver.ParkedDead, Reason: inbox.ReasonAttempts, Attempts: 1, Error: "no such customer"},
		},
		{
			name: "effects unknown", handler: func(_ context.Context, tx *fakeTx, _ *inbox.Message) error { tx.End(); return nil }, outcome: inbox.Dead,
			want: driver.Parked{State: driver.ParkedDead, Reason: inbox.ReasonEffectsUnknown, Attempts: 1, Error: "fake: " + inbox.ErrTxEnded.Error()},
		},
		{
			name: "no key", handler: write, body: `{"id":null}`, outcome: inbox.Dead,
			want: driver.Parked{State: driver.ParkedDead, Reason: inbox.ReasonInvalidKey, Error: `inbox: derive key: keyfunc: json "id": is null, must be a string, a number or a boolean`},
		},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				s, seen := newFakeStore(), &recorder{}
				c.cfg.Hooks = []inbox.Hook{seen}
				consumer := newConsumer(t, s, c.handler, &c.cfg)
				m := message("a-1", "")
				if c.body != "" {
					m.Body = []byte(c.body)
				}
				_, failed := consumer.Process(t.Context(), m)
				if failed == nil {
					t.Fatal("Process returned no error")
				}
				for range 2 { // The second one is attached to the first.
					r, err := consumer.Park(t.Context(), m, failed)
					if err != nil || r.Outcome != c.outcome {
						t.Fatalf("%+v, %v; want %q", r, err, c.outcome)
					}
				}
				if len(s.parked) != 1 {
					t.Fatalf("%d parked, want 1", len(s.parked))
				}
				row := s.parked[0]
				got := driver.Parked{State: row.State, Reason: row.Reason, Attempts: row.Attempts, Error: row.Error}
				if fmt.Sprint(got) != fmt.Sprint(c.want) {
					t.Errorf("parked: %+v\nwant    %+v", got, c.want)
				}
				if wait := time.Until(row.NextAttempt); row.State == driver.ParkedRetry && (wait < 0 || wait > c.after || c.after == time.Hour && wait != c.after) {
					t.Errorf("due in %v, want up to %v", wait, c.after)
				}
				if n := seen.count(c.outcome); n != 2 {
					t.Errorf("%d outcomes %q told, want 2", n, c.outcome)
				}
			})
		})
	}
}

// What is stored first is run at once where a Run is, and counts its attempts from 1.
func TestParkedFirst(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newFakeStore()
		attempts := make(chan int, 10)
		consumer := newConsumer(t, s, func(_ context.Context, tx *fakeTx, m *inbox.Message) error {
			attempts <- m.Attempt
			if m.Attempt == 1 {
				return inbox.RetryAfter(errors.New("not yet"), time.Minute)
			}
			return tx.Write(m.MessageKey)
		}, &inbox.Config{Parking: inbox.Parking{Poll: time.Hour}})
		ctx, stop := context.WithCancel(t.Context())
		done := make(chan error, 1)
		go func() { done <- consumer.RunParked(ctx) }()
		synctest.Wait()
		<-time.After(time.Second) // The feeder's first question is over.

		m := message("a-1", "")
		if r, err := consumer.Park(ctx, m, nil); err != nil || r.Outcome != inbox.WasParked {
			t.Fatalf("%+v, %v", r, err)
		}
		for i, within := range []time.Duration{time.Second, time.Minute + time.Second} {
			select {
			case n := <-attempts:
				if n != i+1 {
					t.Errorf("attempt %d, want %d", n, i+1)
				}
			case <-time.After(within):
				t.Fatalf("no attempt %d within %v", i+1, within)
			}
		}
		synctest.Wait()
		if r, err := consumer.Park(ctx, m, nil); err != nil || r.Outcome != inbox.Replay {
			t.Errorf("once more: %+v, %v", r, err)
		}
		stop()
		if err := <-done; err != nil {
			t.Error(err)
		}
		if effects, rows, parked := s.state(); len(effects) != 1 || rows != 1 || parked != 0 {
			t.Errorf("%v, %d rows, %d parked", effects, rows, parked)
		}
	})
}

// What must not run is not stored to be run: the policies of Run decide.
func TestParkDecidesAsRun(t *testing.T) {
	t.Parallel()
	conflict, failed := message("a-1", `,"amount":2`), fmt.Errorf("mine: %w", inbox.ErrConflict)
	behind := message("old", "")
	for _, c := range []struct {
		name    string
		cfg     inbox.Config
		m       *broker.Message
		failed  error
		outcome inbox.Outcome
		err     error
		reason  inbox.Reason // of the parked row; empty: none
	}{
		{name: "conflict", m: conflict, outcome: inbox.Conflict, reason: inbox.ReasonConflict},
		{name: "known conflict", m: conflict, failed: failed, outcome: inbox.Conflict, reason: inbox.ReasonConflict},
		{name: "conflict, skip", m: conflict, cfg: inbox.Config{OnConflict: inbox.ConflictSkip}, outcome: inbox.Conflict},
		{name: "conflict, fail", m: conflict, cfg: inbox.Config{OnConflict: inbox.ConflictFail}, outcome: inbox.Conflict, err: inbox.ErrConflict},
		{name: "behind", m: behind, outcome: inbox.OutsideWindow, reason: inbox.ReasonOutsideWindow},
		{name: "known behind", m: behind, failed: inbox.ErrOutsideWindow, outcome: inbox.Dead, reason: inbox.ReasonOutsideWindow},
		{name: "behind, skip", m: behind, cfg: inbox.Config{OnOutsideWindow: inbox.OutsideWindowSkip}, outcome: inbox.OutsideWindow},
		{name: "behind, process", m: behind, cfg: inbox.Config{OnOutsideWindow: inbox.OutsideWindowProcess}, outcome: inbox.WasParked, reason: inbox.ReasonStored},
	} {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			s := newFakeStore()
			s.behind = map[string]*inbox.Horizon{"old": {Consumer: "billing"}}
			consumer := newConsumer(t, s, write, &c.cfg)
			if _, err := consumer.Process(t.Context(), message("a-1", "")); err != nil {
				t.Fatal(err)
			}
			r, err := consumer.Park(t.Context(), c.m, c.failed)
			if r.Outcome != c.outcome || !errors.Is(err, c.err) || (err != nil) != (c.err != nil) {
				t.Errorf("%+v, %v; want %q and %v", r, err, c.outcome, c.err)
			}
			switch {
			case c.reason == "" && len(s.parked) > 0, c.reason != "" && len(s.parked) != 1:
				t.Errorf("%d parked", len(s.parked))
			case c.reason != "" && s.parked[0].Reason != c.reason:
				t.Errorf("parked: %q, want %q", s.parked[0].Reason, c.reason)
			case c.reason == inbox.ReasonStored && (s.parked[0].Failure != "" || s.parked[0].Error != ""):
				t.Errorf("it says that it has failed: %+v", s.parked[0])
			}
		})
	}
}

func TestParkErrors(t *testing.T) {
	t.Parallel()
	if _, err := newConsumer(t, newFakeStore(), write, nil).Park(t.Context(), nil, nil); err == nil {
		t.Error("a nil message is no error")
	}
	for _, c := range []struct {
		op   string
		err  error
		want error
	}{
		{"check", inbox.ErrNoSchema, inbox.ErrNoSchema},
		{"begin", inbox.ErrInFlight, inbox.ErrInFlight},
		{"begin", errDown, errDown},
		{"commit", fmt.Errorf("%w: %w", inbox.ErrNotCommitted, errDeadlock), errDeadlock},
	} {
		s := newFakeStore()
		s.fault = always(c.op, c.err)
		_, err := newConsumer(t, s, write, nil).Park(t.Context(), message("a-1", ""), nil)
		if !errors.Is(err, c.want) || !strings.HasPrefix(err.Error(), `inbox: consumer "billing": `) || len(s.parked) > 0 {
			t.Errorf("%s fails: %v, %d parked", c.op, err, len(s.parked))
		}
	}
}
