package brokertest

import (
	"bytes"
	"context"
	"errors"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/broker/memory"
)

// wrong is what a publisher does wrong. Its functions replace what the right one does.
type wrong struct {
	publish func(ctx context.Context, p *faultyPublisher, messages []*broker.Message) error
	change  func(m *broker.Message) // of what arrives
	close   func(ctx context.Context, p *faultyPublisher) error
}

// faultyPublisher is a right publisher where nothing is set in wrong.
type faultyPublisher struct {
	wrong
	queue *memory.Queue
	end   chan struct{} // closed when the rule is over

	mu     sync.Mutex
	closed chan struct{}
	down   chan struct{} // closed when the network is back; nil when it is there
	calls  int
	held   []*broker.Message // for a fault: published when a source is opened
}

func (w wrong) setup(t testing.TB) Outlet {
	p := &faultyPublisher{wrong: w, queue: memory.New("orders", nil), end: make(chan struct{}), closed: make(chan struct{})}
	t.Cleanup(func() { close(p.end) })
	return Outlet{
		Open: func(context.Context) (broker.Publisher, error) { return p, nil },
		Source: func(context.Context) (broker.Source, error) {
			p.mu.Lock()
			defer p.mu.Unlock()
			return p.queue.Source(), p.put(p.held)
		},
		Cut: func(context.Context) (func() error, error) {
			p.mu.Lock()
			defer p.mu.Unlock()
			down := make(chan struct{})
			p.down = down
			return func() error {
				p.mu.Lock()
				defer p.mu.Unlock()
				p.down = nil
				close(down)
				return nil
			}, nil
		},
	}
}

var errClosed = errors.New("publisher is closed")

// reach waits for the network.
func (p *faultyPublisher) reach(ctx context.Context) error {
	p.mu.Lock()
	down := p.down
	p.mu.Unlock()
	select {
	case <-p.closed:
		return errClosed
	default:
	}
	if err := ctx.Err(); err != nil || down == nil {
		return err
	}
	select {
	case <-down:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-p.closed:
		return errClosed
	}
}

func (p *faultyPublisher) Publish(ctx context.Context, messages ...*broker.Message) error {
	if p.publish != nil {
		return p.publish(ctx, p, messages)
	}
	return p.right(ctx, messages)
}

func (p *faultyPublisher) right(ctx context.Context, messages []*broker.Message) error {
	if len(messages) == 0 {
		return nil
	}
	if slices.Contains(messages, nil) {
		return errors.New("a message is nil")
	}
	if err := p.reach(ctx); err != nil {
		return err
	}
	return p.put(messages)
}

func (p *faultyPublisher) put(messages []*broker.Message) error {
	for _, m := range messages {
		if m == nil {
			continue
		}
		c := broker.Message{ID: m.ID, Key: m.Key, Headers: m.Headers, Body: m.Body, Time: m.Time}
		if p.change != nil {
			c.Source, c.Position = m.Source, m.Position
			p.change(&c)
		}
		p.queue.Publish(&c)
	}
	return nil
}

func (p *faultyPublisher) Close(ctx context.Context) error {
	if p.close != nil {
		return p.close(ctx, p)
	}
	p.shut()
	return nil
}

// shut closes once and tells whether it was open.
func (p *faultyPublisher) shut() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	select {
	case <-p.closed:
		return false
	default:
		close(p.closed)
		return true
	}
}

func checkPublisher(t *testing.T, h PublisherHarness, r publisherRule) (result *recorder) {
	t.Helper()
	h, err := h.complete()
	if err != nil {
		t.Fatal(err)
	}
	synctest.Test(t, func(t *testing.T) {
		result = record(t, func(t testing.TB) { h.run(t, r) })
	})
	return result
}

func TestRightPublisherPasses(t *testing.T) {
	t.Parallel()
	for _, r := range publisherRules {
		if result := checkPublisher(t, PublisherHarness{Setup: wrong{}.setup}, r); result.Failed() || result.skipped != "" {
			t.Errorf("rule %s: failures %q, skipped %q; want a pass", r.name, result.failures, result.skipped)
		}
	}
}

// publishes makes a publisher wrong by its Publish.
func publishes(f func(ctx context.Context, p *faultyPublisher, messages []*broker.Message) error) wrong {
	return wrong{publish: f}
}

// failsWith makes a publisher return err in place of its own errors.
func failsWith(err error) wrong {
	return publishes(func(ctx context.Context, p *faultyPublisher, ms []*broker.Message) error {
		if p.right(ctx, ms) != nil {
			return err
		}
		return nil
	})
}

type firstFailedError struct{ error }

func (firstFailedError) Unconfirmed() []int { return []int{0} }

