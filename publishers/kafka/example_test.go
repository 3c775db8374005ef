package kafka_test

import (
	"context"
	"fmt"

	"github.com/google/uuid"
	"github.com/twmb/franz-go/pkg/kfake"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/publishers/kafka"
)

// Publish all events about orders to one Kafka topic. In a service, set RelayConfig.Publisher, and the relay calls Start and Wait.
func Example() {
	cluster := kfake.MustCluster(kfake.SeedTopics(3, "orders")) // stands for your Kafka cluster
	defer cluster.Close()

	publisher, err := kafka.New(kafka.Config{URL: "kafka://" + cluster.ListenAddrs()[0] + "?topic=order.*:orders"})
	if err != nil {
		panic(err)
	}
	defer publisher.Close()

	ctx := context.Background()
	if err := publisher.Ping(ctx); err != nil {
		panic(err)
	}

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
