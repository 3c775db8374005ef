//go:build linux

package main

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/migrate"
)

// forwardDatabase is a source or a destination, on its own server.
type forwardDatabase struct {
	name   string
	url    string
	server *server
	pool   *pgxpool.Pool
}

func (d *forwardDatabase) start(ctx context.Context) (err error) {
	d.server, err = startServer(ctx)
	if err != nil {
		return err
	}

	d.url = urlAt(d.server.address())
	d.pool, err = pgxpool.New(ctx, d.url)
	if err != nil {
		return err
	}

	if _, err := migrate.Up(ctx, d.pool, migrate.Options{}); err != nil {
		return err
	}
	_, err = d.pool.Exec(ctx, createCommitsSQL)
	return err
}

func (d *forwardDatabase) kill(ctx context.Context, away time.Duration) error {
	d.server.mu.Lock()
	defer d.server.mu.Unlock()
	return d.server.kill(ctx, away)
}

func (d *forwardDatabase) close() {
	if d.pool != nil {
		d.pool.Close()
	}
	if d.server != nil {
		d.server.close()
	}
}

func (d *forwardDatabase) setLimits(ctx context.Context, class tenantClass, limits notifyq.TenantLimits) error {
	client, err := notifyq.NewClient(d.server.admin, notifyq.ClientConfig{Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return err
	}
	return client.Limits().Set(ctx, class.in(d.name), limits, notifyq.Operation{})
}

// startWorker sets a destination's limits, and delivers its jobs until ctx ends.
func (s *forwardSystem) startWorker(ctx context.Context, d *forwardDatabase) error {
	quotas := map[notifyq.Channel]notifyq.Quota{notifyq.ChannelEmail: {Monthly: int64(s.ledger.quota)}}
	err := errors.Join(
		d.setLimits(ctx, quotaClass, notifyq.TenantLimits{Quotas: quotas}),
		d.setLimits(ctx, backlogClass, notifyq.TenantLimits{Backlog: smallBacklog, Paused: true}),
	)
	if err != nil {
		return err
	}

	worker, err := notifyq.NewWorker(d.pool, notifyq.WorkerConfig{
		Providers: map[notifyq.Channel]notifyq.ProviderConfig{
			notifyq.ChannelEmail: {Provider: notifyq.ProviderFunc(s.deliver), Timeout: providerTimeout},
		},
		Logger:           slog.New(slog.DiscardHandler),
		Lease:            lease,
		RecoveryInterval: recoveryInterval,
		Retry:            notifyq.RetryPolicy{BaseDelay: retryBase, MaxDelay: retryMax},
	})
	if err != nil {
		return err
	}

	s.workers.Go(func() error { return worker.Run(ctx) })
	return nil
}

func (s *forwardSystem) deliver(_ context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.sent[string(d.Payload)] = true
	return notifyq.Receipt{}, nil
}

// observe reads the outcomes into the ledger.
func (s *forwardSystem) observe(ctx context.Context) error {
	l := &s.ledger
	l.kept = map[string]bool{}
	l.refusals = map[string]string{}
	for _, d := range s.sources {
		if err := s.readOutbox(ctx, d); err != nil {
			return err
		}
	}

	l.inBroker = 0
	l.jobs = nil
	for _, d := range s.destinations {
		if s.readBroker != nil {
			if err := s.readBroker(ctx, d.name); err != nil {
				return err
			}
		}

		const sql = `select $1::text, tenant, idempotency_key, payload::text, priority from notifyq.notifications`
		rows, err := d.server.admin.Query(ctx, sql, d.name)
		if err != nil {
			return err
		}

		l.jobs, err = pgx.AppendRows(l.jobs, rows, pgx.RowToStructByPos[forwardedJob])
		if err != nil {
			return err
		}
	}

	s.mu.Lock()
	defer s.mu.Unlock()

	l.sent = maps.Clone(s.sent)
	l.newMonth = s.began.UTC().Month() != time.Now().UTC().Month()
	return nil
}

// readOutbox counts a parked request as a refusal only if there is no broker.
func (s *forwardSystem) readOutbox(ctx context.Context, source *forwardDatabase) error {
	rows, err := source.server.admin.Query(ctx, `select body, parked_at is not null, coalesce(last_error, '') from notifyq.outbox_events`)
	if err != nil {
		return err
	}

	var body []byte
	var parked bool
	var reason string
	_, err = pgx.ForEachRow(rows, []any{&body, &parked, &reason}, func() error {
		if parked && s.readBroker == nil {
			s.ledger.refusals[string(body)] = reason
			return nil
		}

		s.ledger.kept[string(body)] = true
		return nil
	})
	return err
}