var publisherSabotages = []struct {
	name    string
	catches []string
	says    string
	wrong   wrong
}{
	{"drops the last one", []string{"01", "07"}, `got only`, publishes(func(ctx context.Context, p *faultyPublisher, ms []*broker.Message) error {
		return p.right(ctx, ms[:max(len(ms)-1, 0)])
	})},
	{"sends twice", []string{"01", "07"}, `want nothing|want exactly`, publishes(func(ctx context.Context, p *faultyPublisher, ms []*broker.Message) error {
		return errors.Join(p.right(ctx, ms), p.right(ctx, ms))
	})},
	{"turns the order", []string{"02"}, `received m19, want m0`, publishes(func(ctx context.Context, p *faultyPublisher, ms []*broker.Message) error {
		ms = slices.Clone(ms)
		slices.Reverse(ms)
		return p.right(ctx, ms)
	})},
	{"wants messages", []string{"03"}, `without messages returned`, publishes(func(ctx context.Context, p *faultyPublisher, ms []*broker.Message) error {
		if len(ms) == 0 {
			return errors.New("nothing to publish")
		}
		return p.right(ctx, ms)
	})},
	{"knows no ctx", []string{"04"}, `want the error of its ctx`, publishes(func(ctx context.Context, p *faultyPublisher, ms []*broker.Message) error {
		return p.right(context.WithoutCancel(ctx), ms)
	})},
	{"publishes after the end of ctx", []string{"04"}, `want exactly|want nothing`, publishes(func(ctx context.Context, p *faultyPublisher, ms []*broker.Message) error {
		return errors.Join(p.right(context.WithoutCancel(ctx), ms), ctx.Err())
	})},
	{"passes nil over", []string{"05"}, `nil message returned nil`, publishes(func(_ context.Context, p *faultyPublisher, ms []*broker.Message) error {
		return p.put(ms)
	})},
	{"notices nil late", []string{"05"}, `want exactly|want nothing`, publishes(func(ctx context.Context, p *faultyPublisher, ms []*broker.Message) error {
		if i := slices.Index(ms, nil); i >= 0 {
			return errors.Join(p.put(ms[:i]), errors.New("nil"))
		}
		return p.right(ctx, ms)
	})},
	{"sorts the caller's headers", []string{"06"}, `changed a message`, publishes(func(ctx context.Context, p *faultyPublisher, ms []*broker.Message) error {
		for _, m := range ms {
			if m != nil {
				slices.SortFunc(m.Headers, func(a, b broker.Header) int { return strings.Compare(a.Name, b.Name) })
			}
		}
		return p.right(ctx, ms)
	})},
	{"sends later what it still holds", []string{"06"}, `want exactly`, publishes(func(_ context.Context, p *faultyPublisher, ms []*broker.Message) error {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.held = append(p.held, ms...)
		return nil
	})},
	{"refuses a second caller", []string{"07"}, `busy`, publishes(func(ctx context.Context, p *faultyPublisher, ms []*broker.Message) error {
		p.mu.Lock()
		p.calls++
		busy := p.calls > 1
		p.mu.Unlock()
		defer func() {
			p.mu.Lock()
			defer p.mu.Unlock()
			p.calls--
		}()
		if busy {
			return errors.New("busy")
		}
		pause(ctx, time.Millisecond)
		return p.right(ctx, ms)
	})},
	{"takes the source along", []string{"08"}, `as it said`, wrong{change: func(*broker.Message) {}}},
	{"trims bodies", []string{"10"}, `other bytes`, wrong{change: func(m *broker.Message) { m.Body = bytes.Trim(m.Body, "\x00{") }}},
	{"knows no nil body", []string{"11"}, `want nil`, wrong{change: func(m *broker.Message) { m.Body = append([]byte{}, m.Body...) }}},
	{"has text keys", []string{"12"}, `came as`, wrong{change: func(m *broker.Message) { m.Key = bytes.ToValidUTF8(m.Key, nil) }}},
	{"knows no nil key", []string{"13"}, `want nil`, wrong{change: func(m *broker.Message) { m.Key = append([]byte{}, m.Key...) }}},
	{"drops headers", []string{"14", "15"}, `did not come through|repeated header`, wrong{change: func(m *broker.Message) { m.Headers = nil }}},
	{"sets the time", []string{"16"}, `the time`, wrong{change: func(m *broker.Message) { m.Time = time.Time{} }}},
	{"publishes after Close", []string{"20"}, `after Close returned nil`, wrong{close: func(context.Context, *faultyPublisher) error { return nil }}},
	{"complains of a second Close", []string{"20"}, `second Close`, wrong{close: func(_ context.Context, p *faultyPublisher) error {
		if !p.shut() {
			return errClosed
		}
		return nil
	}}},
	{"waits in Close", []string{"21"}, `Close, whose ctx has ended, has not returned`, wrong{close: func(_ context.Context, p *faultyPublisher) error {
		<-p.end
		return nil
	}}},
	{"does not end what runs", []string{"21"}, `whose publisher is closed, has not returned`, wrong{close: func(context.Context, *faultyPublisher) error { return nil }}},
	{"hangs", []string{"22"}, `Publish, whose ctx has ended, has not returned`, publishes(func(ctx context.Context, p *faultyPublisher, ms []*broker.Message) error {
		p.mu.Lock()
		down := p.down
		p.mu.Unlock()
		if down != nil {
			<-p.end
		}
		return p.right(ctx, ms)
	})},
	{"hides the error of ctx", []string{"22"}, `want the error of its ctx`, publishes(func(ctx context.Context, p *faultyPublisher, ms []*broker.Message) error {
		if err := p.right(ctx, ms); err != nil {
			return errBroken
		}
		return nil
	})},
	{"retries for the outbox", []string{"24"}, `want one attempt`, wrong{}},
	{"takes an outage for a rejection", []string{"24"}, `no rejection`, failsWith(broker.ErrRejected)},
	{"confirms in an outage", []string{"24"}, `want both`, failsWith(firstFailedError{errBroken})},
	{"gives up at once", []string{"23"}, `want it to wait`, publishes(func(ctx context.Context, p *faultyPublisher, ms []*broker.Message) error {
		p.mu.Lock()
		down := p.down
		p.mu.Unlock()
		if down != nil {
			return errBroken
		}
		return p.right(ctx, ms)
	})},
	{"does not come back", []string{"23"}, `though the broker came back`, publishes(func(ctx context.Context, p *faultyPublisher, ms []*broker.Message) error {
		p.mu.Lock()
		down := p.down
		p.mu.Unlock()
		if down != nil {
			select {
			case <-down:
			case <-p.end:
			}
			return errBroken
		}
		return p.right(ctx, ms)
	})},
}

