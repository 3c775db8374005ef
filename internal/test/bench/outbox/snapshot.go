package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"golang.org/x/sync/errgroup"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/migrate"
)

var busyEvent = notifyq.Event{Topic: "busy", Key: "busy", Body: body, Ordered: true}

// latencies measures the time from a write to its publisher's call.
type latencies struct {
	pool    *pgxpool.Pool
	client  *notifyq.Client
	arrived chan struct{}
}

func measureSnapshot(ctx context.Context, pool *pgxpool.Pool) error {
	if _, err := migrate.Up(ctx, pool, migrate.Options{Logger: quiet}); err != nil {
		return err
	}

	client, err := notifyq.NewClient(pool, notifyq.ClientConfig{Logger: quiet})
	if err != nil {
		return err
	}
	l := &latencies{pool: pool, client: client, arrived: make(chan struct{}, 1)}

	relay, err := notifyq.NewRelay(pool, notifyq.RelayConfig{Publisher: notifyq.PublisherFunc(l.receive), Topics: "@application", Logger: quiet})
	if err != nil {
		return err
	}

	running, stop := context.WithCancel(ctx)
	group, running := errgroup.WithContext(running)
	group.Go(func() error { return relay.Run(running) })
	group.Go(func() error {
		defer stop()
		return l.compare(running)
	})
	group.Go(func() error {
		for running.Err() == nil {
			if err := l.write(ctx, busyEvent); err != nil {
				return err
			}
			time.Sleep(20 * time.Millisecond)
		}
		return nil
	})
	return group.Wait()
}

func (l *latencies) compare(ctx context.Context) error {
	if err := l.report(ctx, "before"); err != nil {
		return err
	}

	return pgx.BeginTxFunc(ctx, l.pool, pgx.TxOptions{IsoLevel: pgx.RepeatableRead}, func(tx pgx.Tx) error {
		if _, err := tx.Exec(ctx, "select"); err != nil {
			return err
		}

		began := time.Now()
		for range *backlog / 10 {
			if err := l.write(ctx, slices.Repeat([]notifyq.Event{busyEvent}, 10)...); err != nil {
				return err
			}
		}
		if _, err := l.measure(ctx, busyEvent.Key); err != nil {
			return err
		}

		fmt.Printf("the busy key relayed %.0f events/s\n", float64(*backlog)/time.Since(began).Seconds())
		return l.report(ctx, "after")
	})
}

func (l *latencies) report(ctx context.Context, when string) error {
	const samples = 100

	for _, key := range []string{"", "other", busyEvent.Key} {
		var waits []time.Duration
		for range samples {
			time.Sleep(33 * time.Millisecond)
			wait, err := l.measure(ctx, key)
			if err != nil {
				return err
			}
			waits = append(waits, wait.Round(10*time.Microsecond))
		}

		slices.Sort(waits)
		fmt.Printf("%-6s key %-7q median %9s  p90 %9s\n", when, key, waits[samples/2], waits[samples*9/10])
	}
	return nil
}

// measure sends one event, which is ordered if it has a key.
func (l *latencies) measure(ctx context.Context, key string) (time.Duration, error) {
	began := time.Now()
	if err := l.write(ctx, notifyq.Event{Topic: "measured", Key: key, Body: body, Ordered: key != ""}); err != nil {
		return 0, err
	}

	select {
	case <-l.arrived:
		return time.Since(began), nil
	case <-ctx.Done():
		return 0, ctx.Err()
	}
}

func (l *latencies) receive(_ context.Context, e notifyq.Event) error {
	if e.Topic != busyEvent.Topic {
		l.arrived <- struct{}{}
	}
	return nil
}

func (l *latencies) write(ctx context.Context, batch ...notifyq.Event) error {
	return pgx.BeginFunc(ctx, l.pool, func(tx pgx.Tx) error {
		if _, err := l.client.PublishManyTx(ctx, tx, batch); err != nil {
			return err
		}
		return l.client.WakeTx(ctx, tx)
	})
}
