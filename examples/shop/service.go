package main

import (
	"context"
	"database/sql"
	"net/http"

	"github.com/prometheus/client_golang/prometheus/promhttp"
	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/exporters/prometheus"
	"go.opentelemetry.io/otel/sdk/metric"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/inbox"
	"github.com/ackafter/ackafter/webhook"
)

// wire adds the parts, which share one pool, and mounts their endpoints. The tests call it too.
func (cfg config) wire(app *ackafter.App[*sql.Tx], api *http.ServeMux) error {
	verifier, err := webhook.StandardWebhooks(cfg.secret)
	if err != nil {
		return err
	}
	openSource, openPublisher := openers(cfg)
	h := &handlers{dialect: dialectOf(cfg.database), events: app.Destination("events", openPublisher)}
	h.expiry = app.Job("expiry", h.expire, nil)
	h.addStatements(app)
	routes := h.routes()
	app.Consume("ledger", openSource, eventKey, inbox.Router(eventType, routes), &inbox.Config{CircuitBreaker: true, Filter: routes.Filter(eventType)})
	payments := &ackafter.WebhookConfig{Inbox: &inbox.Config{CircuitBreaker: true}}
	api.Handle("/webhooks/payments", app.Webhook("payments", verifier, inbox.JSON(h.takePayment), payments))
	api.Handle("POST /orders", app.Idempotent("api", customerOf, h.placeOrder, nil))
	return nil
}

// run runs the shop until ctx is canceled or one of its parts fails.
func run(ctx context.Context, cfg config) error {
	db, store, err := openDatabase(ctx, cfg)
	if err != nil {
		return err
	}
	defer func() { _ = db.Close() }()
	app, err := ackafter.New(store, nil)
	if err != nil {
		return err
	}
	api := http.NewServeMux()
	if err := cfg.wire(app, api); err != nil {
		return err
	}
	admin := http.NewServeMux()
	admin.Handle("/", app.Admin(db, ackafter.LocalUser, nil))

	exporter, err := prometheus.New()
	if err != nil {
		return err
	}
	otel.SetMeterProvider(metric.NewMeterProvider(metric.WithReader(exporter)))
	admin.Handle("/metrics", promhttp.Handler())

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
	return app.Run(ctx)
}
