package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq"
)

// shop is the application. It places orders and schedules their emails.
type shop struct {
	db     *database
	client *notifyq.Client
	show   *screen
	jobs   map[string]uuid.UUID // by idempotency key
}

func openShop(db *database, show *screen) (*shop, error) {
	client, err := notifyq.NewClient(db.pool, notifyq.ClientConfig{Schema: db.schema, Logger: show.logger()})
	if err != nil {
		return nil, err
	}

	return &shop{db: db, client: client, show: show, jobs: make(map[string]uuid.UUID)}, nil
}

// mail describes an email. Its idempotency key makes scheduling safe to retry.
type mail struct {
	key      string
	to       string
	subject  string
	priority notifyq.Priority
	delay    time.Duration
	attempts int
}

func (m mail) notification() notifyq.Notification {
	// A map of strings always encodes.
	payload, _ := json.Marshal(map[string]string{
		"subject": m.subject,
		"text":    m.subject + ".\n\nThank you for your order!\n",
	})

	return notifyq.Notification{
		IdempotencyKey: m.key,
		Recipient:      m.to,
		Channel:        notifyq.ChannelEmail,
		Payload:        payload,
		Priority:       m.priority,
		Delay:          m.delay,
		MaxAttempts:    m.attempts,
	}
}

var errChangedMind = errors.New("the customer changed their mind")

// placeOrder stores the order and its email in one transaction, which rolls back if failure is not nil.
func (s *shop) placeOrder(ctx context.Context, id int, m mail, failure error) error {
	var scheduled notifyq.Scheduled
	err := pgx.BeginFunc(ctx, s.db.pool, func(tx pgx.Tx) error {
		_, err := tx.Exec(ctx, "insert into "+s.db.shop+".orders (id, customer) values ($1, $2)", id, m.to)
		if err != nil {
			return err
		}

		scheduled, err = s.client.ScheduleTx(ctx, tx, m.notification())
		if err != nil {
			return err
		}

		return failure
	})
	if err != nil {
		return err
	}

	s.remember(m, scheduled)
	return nil
}

// send schedules an email outside a transaction.
func (s *shop) send(ctx context.Context, m mail) error {
	scheduled, err := s.client.Schedule(ctx, m.notification())
	if err != nil {
		return err
	}

	s.remember(m, scheduled)
	return nil
}

func (s *shop) remember(m mail, scheduled notifyq.Scheduled) {
	s.jobs[m.key] = scheduled.ID
	s.show.name(scheduled.ID, m.key)
	note := ""
	switch {
	case scheduled.Replayed:
		note = "  (repeated request: returns the same job)"
	case m.delay > 0:
		note = fmt.Sprintf("  (due in %v)", m.delay)
	case m.priority == notifyq.PriorityHigh:
		note = "  (HIGH: delivered first)"
	case m.priority == notifyq.PriorityLow:
		note = "  (LOW)"
	}

	s.show.line("scheduled", m.key, note)
}

// placeOrders schedules all emails before the worker starts, so that the effect of priorities is visible.
func (s *shop) placeOrders(ctx context.Context) error {
	s.show.title("The shop places orders and schedules each email in the order's transaction")

	first := mail{key: "order-1001", to: "ada@example.test", subject: "Order 1001 is confirmed"}
	if err := s.placeOrder(ctx, 1001, first, nil); err != nil {
		return err
	}

	// A rollback also removes the email.
	second := mail{key: "order-1002", to: "ben@example.test", subject: "Order 1002 is confirmed"}
	if err := s.placeOrder(ctx, 1002, second, errChangedMind); !errors.Is(err, errChangedMind) {
		return fmt.Errorf("expected the order to roll back: %w", err)
	}
	s.show.line("rolled back", second.key, "  (no email is sent)")

	// A retried request returns the same job.
	if err := s.send(ctx, first); err != nil {
		return err
	}

	// A different request cannot use the same key.
	other := mail{key: first.key, to: "eve@example.test", subject: "Other"}
	if _, err := s.client.Schedule(ctx, other.notification()); !errors.Is(err, notifyq.ErrKeyReused) {
		return fmt.Errorf("expected the reused key to be rejected: %w", err)
	}
	s.show.line("rejected", other.key, "  (idempotency key reused for a different request)")

	for _, m := range otherMails() {
		if err := s.send(ctx, m); err != nil {
			return err
		}
	}

	return s.cancel(ctx, "withdrawn")
}

