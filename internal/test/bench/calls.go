package main

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/httpapi"
	"github.com/notifyq/notifyq/providers/smtp"
	"github.com/notifyq/notifyq/users/api"
)

const unavailable = "% answered 503"

// notifyCalls returns the measurements of how long the sender of a notice waits. No worker runs.
func notifyCalls(o options) []measurement {
	lasting := o.lasting(5*time.Second, 100*time.Millisecond)
	articles := task{Do: "notifyq notices", Jobs: o.n(usersPerCall, 20), Lasting: lasting}
	pdf := articles
	articles.Articles = 200
	articles.ArticleBytes = 200
	pdf.PDFBytes = 1_000_000
	var calls []contender

	for _, c := range []contender{{"pgx", task{Do: "notifyq call"}}, {"database/sql", task{Do: "notifyq call", SQL: true}}, {"river", task{Do: "river call"}}} {
		c.task.Jobs = o.n(10_000, 100)
		c.task.Inbox = true
		c.task.Lasting = lasting
		far := c.task
		far.Far = true
		calls = append(calls, c, contender{c.name + ", far", far})
	}

	return []measurement{
		{
			name:       "notices",
			what:       "POST /notices for 1,000 users",
			figure:     "ms",
			least:      true,
			contenders: []contender{{"200 articles", articles}, {"1 MB PDF", pdf}},
			targets: []target{
				{figure: "ms", atMost: 1000},
				{figure: unavailable, atMost: 0},
				{of: "1 MB PDF", figure: "ms", atMost: 1000},
				{of: "1 MB PDF", figure: unavailable, atMost: 0},
			},
		},
		{
			name:       "notify",
			what:       "Notify for one user with a tenant and an inbox, in the caller's transaction",
			figure:     "ms",
			least:      true,
			contenders: calls,
			targets:    []target{{figure: "round trips", atMost: 3}, {of: "database/sql", figure: "round trips", atMost: 7}},
		},
	}
}

// measureNotices posts one notice after another for t.Lasting. The handler runs in this process, so that it can be profiled.
// It validates payloads, as notifyq-api does for an SMTP channel.
func measureNotices(ctx context.Context, t task) (figures, error) {
	a, err := openAudience(ctx, t, t.Jobs, notifyq.ChannelEmail, notifyq.ClientConfig{
		Payloads: map[notifyq.Channel]func(json.RawMessage) error{notifyq.ChannelEmail: smtp.Check},
	})
	if err != nil {
		return nil, err
	}
	defer a.pool.Close()

	handler, err := api.New(api.Config{
		Users: a.people,
		Config: httpapi.Config{
			Client: a.client,
			Authenticate: func(*http.Request) (httpapi.Identity, error) {
				return httpapi.Identity{Actor: "bench", Scopes: []httpapi.Scope{httpapi.ScopeSchedule}}, nil
			},
		},
	})
	if err != nil {
		return nil, err
	}

	if _, err := settle(ctx, a.pool, t, ""); err != nil {
		return nil, err
	}

	var took []float64
	var stored int
	startProfile()

	for end := time.Now().Add(t.Lasting); time.Now().Before(end); {
		w := httptest.NewRecorder()
		r := a.noticeRequest(ctx, t)
		began := time.Now()
		handler.ServeHTTP(w, r)
		took = append(took, milliseconds(time.Since(began)))

		if w.Code < http.StatusMultipleChoices {
			stored++
		} else if w.Code != http.StatusServiceUnavailable {
			return nil, fmt.Errorf("POST /notices: %d: %.300s", w.Code, w.Body)
		}
	}

	stopProfile()
	out := figures{
		"ms":        median(took),
		"max ms":    slices.Max(took),
		unavailable: 100 * float64(len(took)-stored) / float64(len(took)),
	}

	if stored < len(took) { // a request that timed out may have been stored
		return out, nil
	}

	return out, a.expect(ctx, "notification_queue", stored*t.Jobs)
}

// noticeRequest has new variables and a new attachment each time, so that no request gains from an earlier one.
func (a *audience) noticeRequest(ctx context.Context, t task) *http.Request {
	n := news(rand.Text(), t)
	to, _ := json.Marshal(a.ids) // strings cannot fail
	text := fmt.Appendf(nil, `{"idempotencyKey":%q,"category":%q,"to":%s,"data":%s`, n.Key, n.Category, to, n.Data)
	if extra := n.Extra[notifyq.ChannelEmail]; extra != nil {
		text = fmt.Appendf(text, `,"extra":{"EMAIL":%s}`, extra)
	}

	r := httptest.NewRequestWithContext(ctx, http.MethodPost, "/notices", bytes.NewReader(append(text, '}')))
	r.Header.Set("Content-Type", "application/json")
	return r
}

