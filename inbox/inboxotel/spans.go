package inboxotel

import (
	"context"
	"slices"
	"strings"
	"time"

	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/trace"

	"github.com/ackafter/ackafter/broker"
	"github.com/ackafter/ackafter/inbox"
)

// OnHandle starts the span for a run of the handler, and returns a context that carries it.
// The returned function ends the span and records the duration.
func (t *Telemetry) OnHandle(ctx context.Context, e inbox.HandleEvent) (context.Context, func(err error)) {
	from, partition := t.common(e.Messages)
	name := process
	if from.destination != "" {
		name += " " + from.destination
	}
	ctx, links := t.remote(ctx, e.Messages)
	options := []trace.SpanStartOption{
		trace.WithSpanKind(trace.SpanKindConsumer),
		trace.WithAttributes(t.attributes(e, from, partition)...),
		trace.WithLinks(links...),
	}
	if t.cfg.LinkOnly {
		options = append(options, trace.WithNewRoot())
	}
	start := time.Now()
	ctx, span := t.tracer.Start(ctx, name, options...)
	return ctx, func(err error) {
		failed := errorType(err)
		if err != nil {
			text := ""
			if t.cfg.ErrorTexts {
				text = valid(err.Error())
			}
			span.SetAttributes(attrErrorType.String(failed))
			span.SetStatus(codes.Error, text)
		}
		t.events.processDuration.Record(ctx, time.Since(start).Seconds(), t.labels.of(set{consumer: e.Consumer, place: from, operation: process, errorType: failed}))
		span.End()
	}
}

// common returns the system, destination and partition that all messages share. A destination
// or partition that differs is empty, and a system that differs is "_OTHER".
func (t *Telemetry) common(ms []*inbox.Message) (from place, partition string) {
	from, partition = t.place(ms[0].Source)
	for _, m := range ms[1:] {
		if m.Source == ms[0].Source {
			continue
		}
		p, n := t.place(m.Source)
		if p.destination != from.destination {
			from.destination = ""
		}
		if p.system != from.system {
			from.system = other
		}
		if n != partition {
			partition = ""
		}
	}
	return from, partition
}

func (t *Telemetry) attributes(e inbox.HandleEvent, from place, partition string) []attribute.KeyValue {
	m := e.Messages[0]
	attrs := make([]attribute.KeyValue, 0, 12)
	attrs = append(attrs,
		attrSystem.String(from.system), attrOperation.String(process), attrType.String(process),
		attrConsumer.String(e.Consumer), attrAttempt.Int(m.Attempt))
	if from.destination != "" {
		attrs = append(attrs, attrDestination.String(spanDestination(from, e.Messages)))
	}
	if partition != "" {
		attrs = append(attrs, attrPartition.String(partition))
	}
	if len(e.Messages) > 1 {
		return append(attrs, attrBatchCount.Int(len(e.Messages)))
	}
	return append(attrs, t.ofMessage(m, from)...)
}

// spanDestination is messaging.destination.name of a span. For RabbitMQ the convention is
// exchange:routing key:queue, without empty parts and with a queue named like the routing key
// only once. Span names and metrics keep the queue, since routing keys are unbounded.
func spanDestination(from place, ms []*inbox.Message) string {
	if from.system != "rabbitmq" {
		return from.destination
	}
	route := func(m *inbox.Message) string {
		name := from.destination
		if key := string(m.Key); key != "" && key != name {
			name = key + ":" + name
		}
		if exchange, _ := m.Headers.Get("amqp-exchange"); len(exchange) > 0 {
			name = string(exchange) + ":" + name
		}
		return name
	}
	name := route(ms[0])
	if slices.ContainsFunc(ms[1:], func(m *inbox.Message) bool { return route(m) != name }) {
		return from.destination
	}
	return valid(name)
}

// ofMessage returns the attributes of one message, for its span or its link.
func (t *Telemetry) ofMessage(m *inbox.Message, from place) []attribute.KeyValue {
	var attrs []attribute.KeyValue
	if m.ID != "" {
		attrs = append(attrs, attrMessageID.String(valid(m.ID)))
	}
	if from.system == "kafka" && m.Position.Known {
		attrs = append(attrs, attrKafkaOffset.Int64(m.Position.Offset))
	}
	if t.cfg.MessageKeys {
		attrs = append(attrs, attrKey.String(m.MessageKey))
		if m.Tenant != "" {
			attrs = append(attrs, attrTenant.String(m.Tenant))
		}
	}
	return attrs
}

// valid replaces invalid UTF-8 in external text. An exporter drops all spans of a request
// that contains any.
func valid(s string) string { return strings.ToValidUTF8(s, "\uFFFD") }

// remote returns the context in which the span starts, and links to the spans that produced
// the messages. If there is one message and ctx has no span, the message's trace context
// becomes the parent, with its baggage.
func (t *Telemetry) remote(ctx context.Context, ms []*inbox.Message) (context.Context, []trace.Link) {
	propagator := t.propagator()
	around := trace.SpanContextFromContext(ctx).IsValid()
	links := make([]trace.Link, 0, len(ms))
	for _, m := range ms {
		made := propagator.Extract(trace.ContextWithSpanContext(ctx, trace.SpanContext{}), carrier{m.Headers})
		sc := trace.SpanContextFromContext(made)
		if !sc.IsValid() {
			continue
		}
		link := trace.Link{SpanContext: sc}
		if len(ms) > 1 {
			p, _ := placeOf(m.Source)
			link.Attributes = t.ofMessage(m, p)
		}
		links = append(links, link)
		if len(ms) == 1 && !around {
			ctx = made
		}
	}
	return ctx, links
}

// carrier lets a propagator read headers. A message is never written to.
type carrier struct{ headers broker.Headers }

// Get returns the first header with the name, ignoring case. It prefers an exact match,
// because brokers preserve case.
func (c carrier) Get(name string) string {
	if v, ok := c.headers.Get(name); ok {
		return string(v)
	}
	for _, h := range c.headers {
		if strings.EqualFold(h.Name, name) {
			return string(h.Value)
		}
	}
	return ""
}

// Set does nothing.
func (carrier) Set(string, string) {}

// Keys returns the names of the headers.
func (c carrier) Keys() []string {
	names := make([]string, len(c.headers))
	for i, h := range c.headers {
		names[i] = h.Name
	}
	return names
}

// Values returns all headers with the name: baggage may come in several.
func (c carrier) Values(name string) []string {
	var all []string
	for _, h := range c.headers {
		if strings.EqualFold(h.Name, name) {
			all = append(all, string(h.Value))
		}
	}
	return all
}
