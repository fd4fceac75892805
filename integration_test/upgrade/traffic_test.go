package upgrade_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ackafter/ackafter/integration_test/kit"
)

// instance is a consumer and a relay of one release, which get traffic until stop is called.
type instance struct {
	rounds atomic.Int64
	stop   func()
}

// serve starts an instance, and waits until it works.
func (u *upgrade) serve(r release) *instance {
	u.Helper()
	consumer, box := u.start("consume", []release{r})[0], u.start("outbox", []release{r})[0]
	u.tell("start", box)
	in := &instance{}
	ctx, cancel := context.WithCancel(u.Context())
	var traffic sync.WaitGroup
	u.Cleanup(traffic.Wait)
	traffic.Go(func() {
		// The pace leaves SQLite's write lock free at times.
		for pace := time.Tick(20 * time.Millisecond); ctx.Err() == nil; <-pace {
			if err := errors.Join(u.sendOne(consumer), u.addOne(box)); err != nil {
				u.Error(err)
				return
			}
			in.rounds.Add(1)
		}
	})
	in.stop = func() {
		u.Helper()
		cancel()
		traffic.Wait()
		consumer.stop()
		// A relay that stops in the middle of a publication may rightly repeat it.
		u.adding.Lock()
		defer u.adding.Unlock()
		u.awaitEmptyOutbox()
		u.tell("stop", box)
		box.stop()
	}
	u.awaitWork(in)
	return in
}

// sendOne delivers the last message again, which another instance may be handling, and then a new one.
func (u *upgrade) sendOne(consumer upgradeProcess) error {
	u.sending.Lock()
	id := u.sent
	u.sent++
	u.sending.Unlock()
	return errors.Join(consumer.tell(fmt.Sprintf(message, max(id-1, 0))), consumer.tell(fmt.Sprintf(message, id)))
}

// addOne adds the next message to each lane of the outbox.
func (u *upgrade) addOne(box upgradeProcess) error {
	u.adding.Lock()
	defer u.adding.Unlock()
	for _, lane := range upgradeLanes {
		if err := box.tell(fmt.Sprint("add ", lane, " ", u.added)); err != nil {
			return err
		}
	}
	u.added++
	return nil
}

// awaitWork waits until each instance has handled some further traffic.
func (u *upgrade) awaitWork(instances ...*instance) {
	u.Helper()
	for _, in := range instances {
		enough := in.rounds.Load() + 5
		kit.Eventually(u.T, 2*time.Minute, "work by each instance", func() bool { return u.Failed() || in.rounds.Load() >= enough })
	}
	if u.Failed() {
		u.FailNow()
	}
}
