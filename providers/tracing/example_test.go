package tracing_test

import (
	"context"
	"fmt"

	"go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/notifyqtest"
	"github.com/notifyq/notifyq/providers/tracing"
)

// Link the span of a delivery to the request that scheduled it.
func Example() {
	spans := tracetest.NewSpanRecorder() // stands for your exporter
	tracers := trace.NewTracerProvider(trace.WithSpanProcessor(spans))

	// A client with ClientConfig.TraceContext set to tracing.TraceContext stores this value with the job.
	ctx, checkout := tracers.Tracer("shop").Start(context.Background(), "checkout")
	defer checkout.End()

	stored := tracing.TraceContext(ctx)

	// A worker later passes it to the wrapped provider.
	email := tracing.Provider(&notifyqtest.Provider{}, tracing.Config{TracerProvider: tracers})
	_, err := email.Deliver(context.Background(), notifyq.Delivery{Channel: notifyq.ChannelEmail, TraceContext: stored})
	if err != nil {
		panic(err)
	}

	delivery := spans.Ended()[0]
	fmt.Println(delivery.Name())
	fmt.Println("linked to checkout:", delivery.Links()[0].SpanContext.SpanID() == checkout.SpanContext().SpanID())
	// Output:
	// process notifyq.email
	// linked to checkout: true
}
