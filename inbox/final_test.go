package inbox_test

import (
	"context"
	"errors"
	"testing"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/keyfunc"
)

func TestErrorsThatNeverHealArePermanent(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.store.behind = map[string]*inbox.Horizon{"old": {}}
	c := r.forProcess("billing", write)
	if _, err := c.Process(t.Context(), message("a", "")); err != nil {
		t.Fatal(err)
	}
	conflict := message("a", `,"n":2`)
	for want, m := range map[error]*broker.Message{
		inbox.ErrConflict: conflict, inbox.ErrOutsideWindow: message("old", ""), keyfunc.ErrInvalid: {Body: []byte("{")},
	} {
		_, err := c.Process(t.Context(), m)
		if !errors.Is(err, want) || !inbox.IsPermanent(err) {
			t.Errorf("Process = %v, want %q and permanent", err, want)
		}
		if _, err := c.Park(t.Context(), m, err); err != nil {
			t.Error(err)
		}
	}
	if _, _, parked := r.store.state(); parked != 3 {
		t.Errorf("Park has kept %d messages, want 3", parked)
	}
	if _, err := c.Process(t.Context(), nil); !inbox.IsPermanent(err) {
		t.Errorf("Process(nil) = %v, want a permanent error", err)
	}
	strict, err := inbox.New(r.store, "billing", keyfunc.JSON("id"), write, &inbox.Config{OnConflict: inbox.ConflictFail, Logger: quiet.Logger})
	if err != nil {
		t.Fatal(err)
	}
	if _, err := strict.Park(t.Context(), conflict, nil); !inbox.IsPermanent(err) {
		t.Errorf("Park under ConflictFail = %v, want a permanent error", err)
	}
}

func TestHandlersConflictIsNotPermanent(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	inner := r.forProcess("inner", write)
	if _, err := inner.Process(t.Context(), message("a", "")); err != nil {
		t.Fatal(err)
	}
	for name, h := range map[string]handler{
		"own": func(context.Context, *fakeTx, *inbox.Message) error { return inbox.ErrConflict },
		"passed-on": func(ctx context.Context, _ *fakeTx, m *inbox.Message) error {
			_, err := inner.Process(ctx, &m.Message)
			return err
		},
	} {
		_, err := r.forProcess(name, h).Process(t.Context(), message("a", `,"n":2`))
		if !errors.Is(err, inbox.ErrConflict) || inbox.IsPermanent(err) {
			t.Errorf("%s: Process = %v, want a conflict that is not permanent", name, err)
		}
	}
}