// Every rule must be able to fail, and catches the publishers that it should.
func TestBrokenPublisherIsCaught(t *testing.T) {
	t.Parallel()
	uncaught := make(map[string]bool)
	for _, r := range publisherRules {
		uncaught[r.name] = true
	}
	for _, s := range publisherSabotages {
		for _, r := range publisherRules {
			result := checkPublisher(t, PublisherHarness{Setup: s.wrong.setup, OneAttempt: true, Timing: Timing{Wait: 5 * time.Second}}, r)
			number, _, _ := strings.Cut(r.name, "-")
			if !slices.Contains(s.catches, number) {
				continue
			}
			delete(uncaught, r.name)
			if all := strings.Join(result.failures, "\n"); !regexp.MustCompile(s.says).MatchString(all) {
				t.Errorf("a publisher that %s: rule %s says %q, want %q in it", s.name, r.name, all, s.says)
			}
		}
	}
	for name := range uncaught {
		t.Errorf("no broken publisher shows that rule %s can fail", name)
	}
}

func TestPublisherHarnessIsChecked(t *testing.T) {
	t.Parallel()
	right := PublisherHarness{Setup: wrong{}.setup}
	for want, h := range map[string]PublisherHarness{
		"PublisherHarness.Setup is nil": {},
		`Without has "wings"`:           {Setup: right.Setup, Without: []Feature{"wings"}},
		"Timing.Wait is -1ns":           {Setup: right.Setup, Timing: Timing{Wait: -1}},
	} {
		if _, err := h.complete(); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got the error %v, want %q in it", err, want)
		}
	}
	outlet := Outlet{
		Open:   func(context.Context) (broker.Publisher, error) { return nil, nil },
		Source: func(context.Context) (broker.Source, error) { return nil, nil },
	}
	for want, o := range map[string]Outlet{
		"Outlet.Open is nil":   {Source: outlet.Source},
		"Outlet.Source is nil": {Open: outlet.Open},
		"Outlet.Cut is nil":    outlet,
	} {
		if err := right.checkOutlet(o); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got the error %v, want %q in it", err, want)
		}
	}
	for want, open := range map[string]func(context.Context) (broker.Publisher, error){
		"Outlet.Open: connection refused": func(context.Context) (broker.Publisher, error) { return nil, errBroken },
		"returned nil and no error":       outlet.Open,
		"has no method Close": func(ctx context.Context) (broker.Publisher, error) {
			return memory.New("orders", nil).Publisher(), ctx.Err()
		},
	} {
		h := PublisherHarness{Setup: func(t testing.TB) Outlet {
			o := wrong{}.setup(t)
			o.Open = open
			return o
		}}
		if result := checkPublisher(t, h, publisherRules[0]); !strings.Contains(strings.Join(result.failures, "\n"), want) {
			t.Errorf("got the failures %q, want %q in them", result.failures, want)
		}
	}
}
