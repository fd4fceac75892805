package broker_test

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ackafter/ackafter/broker"
)

var (
	quietFeed      = &broker.FeedConfig{Logger: slog.New(slog.DiscardHandler)}
	errUnreachable = errors.New("unreachable")
	errWaits       = errors.New("the call still waits")
)

// feedRig lets a test be both the client and the consumer of a source, inside a synctest bubble.
type feedRig struct {
	t      *testing.T
	source *broker.FedSource
	feeds  chan *broker.Feed // one for each start of the receive function
	feed   *broker.Feed      // the first
	end    chan error        // makes the receive function return
}

func withFeed(t *testing.T, test func(*testing.T, *feedRig)) {
	synctest.Test(t, func(t *testing.T) {
		r := &feedRig{t: t, feeds: make(chan *broker.Feed, 10), end: make(chan error)}
		r.source = broker.NewFedSource(func(ctx context.Context, feed *broker.Feed) error {
			r.feeds <- feed
			select {
			case err := <-r.end:
				return err
			case <-ctx.Done():
				return ctx.Err()
			}
		}, quietFeed)
		r.receive()
		r.feed = <-r.feeds
		test(t, r)
		r.is(r.source.Close(t.Context()), nil)
	})
}

// deliver starts a call of Deliver. The first letter of id is the lane.
func (r *feedRig) deliver(ctx context.Context, id string) (result func() error) {
	done := make(chan error, 1)
	go func() { done <- r.feed.Deliver(ctx, &broker.Message{ID: id}, id[:1]) }()
	synctest.Wait()
	return func() error {
		synctest.Wait()
		if len(done) == 0 {
			return errWaits
		}
		return <-done
	}
}

// receive asks for a second, and requires exactly these messages.
func (r *feedRig) receive(want ...string) []*broker.Delivery {
	r.t.Helper()
	ctx, cancel := context.WithTimeout(r.t.Context(), time.Second)
	defer cancel()
	deliveries, err := r.source.Receive(ctx, 10)
	var got []string
	for _, d := range deliveries {
		got = append(got, d.Message.ID)
	}
	if !slices.Equal(got, want) {
		r.t.Fatalf("received %v, %v; want %v", got, err, want)
	}
	return deliveries
}

func (r *feedRig) is(got, want error) {
	r.t.Helper()
	if !errors.Is(got, want) {
		r.t.Errorf("got %v, want %v", got, want)
	}
}

func TestFeedLane(t *testing.T) {
	t.Parallel()
	withFeed(t, func(t *testing.T, r *feedRig) {
		ctx := t.Context()
		a1 := r.deliver(ctx, "a1")
		a2 := r.deliver(ctx, "a2")
		a3 := r.deliver(ctx, "a3")
		b1 := r.deliver(ctx, "b1")
		got := r.receive("a1", "b1")
		r.is(a1(), errWaits)
		r.is(got[0].Ack(ctx), nil)
		r.is(a1(), nil)

		r.is(r.receive("a2")[0].Nack(ctx, 0), nil)
		r.is(a2(), broker.ErrReturned)
		r.is(a3(), broker.ErrReturned)
		r.is(b1(), errWaits)
		r.deliver(ctx, "a2")
		r.receive("a2")
	})
}

func TestFeedCallerLeavesWhileQueued(t *testing.T) {
	t.Parallel()
	withFeed(t, func(t *testing.T, r *feedRig) {
		ctx, cancel := context.WithCancel(t.Context())
		before := r.deliver(t.Context(), "a1")
		returned := []func() error{r.deliver(ctx, "a2"), r.deliver(t.Context(), "a3"), r.deliver(ctx, "b1")}
		cancel()
		for _, result := range append(returned, r.deliver(ctx, "c1")) {
			r.is(result(), broker.ErrReturned)
		}
		r.is(r.receive("a1")[0].Ack(t.Context()), nil)
		r.is(before(), nil)
		r.receive()
	})
}

func TestFeedCallerLeavesWhileRunning(t *testing.T) {
	t.Parallel()
	withFeed(t, func(t *testing.T, r *feedRig) {
		ctx, cancel := context.WithCancel(t.Context())
		running := r.deliver(ctx, "a1")
		r.deliver(t.Context(), "b1")
		got := r.receive("a1", "b1")
		cancel()
		r.is(running(), errWaits)
		if !got[0].Recalled() || got[1].Recalled() {
			t.Error("want only the first delivery recalled")
		}
		r.is(got[0].Ack(t.Context()), nil)
		r.is(running(), nil)
		r.deliver(t.Context(), "a2")
		if r.receive("a2")[0].Recalled() {
			t.Error("a new delivery is recalled")
		}
	})
}

