// Package tracing propagates OpenTelemetry trace context through the queue, from the request that schedules a
// notification to the worker that delivers it.
//
//	client, err := notifyq.NewClient(pool, notifyq.ClientConfig{TraceContext: tracing.TraceContext})
//
//	provider := tracing.Provider(smtpProvider, tracing.Config{})
//
// Each attempt gets a span that links to the scheduling span. By default it is not a child, because the trace would
// then span the whole delay and every retry. Attributes never include the recipient, idempotency key or payload.
package tracing

import (
	"context"
	"encoding/json"
	"strings"
	"time"

	"go.opentelemetry.io/otel"
	"go.opentelemetry.io/otel/attribute"
	"go.opentelemetry.io/otel/codes"
	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/declared"
)

const (
	instrumentationScope = "github.com/notifyq/notifyq/providers/tracing"
	traceparentHeader    = "traceparent"
)

// TraceContext returns the W3C traceparent of the span in ctx, or "" if there is none. Use it as
// notifyq.ClientConfig.TraceContext.
func TraceContext(ctx context.Context) string {
	carrier := propagation.MapCarrier{}
	propagation.TraceContext{}.Inject(ctx, carrier)
	return carrier.Get(traceparentHeader)
}

// Config configures tracing. The zero value is ready to use.
type Config struct {
	// TracerProvider creates the tracer. The default is the global provider.
	TracerProvider trace.TracerProvider

	// Parent makes delivery spans children of the scheduling span instead of linking to it.
	Parent bool
}

// Provider wraps p so that each delivery records a span, following the OpenTelemetry messaging conventions. If p is
// a notifyq.BatchProvider, so is the result, and each item of a batch gets its own span.
func Provider(p notifyq.Provider, cfg Config) notifyq.Provider {
	if cfg.TracerProvider == nil {
		cfg.TracerProvider = otel.GetTracerProvider()
	}

	t := &traced{provider: p, tracer: cfg.TracerProvider.Tracer(instrumentationScope), parent: cfg.Parent}
	if batches, ok := p.(notifyq.BatchProvider); ok {
		return &tracedBatches{traced: t, batches: batches}
	}
	return t
}

type traced struct {
	provider notifyq.Provider
	tracer   trace.Tracer
	parent   bool
}

// Deliver implements notifyq.Provider.
func (t *traced) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	ctx, span := t.startSpan(ctx, d)
	defer span.End()

	receipt, err := t.provider.Deliver(ctx, d)
	recordError(span, err)
	return receipt, err
}

// recordError omits the error's text, which may quote a recipient.
func recordError(span trace.Span, err error) {
	if err == nil {
		return
	}

	span.SetStatus(codes.Error, errorClass(err))
	span.SetAttributes(attribute.String("error.type", errorClass(err)))

	if code := notifyq.CodeOf(err); code != "" {
		span.SetAttributes(attribute.String("notifyq.error_code", code))
	}
}

type tracedBatches struct {
	*traced
	batches notifyq.BatchProvider
}

func (t *tracedBatches) MaxBatch() int                    { return t.batches.MaxBatch() }
func (t *tracedBatches) CanBatch(d notifyq.Delivery) bool { return t.batches.CanBatch(d) }

// DeliverBatch implements notifyq.BatchProvider. The call belongs to no single item, so ctx is passed on unchanged.
func (t *tracedBatches) DeliverBatch(ctx context.Context, batch []notifyq.Delivery) []notifyq.DeliveryResult {
	spans := make([]trace.Span, len(batch))
	for i, d := range batch {
		_, spans[i] = t.startSpan(ctx, d)
		spans[i].SetAttributes(attribute.Int("messaging.batch.message_count", len(batch)))
		defer spans[i].End()
	}

	results := t.batches.DeliverBatch(ctx, batch)
	for i := range min(len(results), len(spans)) {
		recordError(spans[i], results[i].Err)
	}
	return results
}

// Deduplicates forwards the wrapped provider's declaration.
func (t *traced) Deduplicates() bool {
	d, ok := t.provider.(interface{ Deduplicates() bool })
	return ok && d.Deduplicates()
}

// DefaultTimeout forwards the wrapped provider's declaration.
func (t *traced) DefaultTimeout() time.Duration { return declared.Timeout(t.provider) }

// CheckPayload forwards to the wrapped provider's validator.
func (t *traced) CheckPayload(payload json.RawMessage) error {
	return declared.CheckPayload(t.provider, payload)
}

// CheckRecipient forwards to the wrapped provider's validator.
func (t *traced) CheckRecipient(recipient string) error {
	return declared.CheckRecipient(t.provider, recipient)
}

// CloseIdleConnections forwards to the wrapped provider.
func (t *traced) CloseIdleConnections() { declared.CloseIdleConnections(t.provider) }

// WrappedProvider lets the worker detect a typed nil.
func (t *traced) WrappedProvider() notifyq.Provider { return t.provider }

func (t *traced) startSpan(ctx context.Context, d notifyq.Delivery) (context.Context, trace.Span) {
	options := []trace.SpanStartOption{
		trace.WithSpanKind(trace.SpanKindConsumer),
		trace.WithAttributes(
			attribute.String("messaging.system", "notifyq"),
			attribute.String("messaging.operation.name", "process"),
			attribute.String("messaging.operation.type", "process"),
			attribute.String("messaging.destination.name", string(d.Channel)),
			attribute.String("messaging.message.id", d.Key.String()),
			attribute.Int("notifyq.attempt", d.Attempt),
		),
	}

	carrier := propagation.MapCarrier{traceparentHeader: d.TraceContext}
	scheduled := propagation.TraceContext{}.Extract(context.Background(), carrier)
	if from := trace.SpanContextFromContext(scheduled); from.IsValid() {
		if t.parent {
			ctx = trace.ContextWithRemoteSpanContext(ctx, from)
		} else {
			options = append(options, trace.WithLinks(trace.Link{SpanContext: from}))
		}
	}

	return t.tracer.Start(ctx, "process notifyq."+strings.ToLower(string(d.Channel)), options...)
}

// errorClass returns the error's class.
func errorClass(err error) string {
	switch {
	case notifyq.IsPermanent(err):
		return "permanent"
	case notifyq.IsAmbiguous(err):
		return "ambiguous"
	case notifyq.IsMisconfigured(err):
		return "misconfigured"
	default:
		return "transient"
	}
}
