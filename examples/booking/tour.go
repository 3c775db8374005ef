package main

import (
	"context"
	"errors"
	"fmt"
	"log"
	"net/http"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/notifyqtest"
)

var guest = customer{
	id:       "7",
	email:    "guest@example.com",
	phone:    "+15550100",
	device:   "device-1",
	zone:     "Europe/Berlin",
	language: "de",
}

// tour plays each scene with the test helpers, so that days pass in an instant. A real service calls Worker.Run instead.
type tour struct {
	studio
	pool   *pgxpool.Pool
	schema string
	out    *log.Logger
	zone   *time.Location
	site   http.Handler
	last   notifyq.Delivery

	// fault, if set, replaces the provider's next call.
	fault func() error
}

func play(ctx context.Context, pool *pgxpool.Pool, schema string, out *log.Logger) error {
	operator, err := notifyq.NewClient(pool, notifyq.ClientConfig{Schema: schema})
	if err != nil {
		return err
	}

	zone, err := time.LoadLocation(guest.zone)
	if err != nil {
		return err
	}

	if err := setPolicies(ctx, operator); err != nil {
		return err
	}

	t := &tour{
		studio: studio{queue: operator.ForTenant("yoga")},
		pool:   pool,
		schema: schema,
		out:    out,
		zone:   zone,
		site:   publicRoutes(operator),
	}

	scenes := []func(context.Context) error{
		t.move,
		t.cancel,
		t.newsletter,
		t.bounce,
		t.unsubscribe,
		t.night,
		t.fallback,
		t.digest,
		t.report,
	}
	for _, scene := range scenes {
		if err := scene(ctx); err != nil {
			return err
		}
	}
	return nil
}

// after moves time forward and delivers what is then due.
func (t *tour) after(ctx context.Context, d time.Duration) error {
	if err := notifyqtest.Advance(ctx, t.pool, t.schema, d); err != nil {
		return err
	}

	p := notifyq.ProviderConfig{Provider: t}
	return notifyqtest.RunDue(ctx, t.pool, notifyq.WorkerConfig{
		Schema:         t.schema,
		Prepare:        prepare,
		UnsubscribeURL: unsubscribeURL,
		Providers: map[notifyq.Channel]notifyq.ProviderConfig{
			notifyq.ChannelEmail: p,
			notifyq.ChannelSMS:   p,
			notifyq.ChannelPush:  p,
		},
	})
}

func (t *tour) Deliver(_ context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	if fault := t.fault; fault != nil {
		t.fault = nil
		err := fault()
		t.out.Printf("  %s failed: %v", d.Channel, err)
		return notifyq.Receipt{}, err
	}

	t.last = d
	t.out.Printf("  %s %s", d.Channel, d.Payload)
	return notifyq.Receipt{}, nil
}

func (t *tour) move(ctx context.Context) error {
	t.out.Print("A class moves from 10:00 to 15:00 and back: one reminder")

	tomorrow := next(time.Now().In(t.zone), 0)
	for version, hour := range []int{10, 15, 10} {
		b := booking{id: "1", version: version, customer: guest, startsAt: next(tomorrow, hour)}
		if err := t.book(ctx, b); err != nil {
			return err
		}
	}

	if err := t.after(ctx, time.Until(next(tomorrow, 9))); err != nil {
		return err
	}
	return t.after(ctx, 5*time.Hour)
}

// book stands for the transaction that creates or changes a booking.
func (t *tour) book(ctx context.Context, b booking) error {
	return pgx.BeginFunc(ctx, t.pool, func(tx pgx.Tx) error {
		return t.remind(ctx, tx, b)
	})
}

func (t *tour) cancel(ctx context.Context) error {
	t.out.Print("A booking is cancelled during an attempt: no retry")

	b := booking{id: "2", customer: guest, startsAt: time.Now().Add(time.Hour)}
	t.fault = func() error {
		err := pgx.BeginFunc(ctx, t.pool, func(tx pgx.Tx) error {
			return t.cancelReminder(ctx, tx, b)
		})
		return errors.Join(errors.New("503"), err)
	}

	if err := t.book(ctx, b); err != nil {
		return err
	}
	return t.after(ctx, time.Second)
}

func (t *tour) newsletter(ctx context.Context) error {
	t.out.Print("A newsletter is stopped with one call")
	readers := make([]customer, 500)
	for i := range readers {
		readers[i].email = fmt.Sprintf("reader%d@example.com", i)
	}

	if _, err := t.sendNewsletter(ctx, "news-12", []byte(`{"subject":"News","text":"New classes"}`), readers); err != nil {
		return err
	}

	progress, err := t.stopNewsletter(ctx, "news-12")
	if err != nil {
		return err
	}

	t.out.Printf("  %d of %d cancelled", progress.Cancelled, progress.Total)
	return t.after(ctx, time.Second)
}

func (t *tour) night(ctx context.Context) error {
	t.out.Print("At 23:00, two offers wait and a login code does not")
	now, err := notifyqtest.Now(ctx, t.pool, t.schema)
	if err != nil {
		return err
	}

	tonight := next(now.In(t.zone), 23)
	if err := t.after(ctx, tonight.Sub(now)); err != nil {
		return err
	}

	for _, key := range []string{"offer-1", "offer-2"} {
		if _, err := t.sendOffer(ctx, key, guest); err != nil {
			return err
		}
	}

	_, err = t.sendLoginCode(ctx, login{
		id:        "1",
		code:      "123456",
		customer:  guest,
		expiresAt: time.Now().Add(5 * time.Minute),
	})
	if err != nil {
		return err
	}

	if err := t.after(ctx, time.Second); err != nil {
		return err
	}

	t.out.Print("In the morning, the daily limit lets one offer through")
	return t.after(ctx, 11*time.Hour)
}

func (t *tour) fallback(ctx context.Context) error {
	t.out.Print("Push, else SMS")
	t.fault = func() error { return notifyq.Permanent(errors.New("the app was uninstalled")) }
	if _, err := t.offerPlace(ctx, "place-1", guest); err != nil {
		return err
	}

	return t.after(ctx, time.Second)
}

func (t *tour) digest(ctx context.Context) error {
	t.out.Print("Twenty comments, one mail")
	for id := 1; id <= 20; id++ {
		err := pgx.BeginFunc(ctx, t.pool, func(tx pgx.Tx) error {
			return t.notifyOfComment(ctx, tx, id, guest, fmt.Sprint("comment ", id))
		})
		if err != nil {
			return err
		}
	}
	return t.after(ctx, 10*time.Minute)
}

func (t *tour) report(ctx context.Context) error {
	t.out.Print("The weekly report")

	report, err := t.scheduleReport(ctx, guest, time.Now().In(t.zone))
	if err != nil {
		return err
	}

	t.out.Print("  due on ", report.Job.ScheduledAt.In(t.zone).Format("Monday at 15:04"))
	return t.after(ctx, 8*24*time.Hour)
}
