package rabbitmq_test

import (
	"context"
	"fmt"
	"os"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/publishers/rabbitmq"
)

// Check the broker at startup, and then give the publisher to a relay.
func Example() {
	publisher, err := rabbitmq.New(rabbitmq.Config{URL: os.Getenv("RABBITMQ_URL")})
	if err != nil {
		panic(err)
	}
	defer publisher.Close()

	// During an outage, events wait in the outbox. Any other error means that a setting is wrong.
	err = publisher.Ping(context.Background())
	if err != nil && !notifyq.IsUnavailable(err) {
		panic(err)
	}

	_ = notifyq.RelayConfig{Publisher: publisher, Topics: "order.*"} // for notifyq.NewRelay
}

// A Config can be logged, because it prints no credentials.
func ExampleConfig() {
	cfg := rabbitmq.Config{URL: "amqps://relay:password@mq.example.com/shop?exchange=events&cacertfile=/etc/mq/ca.pem"}
	fmt.Println(cfg)
	// Output: amqps://mq.example.com:5671/shop?exchange=events
}
