package main

import (
	"context"
	"fmt"
	"io"

	"github.com/nats-io/nats.go/jetstream"
)

// receive consumes the given number of events, as another service would. It deduplicates by ID, because an event can be
// redelivered after the relay or the consumer is interrupted.
func receive(ctx context.Context, b *broker, out io.Writer, events int) error {
	consumer, err := b.stream.CreateConsumer(ctx, jetstream.ConsumerConfig{Durable: "billing"})
	if err != nil {
		return err
	}

	handled := make(map[string]bool) // in production, store IDs in the transaction that handles the event
	sawDuplicate := false
	for len(handled) < events || !sawDuplicate {
		msg, err := consumer.Next(jetstream.FetchContext(ctx))
		if err != nil {
			return err
		}

		id := msg.Headers().Get(jetstream.MsgIDHeader)
		if handled[id] {
			fmt.Fprintf(out, "%s: duplicate ignored\n", msg.Subject())
			sawDuplicate = true
			if err := msg.Ack(); err != nil {
				return err
			}
			continue
		}

		handled[id] = true
		fmt.Fprintf(out, "%s: %s\n", msg.Subject(), msg.Data())

		if len(handled) == 1 {
			err = msg.Nak() // simulate a crash before the acknowledgement
		} else {
			err = msg.Ack()
		}
		if err != nil {
			return err
		}
	}

	return nil
}
