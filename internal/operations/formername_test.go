package operations_test

import (
	"bytes"
	"context"
	"database/sql"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"testing"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/idempotency"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxsql"
	"github.com/ackafter/ackafter/keyfunc"
)

const renameWarning = `level=WARN msg="inbox: check" consumer=%s code=renamed`

// storeOf returns a store on the rig's tables.
func storeOf(t *testing.T, r rig) *inboxsql.Store {
	t.Helper()
	store, err := inboxsql.NewWithConfig(r.db, &inboxsql.Config{Schema: strings.Trim(r.prefix, `".`)})
	noError(t, err)
	return store
}

func TestRenamedConsumerWarnsBeforeItsFirstMessage(t *testing.T) {
	t.Parallel()
	onEachStore(t, func(t *testing.T, r rig) {
		store := storeOf(t, r)
		// want handles one message under a name. It checks the log at the time of the handler, and then Health.
		want := func(name, source string, cfg inbox.Config, older ...string) {
			t.Helper()
			var log bytes.Buffer
			cfg.Logger = slog.New(slog.NewTextHandler(&log, nil))
			cfg.Tenant = func(*broker.Message) (string, error) { return "acme", nil }
			warnings := -1
			c, err := inbox.New(store, name, keyfunc.JSON("id"), func(context.Context, *sql.Tx, *inbox.Message) error {
				warnings = strings.Count(log.String(), fmt.Sprintf(renameWarning, name))
				return nil
			}, &cfg)
			noError(t, err)
			_, err = c.Process(t.Context(), &broker.Message{Source: source, Body: fmt.Appendf(nil, `{"id":%q}`, source)})
			noError(t, err)
			h := c.Health()
			if warnings != len(older) || !slices.Equal(h.FormerNames, older) || len(h.Warnings()) != len(older) {
				t.Fatalf("%s: %d warnings before the handler and %q in Health, want %q:\n%s", name, warnings, h.Warnings(), older, &log)
			}
			if len(older) > 0 && !strings.Contains(h.Warnings()[0], fmt.Sprintf("Keep the name %q", older[0])) {
				t.Errorf("%s: %q", name, h.Warnings())
			}
		}
		want("billing", "kafka:orders/0", inbox.Config{})
		want("stripe", "webhook:/stripe", inbox.Config{})
		want("payments", "webhook:/stripe", inbox.Config{}, "stripe")
		want("charges", "kafka:orders/1", inbox.Config{}, "billing")
		want("charges", "kafka:orders/2", inbox.Config{}, "billing") // after a restart
		want("billing", "kafka:orders/3", inbox.Config{})
		want("mail", "kafka:orders/0", inbox.Config{AcceptFindings: []string{"renamed"}})
		_, err := r.RetireConsumer(t.Context(), "billing")
		noError(t, err)
		want("charges", "kafka:orders/4", inbox.Config{})
	})
}

func TestRenamedMiddlewareWarnsBeforeItsFirstRequest(t *testing.T) {
	t.Parallel()
	onEachStore(t, func(t *testing.T, r rig) {
		store := storeOf(t, r)
		want := func(name, path string, accept []string, older ...string) {
			t.Helper()
			var log bytes.Buffer
			keys, err := idempotency.New(store, name, &idempotency.Config{Logger: slog.New(slog.NewTextHandler(&log, nil)), AcceptFindings: accept})
			noError(t, err)
			warnings := -1
			request := httptest.NewRequestWithContext(t.Context(), http.MethodPost, path, nil)
			request.Header.Set(idempotency.HeaderKey, "a|"+name)
			keys.Handler(http.HandlerFunc(func(http.ResponseWriter, *http.Request) {
				warnings = strings.Count(log.String(), `level=WARN msg="idempotency: check" consumer=`+name+" code=renamed")
			})).ServeHTTP(httptest.NewRecorder(), request)
			if h := keys.Health(); warnings != len(older) || !slices.Equal(h.FormerNames, older) {
				t.Fatalf("%s: %d warnings before the handler and %q in Health, want %q:\n%s", name, warnings, h.FormerNames, older, &log)
			}
		}
		want("api", "/v1/orders/17/pay", nil)
		want("second", "/v2/orders/17/pay", nil)
		want("shop", "/v1/orders/18/pay", nil, "api")
		want("audit", "/v1/orders/18/pay", []string{"renamed"})
	})
}