// A receiver keeps a goroutine for each recall channel.
func TestFeedReusesRecallChannels(t *testing.T) {
	t.Parallel()
	withFeed(t, func(t *testing.T, r *feedRig) {
		channels := map[<-chan struct{}]bool{}
		for range 100 {
			r.deliver(t.Context(), "a")
			d := r.receive("a")[0]
			channels[d.Recall] = true
			r.is(d.Ack(t.Context()), nil)
		}
		if len(channels) != 1 {
			t.Errorf("%d channels for one caller", len(channels))
		}
	})
}

func TestFeedRestartsAfterItsLastMessage(t *testing.T) {
	t.Parallel()
	for _, result := range []error{nil, errUnreachable} {
		withFeed(t, func(t *testing.T, r *feedRig) {
			r.deliver(t.Context(), "a1")
			running := r.receive("a1")[0]
			r.end <- result
			r.receive()
			if len(r.feeds) > 0 || r.source.Health() == nil {
				t.Fatalf("%d restarts while a message runs, health %v", len(r.feeds), r.source.Health())
			}
			r.is(running.Ack(t.Context()), nil)
			<-time.After(time.Hour)
			if len(r.feeds) > 0 {
				t.Fatal("restarted although nobody asks for messages")
			}
			r.receive()
			r.is(r.deliver(t.Context(), "a2")(), broker.ErrReturned) // It is the old feed.
			r.feed = <-r.feeds
			r.deliver(t.Context(), "a2")
			r.receive("a2")
			r.is(r.source.Health(), nil)
		})
	}
}

func TestFeedHealth(t *testing.T) {
	t.Parallel()
	withFeed(t, func(_ *testing.T, r *feedRig) {
		r.feed.SetHealth(errUnreachable)
		<-time.After(time.Hour)
		r.is(r.source.Health(), errUnreachable)
		r.feed.SetHealth(nil)
		r.is(r.source.Health(), nil)

		r.end <- errUnreachable
		r.receive()
		r.feed.SetHealth(nil) // It is the old feed.
		r.is(r.source.Health(), errUnreachable)
		<-time.After(time.Minute)
		r.is(r.source.Health(), nil)
		r.source.SetFlow(broker.FlowPaused)
		r.is(r.source.Health(), nil)
	})
}

func TestFeedBacksOff(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		starts := 0
		r := feedRig{t: t, source: broker.NewFedSource(func(context.Context, *broker.Feed) error {
			starts++
			return errUnreachable
		}, quietFeed)}
		for range 60 {
			r.receive()
			r.is(r.source.Health(), errUnreachable)
		}
		r.is(r.source.Close(t.Context()), nil)
		if starts != 17 {
			t.Errorf("%d starts in a minute, want 17", starts)
		}
	})
}

func TestFeedMisuse(t *testing.T) {
	t.Parallel()
	for want, receive := range map[string]func(context.Context, *broker.Feed) error{
		"function must not be nil": nil,
		"panicked: boom":           func(context.Context, *broker.Feed) error { panic("boom") },
		"message must not be nil":  func(ctx context.Context, feed *broker.Feed) error { panic(feed.Deliver(ctx, nil, "")) },
	} {
		source := broker.NewFedSource(receive, quietFeed)
		_, err := source.Receive(t.Context(), 1)
		if err == nil || !strings.Contains(err.Error(), want) || source.Health() == nil {
			t.Errorf("error %v, health %v; want %q", err, source.Health(), want)
		}
		source.Close(t.Context())
	}
}

func TestFeedCloseReportsUnsentAcks(t *testing.T) {
	t.Parallel()
	for stopTime, want := range map[time.Duration]error{time.Second: errUnreachable, time.Minute: context.DeadlineExceeded} {
		synctest.Test(t, func(t *testing.T) {
			r := feedRig{t: t, source: broker.NewFedSource(func(ctx context.Context, _ *broker.Feed) error {
				<-ctx.Done()
				<-time.After(stopTime)
				return errUnreachable
			}, quietFeed)}
			r.receive()
			r.is(r.source.Close(t.Context()), want)
			<-time.After(stopTime)
		})
	}
}
