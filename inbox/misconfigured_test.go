package inbox_test

import (
	"crypto/x509"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"
)

type rejection string

func (r rejection) Error() string    { return "SQLSTATE " + string(r) }
func (r rejection) SQLState() string { return string(r) }

func TestRunEndsWhenItIsRejectedFromTheStart(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		step         string
		err          error
		worked, ends bool
	}{
		"wrong password":                {step: "check", err: rejection("28P01"), ends: true},
		"no database":                   {step: "check", err: rejection("3D000"), ends: true},
		"unsupported SQL":               {step: "begin", err: rejection("0A000"), ends: true},
		"server is starting":            {step: "check", err: rejection("57P03")},
		"unsupported SQL later":         {step: "begin", err: rejection("0A000"), worked: true},
		"unknown certificate":           {step: "check", err: fmt.Errorf("tls: %w", x509.UnknownAuthorityError{}), ends: true},
		"TLS required":                  {step: "check", err: errors.New("tls error: server refused TLS connection"), ends: true},
		"TLS preferred, then an outage": {step: "check", err: errors.New("tls error: server refused TLS connection\nunexpected EOF")},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			withAndWithoutBatches(t, func(t *testing.T, r *rig) {
				var rejecting atomic.Bool
				rejecting.Store(!c.worked)
				r.store.fault = func(step string, _ []string) error {
					if step == c.step && rejecting.Load() {
						return c.err
					}
					return nil
				}
				r.publish("a-1")
				r.start(write, nil)
				synctest.Wait()
				rejecting.Store(true)
				r.publish("a-2")
				<-time.After(30 * time.Second)
				if err := r.end(); errors.Is(err, c.err) != c.ends || len(r.store.all()) > 0 {
					t.Errorf("Run: %v, with %d parked messages", err, len(r.store.all()))
				}
			})
		})
	}
}
