package aws_test

import (
	"context"
	"fmt"
	"io"
	"net/http"
	"net/http/httptest"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/publishers/aws"
)

// Publish an event to a FIFO queue. In a service, set RelayConfig.Publisher, and the relay calls Start and Wait.
func Example() {
	sqs := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) { // stands for AWS
		_, _ = io.WriteString(w, `{"MessageId":"5fea7756"}`)
	}))
	defer sqs.Close()

	// On AWS, omit the endpoint, and omit Credentials to use the process's role.
	publisher, err := aws.New(aws.Config{
		URL: "sqs://eu-central-1/123456789012/orders.fifo?endpoint=" + sqs.URL,
		Credentials: func(context.Context) (id, secret, session string, err error) {
			return "AKIDEXAMPLE", "secret", "", nil
		},
	})
	if err != nil {
		panic(err)
	}
	defer publisher.Close()

	ctx := context.Background()
	pending, err := publisher.Start(ctx, notifyq.Event{
		ID:    uuid.New(),
		Topic: "order.placed",
		Key:   "1001",
		Body:  []byte(`{"order":1001}`),
	})
	if err != nil {
		panic(err)
	}

	fmt.Println("acknowledged:", pending.Wait(ctx) == nil)
	// Output: acknowledged: true
}
