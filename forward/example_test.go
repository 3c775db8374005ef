package forward_test

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/forward"
	"github.com/notifyq/notifyq/internal/test/exampledb"
	"github.com/notifyq/notifyq/notifyqtest"
)

// A shop writes a request in its own transaction, and the database "north" gets the job.
//
// exampledb.Open stands for your setup code: pgxpool.New, migrate.Up and notifyq.NewClient.
func Example() {
	ctx := context.Background()
	shopPool, shop, closeShop := exampledb.Open(ctx)
	defer closeShop()

	_, north, closeNorth := exampledb.Open(ctx)
	defer closeNorth()

	request, err := forward.Event("north", notifyq.Notification{
		IdempotencyKey: "order-42-shipped",
		Recipient:      "+15550100",
		Channel:        notifyq.ChannelSMS,
		Payload:        json.RawMessage(`{"text":"Your order has shipped."}`),
	})
	if err != nil {
		panic(err)
	}

	err = pgx.BeginFunc(ctx, shopPool, func(tx pgx.Tx) error {
		_, err := shop.PublishTx(ctx, tx, request)
		return err
	})
	if err != nil {
		panic(err)
	}

	receiver, err := forward.NewReceiver(north, forward.Config{MaxAge: 72 * time.Hour})
	if err != nil {
		panic(err)
	}

	// A test moves the waiting requests like this. In production, run receiver.NewRelay or a broker's consumer.
	err = notifyqtest.RunDue(ctx, shopPool, notifyq.WorkerConfig{
		Client: shop,
		Relay:  notifyq.RelayConfig{Topics: "notifyq.forward.north.*"},
		Publisher: notifyq.PublisherFunc(func(ctx context.Context, e notifyq.Event) error {
			return receiver.Store(ctx, []notifyq.Event{e})[0]
		}),
	})
	if err != nil {
		panic(err)
	}

	job, err := north.GetByKey(ctx, "order-42-shipped")
	if err != nil {
		panic(err)
	}

	fmt.Println(job.Channel, job.Status)
	// Output: SMS PENDING
}
