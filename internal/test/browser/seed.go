package main

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq"
)

const letter = `{"subject":"Your order is on its way","text":"Hello, <script>alert(1)</script> your parcel has shipped.",
"html":"<div style='font-family:sans-serif;max-width:30em;margin:2em auto'><h1 style='color:#13693c'>Your order has shipped</h1>` +
	`<p>It should arrive on Friday.</p><a href='https://shop.example/track/4039'>Track your parcel</a></div>"}`

const longTenant = "international_distribution_and_logistics_holding"

// sample is a kind of notification. In the recipient, # stands for the order's index.
type sample struct {
	name      string
	channel   notifyq.Channel
	recipient string
	from      int        // the first order that includes it
	id        *uuid.UUID // receives the last job's ID
}

func (s sample) notification(order int) notifyq.Notification {
	n := notifyq.Notification{
		IdempotencyKey: fmt.Sprintf("order-%d-%s", 4000+order, s.name),
		Tenant:         []string{"wholesale", "retail"}[order%2],
		Recipient:      strings.ReplaceAll(s.recipient, "#", fmt.Sprint(order)),
		Channel:        s.channel,
		Payload:        []byte(`{"text":"Your parcel arrives today."}`),
	}

	if s.channel == notifyq.ChannelEmail {
		n.Payload = []byte(letter)
		n.Group = "spring-sale"
	}
	if s.name == "reminder" {
		n.Delay = 26 * time.Hour
	}
	return n
}

const (
	allOrders  = 40
	lastOrders = 9 // these have every kind of notification
)

// fill schedules the notifications of the latest orders. Successes are interleaved to keep the email circuit closed.
func (m *incident) fill(ctx context.Context, orders int) error {
	if err := m.seedEndpoints(ctx); err != nil {
		return err
	}

	long := sample{
		name:      strings.Repeat("<long>", 40),
		channel:   notifyq.ChannelEmail,
		recipient: "a@example.com",
	}.notification(0)

	long.Tenant = longTenant
	if _, err := m.client.Schedule(ctx, long); err != nil {
		return err
	}

	for order := allOrders - orders; order < allOrders; order++ {
		for _, s := range []sample{
			{"confirmed", notifyq.ChannelEmail, "ann#.lee@example.com", 0, nil},
			{"invoice", notifyq.ChannelEmail, "gone#@example.com", 0, &m.refused},
			{"paid", notifyq.ChannelEmail, "bob#@example.org", 0, &m.erased},
			{"packed", notifyq.ChannelPush, "device-#", allOrders - lastOrders, nil},
			{"receipt", notifyq.ChannelEmail, "slow#@example.com", 0, &m.deadLettered},
			{"shipped", notifyq.ChannelEmail, "carl#@example.com", 0, &m.sent},
			{"arriving", notifyq.ChannelSMS, "+15550100", allOrders - lastOrders, nil},
			{"warranty", "LETTER", "# Main Street", allOrders - lastOrders, nil},
			{"reminder", notifyq.ChannelEmail, "dana#@example.net", 20, &m.scheduled},
		} {
			if err := m.schedule(ctx, s, order); err != nil {
				return err
			}
		}
	}

	if err := m.settled(ctx, int64(orders)); err != nil {
		return err
	}

	return errors.Join(m.seedUser(ctx), m.seedHistory(ctx), m.seedMail(ctx), m.seedRoutine(ctx), m.seedOptions(ctx), m.seedLimits(ctx), m.operate(ctx))
}

func (m *incident) schedule(ctx context.Context, s sample, order int) error {
	if order < s.from {
		return nil
	}

	made, err := m.client.Schedule(ctx, s.notification(order))
	if s.id != nil {
		*s.id = made.ID
	}
	return err
}

// operate pauses a channel, erases two recipients and starts a slow redrive.
func (m *incident) operate(ctx context.Context) error {
	if err := m.client.PauseChannel(ctx, notifyq.ChannelSMS, notifyq.Operation{Actor: "ops", Reason: "provider maintenance"}); err != nil {
		return err
	}

	for _, recipient := range []string{"bob39@example.org", "dana38@example.net"} {
		if _, err := m.client.EraseRecipient(ctx, recipient); err != nil {
			return err
		}
	}

	redrive, err := m.client.StartRedrive(ctx, notifyq.StartRedriveParams{
		Status:    notifyq.StatusFailed,
		PerSecond: 0.01,
		Operation: notifyq.Operation{Actor: "ops", Reason: "mailboxes restored"},
	})
	if err != nil {
		return err
	}

	m.redrive = redrive.ID
	if err := m.waitUntilFailedAgain(ctx); err != nil {
		return err
	}

	return m.schedule(ctx, sample{"pickup-code", notifyq.ChannelSMS, "+15550123", 0, &m.waiting}, 39)
}

