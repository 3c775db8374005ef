package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/dev/devdb"
	"github.com/notifyq/notifyq/migrate"
)

// shard is one database with its tenants and its worker.
type shard struct {
	name    string
	tenants []string

	server *devdb.Server
	pool   *pgxpool.Pool
	client *notifyq.Client
	drain  func() error

	accepted  atomic.Int64
	failed    atomic.Int64
	delivered atomic.Int64
	keys      sync.Map
}

func (s *shard) start(ctx context.Context) error {
	var err error
	s.server, err = devdb.Start(ctx, devdb.Config{})
	if err != nil {
		return err
	}

	cfg, err := pgxpool.ParseConfig(s.server.URL())
	if err != nil {
		return err
	}

	notifyq.TendPool(cfg)
	s.pool, err = pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		return err
	}

	if _, err := migrate.Up(ctx, s.pool, migrate.Options{}); err != nil {
		return err
	}

	quiet := slog.New(slog.DiscardHandler) // connection errors are expected here
	s.client, err = notifyq.NewClient(s.pool, notifyq.ClientConfig{Logger: quiet})
	if err != nil {
		return err
	}

	worker, err := notifyq.NewWorker(s.pool, notifyq.WorkerConfig{
		Client: s.client,
		Logger: quiet,
		Providers: map[notifyq.Channel]notifyq.ProviderConfig{
			notifyq.ChannelEmail: {Provider: notifyq.ProviderFunc(s.deliver)},
		},
	})
	if err != nil {
		return err
	}

	workerCtx, stop := context.WithCancel(context.WithoutCancel(ctx))
	workerDone := make(chan error, 1)
	go func() { workerDone <- worker.Run(workerCtx) }()

	s.drain = func() error {
		stop()
		return <-workerDone
	}
	return nil
}

func (s *shard) stop() error {
	var err error
	if s.drain != nil {
		err = s.drain()
	}
	if s.pool != nil {
		s.pool.Close()
	}
	if s.server != nil {
		err = errors.Join(err, s.server.Stop())
	}
	return err
}

// deliver counts deliveries. It deduplicates by key, because a job can be delivered again after an outage.
func (s *shard) deliver(_ context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	if _, twice := s.keys.LoadOrStore(d.Key, true); !twice {
		s.delivered.Add(1)
	}
	return notifyq.Receipt{}, nil
}

// schedule enqueues notifications until ctx is done.
func (s *shard) schedule(ctx context.Context, client *notifyq.Client, tenant string) error {
	for i := 0; ctx.Err() == nil; i++ {
		err := s.scheduleWithRetry(ctx, client, notifyq.Notification{
			IdempotencyKey: fmt.Sprintf("mail-%d", i),
			Recipient:      "ann@example.test",
			Channel:        notifyq.ChannelEmail,
			Payload:        []byte(`{"text":"Hello"}`),
		})
		if err != nil {
			return fmt.Errorf("%s: %w", tenant, err)
		}

		pause(ctx, 10*time.Millisecond)
	}

	return nil
}

// scheduleWithRetry repeats the call until it succeeds or ctx is done. It returns only errors that a retry cannot fix.
func (s *shard) scheduleWithRetry(ctx context.Context, client *notifyq.Client, n notifyq.Notification) error {
	for {
		callCtx, cancel := context.WithTimeout(context.WithoutCancel(ctx), time.Second)
		_, err := client.Schedule(callCtx, n)
		cancel()

		if err == nil {
			s.accepted.Add(1)
			return nil
		}
		if errors.Is(err, notifyq.ErrInvalid) || errors.Is(err, notifyq.ErrSchema) {
			return err
		}

		s.failed.Add(1)
		if !pause(ctx, 100*time.Millisecond) {
			return nil
		}
	}
}

// pause waits for d. It returns false if ctx ends first.
func pause(ctx context.Context, d time.Duration) bool {
	select {
	case <-ctx.Done():
		return false
	case <-time.After(d):
		return true
	}
}
