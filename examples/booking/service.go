package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/message"
	"github.com/notifyq/notifyq/unsubscribe"
)

// studio is one tenant of the booking service. Its client comes from Client.ForTenant.
type studio struct{ queue *notifyq.Client }

type customer struct {
	id       string
	email    string
	phone    string
	device   string
	zone     string
	language string
}

type booking struct {
	id       string
	version  int // grows with every change
	customer customer
	startsAt time.Time
}

type login struct {
	id        string
	code      string
	customer  customer
	expiresAt time.Time
}

// remind schedules a booking's reminder, or moves it. Call it in the transaction that creates or changes the booking.
func (s studio) remind(ctx context.Context, tx pgx.Tx, b booking) error {
	payload, err := json.Marshal(reminder{Language: b.customer.language, StartsAt: b.startsAt})
	if err != nil {
		return err
	}

	_, err = s.queue.ScheduleTx(ctx, tx, notifyq.Notification{
		IdempotencyKey: fmt.Sprint("reminder-", b.id, "-", b.version),
		Group:          "booking-" + b.id,
		Replace:        true,
		Channel:        notifyq.ChannelEmail,
		Recipient:      b.customer.email,
		Payload:        payload,
		Category:       "reminder",
		TimeZone:       b.customer.zone,
		SendAt:         b.startsAt.Add(-2 * time.Hour),
		ExpiresAt:      b.startsAt,
	})

	return err
}

// cancelReminder also prevents a retry of an attempt that is running.
func (s studio) cancelReminder(ctx context.Context, tx pgx.Tx, b booking) error {
	_, err := s.queue.Group("booking-"+b.id).CancelTx(ctx, tx, notifyq.Operation{})
	return err
}

// sendNewsletter is safe to repeat with the same list after an error.
func (s studio) sendNewsletter(ctx context.Context, issue string, payload json.RawMessage, to []customer) ([]notifyq.Scheduled, error) {
	mails := make([]notifyq.Notification, len(to))
	for i, c := range to {
		mails[i] = notifyq.Notification{
			IdempotencyKey: fmt.Sprint(issue, "-", i),
			Group:          issue,
			Category:       "marketing",
			Priority:       notifyq.PriorityLow,
			Channel:        notifyq.ChannelEmail,
			Recipient:      c.email,
			Payload:        payload,
		}
	}

	// An error in one batch does not stop the others.
	var all []notifyq.Scheduled
	var errs []error
	for batch := range slices.Chunk(mails, notifyq.MaxBatch) {
		scheduled, err := s.queue.ScheduleMany(ctx, batch)
		if err != nil {
			errs = append(errs, err)
		}
		all = append(all, scheduled...)
	}

	return all, errors.Join(errs...)
}

func (s studio) stopNewsletter(ctx context.Context, issue string) (notifyq.GroupProgress, error) {
	group := s.queue.Group(issue)
	if _, err := group.Cancel(ctx, notifyq.Operation{Reason: "wrong price"}); err != nil {
		return notifyq.GroupProgress{}, err
	}
	return group.Progress(ctx)
}

// setPolicies stores the defaults for all studios: one marketing SMS a day and none at night, and login codes at any time.
func setPolicies(ctx context.Context, operator *notifyq.Client) error {
	err := operator.Policies().Set(ctx, "marketing", notifyq.Policy{
		Unsubscribe: true,
		Limits:      []notifyq.CategoryLimit{{Channel: notifyq.ChannelSMS, Max: 1, Window: 24 * time.Hour, Drop: true}},
		QuietHours:  []notifyq.QuietHours{{Channel: notifyq.ChannelSMS, From: "21:00", Until: "08:00"}},
		TimeZone:    "Europe/London", // for recipients without one
	}, notifyq.Operation{})
	if err != nil {
		return err
	}
	return operator.Policies().Set(ctx, "login", notifyq.Policy{Essential: true}, notifyq.Operation{})
}

const unsubscribeURL = "https://booking.example/unsubscribe"

// publicRoutes serves the unsubscribe links of all studios.
func publicRoutes(operator *notifyq.Client) http.Handler {
	mux := http.NewServeMux()
	mux.Handle("/unsubscribe/", unsubscribe.Handler(operator, unsubscribe.Options{
		Describe: func(s notifyq.Subscription) string { return "the " + s.Tenant + " studio's news" },
	}))
	return mux
}

func (s studio) sendOffer(ctx context.Context, key string, c customer) (notifyq.Scheduled, error) {
	return s.queue.Schedule(ctx, notifyq.Notification{
		IdempotencyKey: key,
		Category:       "marketing",
		TimeZone:       c.zone,
		Channel:        notifyq.ChannelSMS,
		Recipient:      c.phone,
		Payload:        []byte(`{"text":"Half price on Friday"}`),
	})
}

func (s studio) sendLoginCode(ctx context.Context, l login) (notifyq.Scheduled, error) {
	payload, err := message.SMS{Text: "Your code is " + l.code}.Payload()
	if err != nil {
		return notifyq.Scheduled{}, err
	}

	return s.queue.Schedule(ctx, notifyq.Notification{
		IdempotencyKey: "login-" + l.id,
		Category:       "login",
		Sensitive:      true,
		Priority:       notifyq.PriorityHigh,
		Channel:        notifyq.ChannelSMS,
		Recipient:      l.customer.phone,
		Payload:        payload,
		ExpiresAt:      l.expiresAt,
	})
}

// offerPlace sends a push, or an SMS if the push fails or is not sent within five seconds.
func (s studio) offerPlace(ctx context.Context, key string, c customer) (notifyq.Scheduled, error) {
	payload := []byte(`{"text":"A place is free in today's class"}`)
	return s.queue.Schedule(ctx, notifyq.Notification{
		IdempotencyKey: key,
		Channel:        notifyq.ChannelPush,
		Recipient:      c.device,
		Payload:        payload,
		Fallback: &notifyq.Fallback{
			After:     5 * time.Second,
			Channel:   notifyq.ChannelSMS,
			Recipient: c.phone,
			Payload:   payload,
		},
	})
}

// notifyOfComment collects ten minutes of comments in one mail.
func (s studio) notifyOfComment(ctx context.Context, tx pgx.Tx, id int, c customer, text string) error {
	payload, err := json.Marshal(comment{Text: text})
	if err != nil {
		return err
	}

	_, err = s.queue.ScheduleTx(ctx, tx, notifyq.Notification{
		IdempotencyKey: fmt.Sprint("comment-", id),
		Channel:        notifyq.ChannelEmail,
		Recipient:      c.email,
		Payload:        payload,
		Digest:         &notifyq.Digest{Key: "comments", Window: 10 * time.Minute},
	})
	return err
}

// scheduleReport schedules the next weekly report. Call it at least once a week, from any number of processes.
func (s studio) scheduleReport(ctx context.Context, owner customer, localNow time.Time) (notifyq.Scheduled, error) {
	at := next(localNow, 9)
	for at.Weekday() != time.Monday {
		at = next(at, 9)
	}

	return s.queue.Schedule(ctx, notifyq.Notification{
		IdempotencyKey: "report-" + owner.id + "-" + at.Format(time.DateOnly),
		SendAt:         at,
		Channel:        notifyq.ChannelEmail,
		Recipient:      owner.email,
		Payload:        []byte(`{"subject":"Your week","text":"Your report is ready."}`),
	})
}

// next returns when the clocks in t's zone next show the given hour.
func next(t time.Time, hour int) time.Time {
	year, month, day := t.Date()
	if t.Hour() >= hour {
		day++
	}
	return time.Date(year, month, day, hour, 0, 0, 0, t.Location())
}