// caller runs transactions on a pool of its own, which separates their round trips from the library's background queries.
type caller struct {
	pool      *pgxpool.Pool
	wire      roundTrips
	ms, trips []float64 // of each call
}

// time measures one call in a transaction.
func (c *caller) time(call func() error) error {
	before := c.wire.Load()
	began := time.Now()
	err := call()
	c.ms, c.trips = append(c.ms, milliseconds(time.Since(began))), append(c.trips, float64(c.wire.Load()-before))
	return err
}

// repeat runs a transaction for one user after another, and returns the medians of their calls.
func (c *caller) repeat(ctx context.Context, t task, transaction func(user int) error) (figures, error) {
	const warmUp = 10 // prepares and plans the statements
	if _, err := settle(ctx, c.pool, t, ""); err != nil {
		return nil, err
	}

	startProfile()
	defer stopProfile()

	for i, began := 0, time.Now(); i < 2*warmUp || (i < t.Jobs && time.Since(began) < t.Lasting); i++ {
		if err := transaction(i); err != nil {
			return nil, err
		}
	}

	return figures{"ms": median(c.ms[warmUp:]), "round trips": median(c.trips[warmUp:])}, nil
}

func openCaller(ctx context.Context, t task) (c *caller, err error) {
	c = &caller{}
	t.roundTrips = &c.wire
	c.pool, err = openPool(ctx, t)
	return c, err
}

func callNotifyq(ctx context.Context, t task) (figures, error) {
	a, err := openAudience(ctx, t, t.Jobs, notifyq.ChannelEmail, notifyq.ClientConfig{})
	if err != nil {
		return nil, err
	}
	defer a.pool.Close()

	c, err := openCaller(ctx, t)
	if err != nil {
		return nil, err
	}
	defer c.pool.Close()

	db := stdlib.OpenDBFromPool(c.pool)
	defer db.Close()

	out, err := c.repeat(ctx, t, func(i int) error {
		if !t.SQL {
			return pgx.BeginFunc(ctx, c.pool, func(tx pgx.Tx) error {
				return c.time(func() error { return notifyOne(ctx, a.people.In(tx), i) })
			})
		}

		tx, err := db.BeginTx(ctx, nil)
		if err != nil {
			return err
		}

		return errors.Join(c.time(func() error { return notifyOne(ctx, a.people.InSQL(tx), i) }), tx.Commit())
	})

	return out, errors.Join(err, a.expect(ctx, "notification_queue", len(c.ms)), a.expect(ctx, "user_notices where content is not null", len(c.ms)))
}

func callRiver(ctx context.Context, t task) (figures, error) {
	c := &caller{}
	t.roundTrips = &c.wire // a River client that is not started has no background queries
	app, err := openRiverMailer(ctx, t, nil)
	if err != nil {
		return nil, err
	}

	c.pool = app.pool
	defer c.pool.Close()

	return c.repeat(ctx, t, func(i int) error {
		return pgx.BeginFunc(ctx, c.pool, func(tx pgx.Tx) error {
			return c.time(func() error { return app.scheduleOne(ctx, tx, i) })
		})
	})
}

// measureRollback counts the round trips with which a client looks for a commit that never comes, including the pool's pings.
func measureRollback(ctx context.Context, t task) (figures, error) {
	t.roundTrips = &roundTrips{}
	q, err := openQueue(ctx, t)
	if err != nil {
		return nil, err
	}
	defer q.pool.Close()

	conn, err := pgx.Connect(ctx, t.DSN)
	if err != nil {
		return nil, err
	}
	defer func() { _ = conn.Close(ctx) }()

	enqueue := q.enqueuer(t)

	// A committed job prepares the statements.
	if err := errors.Join(pgx.BeginFunc(ctx, conn, func(tx pgx.Tx) error { return enqueue(ctx, tx, 0) }), pause(ctx, 500*time.Millisecond)); err != nil {
		return nil, err
	}

	tx, err := conn.Begin(ctx)
	if err != nil {
		return nil, err
	}

	startProfile()
	defer stopProfile()

	t.roundTrips.Store(0)
	err = errors.Join(enqueue(ctx, tx, 1), tx.Rollback(ctx), pause(ctx, t.Lasting))
	return figures{"queries": float64(t.roundTrips.Load())}, err
}