// otherMails returns emails that show priorities, delays, retries and the rate limit.
func otherMails() []mail {
	mails := []mail{
		{key: "newsletter-1", to: "ada@example.test", subject: "News", priority: notifyq.PriorityLow},
		{key: "newsletter-2", to: "ben@example.test", subject: "News", priority: notifyq.PriorityLow},
		{key: "reminder", to: "ada@example.test", subject: "Rate your order", delay: 2 * time.Second},
		{key: "flaky", to: "flaky@example.test", subject: "Your parcel is on its way"},
		{key: "nobody", to: "nobody@example.test", subject: "Your parcel is on its way"},
		{key: "outage", to: "outage@example.test", subject: "Your invoice", attempts: 3},
		{key: "withdrawn", to: "cy@example.test", subject: "Come back", delay: time.Hour},
	}

	for i := range 5 {
		mails = append(mails, mail{key: fmt.Sprintf("alert-%d", i+1), to: "busy@example.test", subject: "Price alert"})
	}

	return append(mails, mail{
		key:      "password-reset",
		to:       "dan@example.test",
		subject:  "Reset your password",
		priority: notifyq.PriorityHigh,
	})
}

func (s *shop) cancel(ctx context.Context, key string) error {
	job, err := s.client.Cancel(ctx, s.jobs[key], notifyq.Operation{Actor: "quickstart", Reason: "campaign ended"})
	if err != nil {
		return err
	}

	if job.Status != notifyq.StatusCancelled {
		return fmt.Errorf("%s is %s", key, job.Status)
	}
	return nil
}

// operate waits until the outage job is dead-lettered, ends the outage, redrives the job and waits for all jobs.
func (s *shop) operate(ctx context.Context, mails *mailing) error {
	if err := s.await(ctx, s.jobs["outage"]); err != nil {
		return err
	}

	mails.repair()
	job, err := s.client.Get(ctx, s.jobs["outage"])
	if err != nil {
		return err
	}

	if job.Status == notifyq.StatusDeadLettered {
		op := notifyq.Operation{Actor: "quickstart", Reason: "the mail server is back up"}
		if _, err := s.client.Redrive(ctx, job.ID, op); err != nil {
			return err
		}
	}

	for _, id := range s.jobs {
		if err := s.await(ctx, id); err != nil {
			return err
		}
	}
	return nil
}

// await polls until the job reaches a terminal status.
func (s *shop) await(ctx context.Context, id uuid.UUID) error {
	ctx, cancel := context.WithTimeoutCause(ctx, time.Minute, fmt.Errorf("job %s did not finish within a minute", id))
	defer cancel()

	ticker := time.NewTicker(20 * time.Millisecond)
	defer ticker.Stop()

	for {
		job, err := s.client.Get(ctx, id)
		if ctx.Err() != nil {
			return context.Cause(ctx)
		}
		if err != nil {
			return err
		}
		if job.Status.Terminal() {
			return nil
		}

		select {
		case <-ctx.Done():
			return context.Cause(ctx)
		case <-ticker.C:
		}
	}
}

// check verifies each job's final status. It is skipped for an external mail server, whose responses may differ.
func (s *shop) check(ctx context.Context, mails *mailing) error {
	if !mails.inProcess() {
		return nil
	}

	want := map[string]notifyq.Status{"nobody": notifyq.StatusFailed, "withdrawn": notifyq.StatusCancelled}
	for key, id := range s.jobs {
		job, err := s.client.Get(ctx, id)
		if err != nil {
			return err
		}

		expected, special := want[key]
		if !special {
			expected = notifyq.StatusSent
		}

		if job.Status != expected {
			return fmt.Errorf("%s ended as %s instead of %s: %s", key, job.Status, expected, job.LastError)
		}
	}

	return nil
}
