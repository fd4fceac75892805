package main

import (
	"context"
	"net/http"

	"github.com/prometheus/client_golang/prometheus/promhttp"
	"go.opentelemetry.io/otel/exporters/prometheus"
	"go.opentelemetry.io/otel/sdk/metric"
	"golang.org/x/sync/errgroup"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/idempotency"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/inbox/inboxadmin"
	"github.com/ackafter/ackafter/inbox/inboxotel"
	"github.com/ackafter/ackafter/inbox/inboxui"
	"github.com/ackafter/ackafter/outbox"
	"github.com/ackafter/ackafter/webhook"
)

// run connects the parts, which share one pool, and runs them until ctx ends or one of them fails.
func run(ctx context.Context, cfg config) error {
	db, store, err := openDatabase(ctx, cfg)
	if err != nil {
		return err
	}
	defer func() { _ = db.Close() }()
	verifier, err := webhook.StandardWebhooks(cfg.secret)
	if err != nil {
		return err
	}

	meters := metric.NewMeterProvider(metric.WithReader(must(prometheus.New())))
	telemetry := must(inboxotel.New(&inboxotel.Config{MeterProvider: meters}))
	hooks := []inbox.Hook{telemetry}
	box := must(outbox.New(store, nil))
	keys := must(idempotency.New(store, "api", nil))
	d := dialectOf(cfg.database)
	routes := d.routes()
	payments := must(inbox.New(store, "payments", webhook.Key(), d.takePayment(box), &inbox.Config{Hooks: hooks, CircuitBreaker: true}))
	ledger := must(inbox.New(store, "ledger", eventKey, inbox.Router(eventType, routes), &inbox.Config{
		Hooks: hooks, CircuitBreaker: true, Filter: routes.Filter(eventType),
	}))
	events := newTopic(cfg)
	must(telemetry.Watch(ledger, payments, box, keys))
	must(telemetry.WatchParked("ledger", inboxotel.CountParked(store, "ledger")))
	must(telemetry.WatchLag("ledger", events.lag))

	api := http.NewServeMux()
	api.Handle("POST /orders", keys.Handler(d.placeOrder(keys, box)))
	api.Handle("/webhooks/payments", must(webhook.Handler(payments, verifier, &webhook.Config{Endpoint: "/webhooks/payments"})))
	admin := http.NewServeMux()
	admin.Handle("/", inboxui.CheckHost(must(inboxui.New(must(inboxadmin.New(store, db, nil)), nil))))
	admin.Handle("/metrics", promhttp.Handler())
	admin.Handle("/health", inbox.HealthHandler(nil, ledger, payments, box, keys))
	admin.Handle("/livez", inbox.HealthHandler(nil, ledger, payments, box))
	admin.Handle("/readyz", inbox.HealthHandler(nil, payments, box)) // The API needs no broker.

	// The servers stop last, so requests are answered while /readyz tells the load balancer to send no more.
	stopAdmin, err := serve(ctx, cfg.admin, admin)
	if err != nil {
		return err
	}
	defer stopAdmin()
	stopAPI, err := serve(ctx, cfg.listen, api)
	if err != nil {
		return err
	}
	defer stopAPI()
	// The other parts may stop in any order: what is unfinished stays in the broker or the tables.
	parts, ctx := errgroup.WithContext(ctx)
	parts.Go(func() error { return events.consume(ctx, ledger) })
	parts.Go(func() error { return payments.RunParked(ctx) })
	parts.Go(func() error { return box.Run(ctx, map[string]broker.Publisher{"events": events.publisher()}) })
	return parts.Wait()
}

// must is for constructors that call no server, and fail only on a mistake in this program.
func must[T any](v T, err error) T {
	if err != nil {
		panic(err)
	}
	return v
}
