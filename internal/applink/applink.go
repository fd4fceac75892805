// Package applink lets package apptest run an App without its brokers. apptest puts a Harness into the store that it
// gives to the App, and the App finds it there with [Of]. Outside of tests, a store has no Harness.
package applink

import (
	"context"
	"net/http"
	"time"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/idempotency"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/webhook"
)

// Harness holds the hooks through which a test replaces the brokers and adjusts the settings of an App. The App calls
// it while its parts (consumers, webhooks, middleware) are added, and when it starts. Its methods may be called
// concurrently, and must not call the App.
type Harness interface {
	// These three change the App's copy of a part's Config.
	ConfigureConsumer(cfg *inbox.Config)
	ConfigureWebhook(cfg *webhook.Config)
	ConfigureMiddleware(name string, cfg *idempotency.Config)

	// Signing wraps the endpoint of a webhook.
	Signing(verifier webhook.Verifier, endpoint http.Handler) http.Handler
	// Source returns the replacement of one source of a consumer.
	Source(consumer string) broker.Source
	// Publisher returns the replacement of a destination's publisher.
	Publisher(destination string) broker.Publisher

	// Now returns the test's clock.
	Now() time.Time

	// Starting is called once, after App.Run has validated the App and before any part runs.
	Starting(app App)
}

// App describes an App that starts.
type App struct {
	// Runs is the number of calls of inbox.Consumer.Run that will follow.
	Runs int
	// Jobs has the name of each job under the name of its destination in the outbox.
	Jobs map[string]string
	// WakeOutbox makes the readers of the outbox look for due rows now. It does not block, and is nil without an outbox.
	WakeOutbox func()
	// MakeSlots adds the jobs of the slots that are due by the test's clock, and returns the time until the next slot. It is
	// nil without schedules.
	MakeSlots func(ctx context.Context) (untilNext time.Duration, err error)
}

// Handle is embedded in the store of an App under test.
type Handle struct{ harness Harness }

// NewHandle returns the Handle of a harness.
func NewHandle(h Harness) Handle { return Handle{h} }

func (h Handle) linkedHarness() Harness { return h.harness }

// Of returns the Harness of a store, or nil.
func Of(store any) Harness {
	if holder, ok := store.(interface{ linkedHarness() Harness }); ok {
		return holder.linkedHarness()
	}
	return nil
}
