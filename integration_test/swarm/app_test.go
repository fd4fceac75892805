package swarm

import (
	"context"
	"net/http"

	"github.com/ackafter/ackafter"
	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/keyfunc"
	"github.com/ackafter/ackafter/outbox"
	"github.com/ackafter/ackafter/webhook"
)

// startApp is start for a service that runs on an App. An App does not hand out its consumers, so Process needs another one
// with the same name. So does a webhook with a bulk handler.
func (s *service[Tx]) startApp() {
	w := s.w
	app := must(ackafter.New(s.store, &ackafter.Config{Logger: s.log, Outbox: s.outboxConfig()}))
	if w.has(relay) {
		s.box = app.Destination(destination, outbox.Opener(func(context.Context) (broker.Publisher, error) { return publisher(s.publish), nil }))
	}
	if w.has(jobs) {
		s.addJob(app)
	}
	if w.has(keyedJobs) {
		s.addReceipts(app)
	}
	if w.has(schedules) {
		s.addSchedule(app)
	}
	if w.has(requests) {
		keys := app.Middleware(string(viaHTTP), ackafter.SharedKeys, s.apiConfig())
		s.api = keys.Handler(s.respond(keys.Tx))
		if w.has(typed) {
			s.api = keys.JSON(s.respondTyped)
		}
	}
	if w.has(pipelines) {
		app.Pipeline(string(viaPipeline), s.opener(viaPipeline), keyfunc.JSON("id"), s.pipelineHandler(), s.pipelineConfig())
	}
	orders := s.newConsumer()
	s.orders = orders
	if w.has(webhooks) && !w.has(bulk) {
		s.webhook = s.addWebhook(app)
		app.AlsoConsume(s.consumerName, s.opener(viaBroker))
	} else {
		s.addConsumer(app)
	}
	if w.has(webhooks) && w.has(bulk) {
		s.webhook = s.newWebhook(orders)
	}
	s.keepRunning(app.Run)
}

func (s *service[Tx]) addConsumer(app *ackafter.App[Tx]) {
	if key, config := s.consumerConfig(); s.w.has(bulk) {
		app.ConsumeBulk(s.consumerName, s.opener(viaBroker), key, s.bulkHandler(), config)
	} else {
		app.Consume(s.consumerName, s.opener(viaBroker), key, s.handler(), config)
	}
}

func (s *service[Tx]) addWebhook(app *ackafter.App[Tx]) http.Handler {
	key, config := s.consumerConfig()
	endpoint := &webhook.Config{StoreFirst: s.w.has(storeFirst), RespondWithin: afterAllWork}
	return app.Webhook(s.consumerName, s.w.newVerifier(), s.handler(), &ackafter.WebhookConfig{HTTP: endpoint, Inbox: config, Key: key})
}

func (p *process) opener(via route) ackafter.Opener {
	return func(context.Context) (broker.Source, error) { return p.sourceOf(via), nil }
}
