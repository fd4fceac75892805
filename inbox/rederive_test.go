package inbox_test

import (
	"bytes"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/keyfunc"
)

// registry fails while the dependency is down, and always for poison.
func (f *fleet) registry(m *broker.Message) error {
	if f.down.Load() || bytes.Contains(m.Body, []byte("poison")) {
		return inbox.Outage(errDependency)
	}
	return nil
}

func (f *fleet) registryFilter(m *broker.Message) (bool, error) {
	return !bytes.Contains(m.Body, []byte("unwanted")), f.registry(m)
}

type registryKey struct{ *fleet }

func (registryKey) Definition() string { return "registry" }

func (k registryKey) Key(m *broker.Message) (string, error) {
	if err := k.registry(m); err != nil {
		return "", err
	}
	return keyfunc.JSON("id").Key(m)
}

func TestMessagesWaitForTheirKeys(t *testing.T) {
	t.Parallel()
	for _, function := range []string{"key", "filter", "tenant", "postponed fingerprint"} {
		t.Run(function, func(t *testing.T) {
			t.Parallel()
			withAndWithoutBatches(t, func(t *testing.T, r *rig) {
				f := newFleet(r)
				key := keyfunc.JSON("id")
				cfg := &inbox.Config{}
				switch function {
				case "key":
					key = registryKey{f}
				case "filter":
					cfg.Filter = f.registryFilter
					f.publish("unwanted")
				case "tenant":
					cfg.WorkersPerTenant = 1
					cfg.Tenant = func(m *broker.Message) (string, error) { return "acme", f.registry(m) }
				default:
					cfg.Fingerprint = func(m *broker.Message) ([]byte, error) {
						return m.Body, inbox.Postpone(errors.Unwrap(f.registry(m)), 2*time.Second)
					}
				}
				f.down.Store(true)
				keys := f.backlog("order", 200, 7)
				f.startBulk(func(c *inbox.Config) (*inbox.Consumer[*fakeTx], error) {
					return inbox.New(f.store, "billing", key, write, c)
				}, cfg)
				defer func() { _ = f.end() }()
				<-time.After(time.Minute)
				if acked := f.queue.Stats().Acked; acked > 0 {
					t.Errorf("%d messages are acked", acked)
				}
				f.down.Store(false)
				f.timeUntil(len(keys), 15*time.Second)
				f.drain()
				f.wantEffects(keys...)
				f.wantOrder()
				if rows := f.store.all(); len(rows) > 0 {
					t.Errorf("parked: %+v", rows)
				}
			})
		})
	}
}

func TestOneKeyStaysUnavailable(t *testing.T) {
	t.Parallel()
	withAndWithoutBatches(t, func(t *testing.T, r *rig) {
		f := newFleet(r)
		f.publish("poison")
		keys := f.backlog("order", 200, 7)
		f.run(1, f.call, inbox.Config{Filter: f.registryFilter})
		f.timeUntil(len(keys), 2*time.Second)
		<-time.After(11 * time.Minute)
		if h := f.instances[0].Health(); h.InFlight != 1 || len(h.Warnings()) == 0 {
			t.Errorf("%d messages in flight, warnings %q", h.InFlight, h.Warnings())
		}
		f.publish("later")
		f.timeUntil(len(keys)+1, 30*time.Second)
	})
}

func TestProcessAndParkWithoutAKey(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		f := newFleet(newRig(t))
		c, err := inbox.New(f.store, "billing", registryKey{f}, write, nil)
		if err != nil {
			t.Fatal(err)
		}
		f.down.Store(true)
		_, processErr := c.Process(t.Context(), message("a", ""))
		_, parkErr := c.Park(t.Context(), message("a", ""), processErr)
		for _, err := range []error{processErr, parkErr} {
			_, delayed := inbox.RetryDelay(err)
			if !delayed || !errors.Is(err, errDependency) || inbox.IsPermanent(err) || errors.Is(err, keyfunc.ErrInvalid) {
				t.Errorf("the error does not ask for a retry: %v", err)
			}
		}
		if rows := f.store.all(); len(rows) > 0 {
			t.Errorf("parked: %+v", rows)
		}
	})
}
