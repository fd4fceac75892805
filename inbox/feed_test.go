package inbox_test

import (
	"context"
	"fmt"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/keyfunc"
)

// A broker with ack deadlines can redeliver a message at any place. One crash still does not mark its whole backlog.
func TestSuspectsWithoutPositions(t *testing.T) { //nolint:paralleltest // See TestPoisonKillsProcess.
	const messages = 100
	for name, c := range map[string]struct { //nolint:paralleltest // See above.
		created func() time.Time
		marks   int
	}{
		"no time":          {func() time.Time { return time.Time{} }, 8},
		"before the crash": {func() time.Time { return time.Now().Add(-time.Hour) }, 8},
		"in the future":    {func() time.Time { return time.Now().Add(time.Hour) }, 8},
		"after the crash":  {func() time.Time { <-time.After(time.Second); return time.Now() }, 0},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				d := newDying(t)
				d.handler = func(ctx context.Context, p *marked, _ *fakeTx, _ *inbox.Message) error { return p.die(ctx) }
				d.publish(1)
				<-d.start().done
				store := &marked{fakeStore: d.store, markTables: d.tables}
				consumer, err := inbox.New(store, d.name, keyfunc.JSON("id"), write, &inbox.Config{Workers: 4, Logger: slog.New(slog.DiscardHandler)})
				if err != nil {
					t.Fatal(err)
				}
				feedSerially(t, consumer, messages, c.created)
				if _, marks, _ := d.tables.left(); marks != c.marks {
					t.Errorf("%d messages were marked, want %d", marks, c.marks)
				}
			})
		})
	}
}

func TestShortHoldKeepsASerialFeedMoving(t *testing.T) {
	t.Parallel()
	for hold, quick := range map[time.Duration]bool{0: false, time.Millisecond: true} {
		synctest.Test(t, func(t *testing.T) {
			fail := func(context.Context, *fakeTx, *inbox.Message) error { return errDependency }
			consumer, err := inbox.New(newFakeStore(), "billing", keyfunc.JSON("id"), fail, &inbox.Config{
				Parking: inbox.Parking{Hold: hold}, Logger: slog.New(slog.DiscardHandler),
			})
			if err != nil {
				t.Fatal(err)
			}
			began := time.Now()
			feedSerially(t, consumer, 60, time.Now)
			if took := time.Since(began); (took < 10*time.Second) != quick {
				t.Errorf("with a Hold of %v, 60 failing messages took %v of simulated time", hold, took)
			}
		})
	}
}

func feedSerially(t *testing.T, consumer *inbox.Consumer[*fakeTx], messages int, created func() time.Time) {
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	err := consumer.Run(ctx, broker.NewFedSource(func(ctx context.Context, feed *broker.Feed) error {
		for i := range messages {
			<-time.After(time.Millisecond)
			if err := feed.Deliver(ctx, &broker.Message{Body: fmt.Appendf(nil, `{"id":%d}`, i), Time: created()}, ""); err != nil {
				return err
			}
		}
		stop()
		<-ctx.Done()
		return nil
	}, nil))
	if err != nil {
		t.Fatal(err)
	}
}