// waitUntilFailedAgain waits until the slow redrive's first job has failed again. Until then the redrive covers every
// failed job, so the console does not offer to start another.
func (m *incident) waitUntilFailedAgain(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()

	redriven := func(job notifyq.Job) bool { return job.RedriveCount > 0 }
	for {
		failed, err := m.client.List(ctx, notifyq.ListParams{Status: notifyq.StatusFailed, Limit: 1000})
		if err != nil {
			return fmt.Errorf("wait for a redriven job to fail again: %w", err)
		}
		if slices.ContainsFunc(failed.Jobs, redriven) {
			return nil
		}

		select {
		case <-ctx.Done():
			return fmt.Errorf("no redriven job failed again: %w", ctx.Err())
		case <-time.After(20 * time.Millisecond):
		}
	}
}

// seedHistory inserts a day of outcomes, with a period of slow email delivery, and a worker that was killed.
func (m *incident) seedHistory(ctx context.Context) error {
	_, err := m.pool.Exec(ctx, strings.ReplaceAll(`
insert into @outcome_minutes (minute, worker, outcome, channel, count, late_total, late_most)
select date_trunc('minute', now()) - i * interval '1 minute', gen_random_uuid(), outcome, channel, n, n * lag / 3, lag
  from generate_series(1, 1440) i, (values ('EMAIL', 150), ('SMS', 30), ('PUSH', 60)) c(channel, usual), (values (2), (0)) o(outcome),
       lateral (select case when channel = 'EMAIL' then greatest(0, 1 - abs(i - 30) / 9.0) else 0 end as slow) s,
       lateral (select (usual * case when outcome = 2 then 1 + sin(i / 6.0 + usual) / 5 + i * i * 7 % 23 / 90.0 - slow * 0.7 else slow * 0.8 end)::int as n,
                       (0.5 + i * i % 7 / 10.0 + slow * 8) * interval '1 second' as lag) v
 where n > 0;
insert into @workers (id, lock_key, started_at, seen_at, beats, draining, name, version, channels, left_alone, left_until, left_for)
select gen_random_uuid(), 1, now() - interval '3 days', now() - interval '9 minutes', true, false, 'print-91ac-1', version, '{LETTER}', '{}', '{}', '{}'
  from @workers limit 1`, "@", m.schema+"."))

	return err
}

// seedSent stores about as many sent jobs as seedHistory reports for the last hour, so that screenshots are consistent.
func seedSent(ctx context.Context, pool *pgxpool.Pool, schema string) error {
	client, err := notifyq.NewClient(pool, notifyq.ClientConfig{
		Schema:      schema,
		Logger:      slog.New(slog.DiscardHandler),
		MaxAttempts: 2,
	})
	if err != nil {
		return err
	}

	for batch := range 18 {
		jobs := make([]notifyq.Notification, 1000)
		for i := range jobs {
			jobs[i] = sample{
				name:      fmt.Sprint("update-", batch),
				channel:   notifyq.ChannelEmail,
				recipient: "user#@example.com",
			}.notification(i)
		}

		if _, err := client.ScheduleMany(ctx, jobs); err != nil {
			return err
		}
	}

	_, err = pool.Exec(ctx, strings.ReplaceAll(`
with sent as (delete from @notification_queue returning id, tenant)
insert into @notification_outcomes (id, tenant, finished_at, first_attempt_at, status, attempt_count, max_attempts)
select id, tenant, now(), now(), 2, 1, 2 from sent`, "@", schema+"."))
	return err
}

// settled waits until all email jobs have finished.
func (m *incident) settled(ctx context.Context, orders int64) error {
	ctx, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()

	for {
		stats, err := m.client.Stats(ctx)
		if err != nil {
			return err
		}
		if stats.Jobs[notifyq.StatusDeadLettered] == orders && stats.Jobs[notifyq.StatusFailed] == orders && stats.Jobs[notifyq.StatusSent] >= 3*orders {
			return nil
		}

		select {
		case <-ctx.Done():
			return fmt.Errorf("email jobs did not finish: %v: %w", stats.Jobs, ctx.Err())
		case <-time.After(100 * time.Millisecond):
		}
	}
}
