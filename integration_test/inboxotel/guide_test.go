package inboxotel_test

import (
	"context"
	"database/sql"
	"net/http"
	"os"
	"os/exec"
	"slices"
	"testing"

	"go.opentelemetry.io/otel"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"
	"go.opentelemetry.io/otel/trace"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/apptest"
	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/outbox"
)

// With the setup of docs/service.md, a handler and its outbox message continue the trace of the incoming message.
//
//nolint:usetesting // The guide's code has no test context.
func TestGuideTracing(t *testing.T) {
	t.Parallel()
	// A global provider cannot be unset, so the test runs in a process of its own.
	const child = "ACKAFTER_TEST_GUIDE_TRACING"
	if os.Getenv(child) == "" {
		command := exec.CommandContext(t.Context(), os.Args[0], "-test.run=^"+t.Name()+"$")
		command.Env = append(os.Environ(), child+"=1")
		if output, err := command.CombinedOutput(); err != nil {
			t.Fatalf("%v\n%s", err, output)
		}
		return
	}
	exporter := tracetest.NewInMemoryExporter()

	provider := sdktrace.NewTracerProvider(sdktrace.WithBatcher(exporter))
	defer func() { _ = provider.Shutdown(context.Background()) }() // sends the last spans
	otel.SetTracerProvider(provider)

	_, store := apptest.SQLite(t)
	h := apptest.New(t, store, func(app *ackafter.App[*sql.Tx], _ *http.ServeMux) error {
		receipts := app.Destination("receipts", func(context.Context) (broker.Publisher, error) { panic("an opener was called") })
		book := func(ctx context.Context, tx *sql.Tx, m *inbox.Message) error {
			return receipts.Add(ctx, tx, outbox.Message{Body: m.Body})
		}
		app.Consume("ledger", func(context.Context) (broker.Source, error) { panic("an opener was called") }, keyfunc.JSON("id"), book, nil)
		return nil
	})
	const traceID = "4bf92f3577b34da6a3ce929d0e0e4736"
	h.Deliver("ledger", broker.Message{
		Body:    []byte(`{"id":"A1"}`),
		Headers: broker.Headers{{Name: "traceparent", Value: []byte("00-" + traceID + "-00f067aa0ba902b7-01")}},
	})

	if err := provider.ForceFlush(t.Context()); err != nil {
		t.Fatal(err)
	}
	for _, kind := range []trace.SpanKind{trace.SpanKindConsumer, trace.SpanKindProducer} {
		if !slices.ContainsFunc(exporter.GetSpans(), func(s tracetest.SpanStub) bool {
			return s.SpanKind == kind && s.SpanContext.TraceID().String() == traceID
		}) {
			t.Errorf("the message's trace has no %v span", kind)
		}
	}
}
