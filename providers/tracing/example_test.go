package tracing_test

import (
	"context"
	"fmt"

	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/tracing"
)

// Continue the trace of a request in the delivery that it scheduled.
func Example() {
	// Your HTTP middleware puts the request's span in the context.
	headers := propagation.MapCarrier{"traceparent": "00-5e1f0c7a9b3d4e68a2c4d6f8091b3d57-1a2b3c4d5e6f7081-01"}
	request := propagation.TraceContext{}.Extract(context.Background(), headers)

	// A client with ClientConfig.TraceContext set to tracing.TraceContext stores this value with the job.
	stored := tracing.TraceContext(request)

	// A worker later passes it to the wrapped provider.
	send := notifyq.ProviderFunc(func(ctx context.Context, _ notifyq.Delivery) (notifyq.Receipt, error) {
		fmt.Println("delivering in trace", trace.SpanContextFromContext(ctx).TraceID())
		return notifyq.Receipt{}, nil
	})
	email := tracing.Provider(send, tracing.Config{Parent: true})

	_, err := email.Deliver(context.Background(), notifyq.Delivery{Channel: notifyq.ChannelEmail, TraceContext: stored})
	if err != nil {
		panic(err)
	}
	// Output: delivering in trace 5e1f0c7a9b3d4e68a2c4d6f8091b3d57
}
