package apptest

import (
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/ackafter/ackafter/inbox"
)

// This file checks deduplication: it repeats each delivery whose key was stored, and fails the test unless the App
// recognizes the duplicate. The repetition happens before simulated time passes, so the key has not expired.
// The type link is declared in link.go, and Harness in harness.go.

// delivery is the outcome of a message, an event, a request or a job.
type delivery = inbox.OutcomeEvent

// trip collects the outcomes of one request or of one repetition. It is a value of that call's context, where OnOutcome
// finds it.
type trip struct {
	sign    bool // the request has yet to be signed
	signErr error

	mu       sync.Mutex
	outcomes []delivery
}

type tripKey struct{}

func newTrip(ctx context.Context) (context.Context, *trip) {
	t := &trip{}
	return context.WithValue(ctx, tripKey{}, t), t
}

func tripOf(ctx context.Context) *trip {
	t, _ := ctx.Value(tripKey{}).(*trip)
	return t
}

// except returns the collected deliveries whose outcome is not among the given ones.
func (t *trip) except(outcomes ...inbox.Outcome) []delivery {
	t.mu.Lock()
	defer t.mu.Unlock()
	return slices.DeleteFunc(slices.Clone(t.outcomes), func(d delivery) bool { return slices.Contains(outcomes, d.Outcome) })
}

func (l *link) OnOutcome(ctx context.Context, e inbox.OutcomeEvent) {
	l.notePanic(messageKey{e.Consumer, e.Tenant, e.MessageKey}, e.Err)
	l.remember(e)
	if t := tripOf(ctx); t != nil {
		t.mu.Lock()
		defer t.mu.Unlock()
		t.outcomes = append(t.outcomes, e)
		return
	}
	l.noteHandled(e)
}

func (l *link) noteHandled(d delivery) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if _, isRequest := l.parts.keyHeaders[d.Consumer]; d.Outcome == inbox.FirstAttempt && !isRequest {
		l.handled = append(l.handled, d)
	}
}

func (l *link) takeHandled() []delivery {
	l.mu.Lock()
	defer l.mu.Unlock()
	handled := l.handled
	l.handled = nil
	return handled
}

const stableKeys = "the key, the tenant and the fingerprint must depend only on what is delivered"

// repeatMessage passes a handled message to its consumer again. The repetition has a timeout of its own, because it is
// the Harness's work and not the App's.
func (h *Harness) repeatMessage(first delivery) error {
	if h.isPaused(first.Consumer) {
		return nil
	}
	ctx, cancel := h.limited()
	defer cancel()
	ctx, second := newTrip(ctx)
	err := h.link.parts.loops[first.Consumer][0].Repeat(ctx, first.Message)
	if err != nil && ctx.Err() != nil {
		return stillBusy([]string{fmt.Sprintf("%q has not finished the repetition of %s", first.Consumer, keyText(first.Tenant, first.MessageKey))})
	}
	if wrong := second.except(inbox.Replay); len(wrong) > 0 {
		return notRecognized(first, wrong[0])
	}
	if err != nil {
		return fmt.Errorf("%q has not recognized the repetition of the key %q: %w; %s", first.Consumer, first.MessageKey, err, stableKeys)
	}
	return nil
}

// repeatRequest sends a request again if its handler has run and all its keys are stored. If one of its events is
// stored for a retry, resending the request would run that event early. In that case only the handled events are
// repeated, as messages.
func (h *Harness) repeatRequest(r *request, first *trip) error {
	news := first.except(inbox.Replay, inbox.Filtered)
	if len(news) == 0 {
		return nil
	}
	if slices.ContainsFunc(news, func(d delivery) bool { return d.Outcome != inbox.FirstAttempt }) {
		for _, d := range news {
			h.link.noteHandled(d)
		}
		return nil
	}
	if header, isKeyed := h.link.parts.keyHeaders[news[0].Consumer]; isKeyed && r.original.Header.Get(header) == "" {
		return nil // Its key is optional.
	}
	response, second, err := h.send(r)
	if err != nil {
		return err
	}
	switch wrong := second.except(inbox.Replay, inbox.Filtered); {
	case len(wrong) > 0:
		return fmt.Errorf("%s: %w", r, notRecognized(news[0], wrong[0]))
	case len(second.except()) == 0:
		return fmt.Errorf("%s: %q has not recognized the repetition of the key %q: the response is %d %q; %s",
			r, news[0].Consumer, news[0].MessageKey, response.Code, response.Body, stableKeys)
	}
	return nil
}

func notRecognized(first, second delivery) error {
	what := fmt.Sprintf("a repeated delivery to %q has the outcome %s", first.Consumer, second.Outcome)
	if second.Outcome == inbox.FirstAttempt {
		what = fmt.Sprintf("the handler of %q has run again for a repeated delivery", first.Consumer)
	}
	return fmt.Errorf("%s: it had %s, and then %s; %s", what, keyText(first.Tenant, first.MessageKey), keyText(second.Tenant, second.MessageKey), stableKeys)
}

func keyText(tenant, key string) string {
	if tenant == "" {
		return fmt.Sprintf("the key %q", key)
	}
	return fmt.Sprintf("the key %q of tenant %q", key, tenant)
}
