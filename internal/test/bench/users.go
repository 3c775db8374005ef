package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing/fstest"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/templates"
	"github.com/notifyq/notifyq/users"
)

const (
	notifyRatio    = "Notify to ScheduleManyTx"
	slowestInbox   = "slowest page ms"
	slowestArrival = "ms until the last stream has the item"
)

func userMeasurements(o options) []measurement {
	drain := drainer(o.n(200_000, 1000))
	return []measurement{
		{
			name: "notify", what: "one notice to 1,000 users on three channels", figure: notifyRatio, least: true, table: true, atMost: 1,
			contenders: []contender{{"notifyq", task{Do: "notifyq notify", Jobs: o.n(1000, 10)}}},
			targets:    []target{{figure: notifyRatio, atMost: 2}},
		},
		{
			name: "users", what: "drain of jobs that each have their own user", figure: "jobs/s",
			contenders: []contender{
				drain("package users", "notifyq users", nil),
				drain("with templates too", "notifyq templates", nil),
				drain("a hook that does nothing", "notifyq hook", nil),
				drain("plain", "notifyq drain", nil),
			},
			yardstick: "plain",
			targets:   []target{{to: "plain", atLeast: 0.7}, {of: "a hook that does nothing", to: "plain", atLeast: 0.7}},
		},
		{
			name: "newsletter", what: "a notice with 40 KB of variables to 100,000 users", figure: "MB added", least: true, atMost: 1,
			contenders: []contender{{"notifyq", task{Do: "notifyq templates", Jobs: o.n(100_000, 100), PayloadBytes: 40_000}}},
			targets:    []target{{figure: "MB added", atMost: 200}},
		},
		{
			name: "inbox", what: "pages and 5,000 open streams among 5,000,000 inbox items", figure: slowestInbox, least: true, table: true, atMost: 1,
			contenders: []contender{{"notifyq", task{Do: "notifyq inbox", Jobs: o.n(5_000_000, 2000), Clients: o.n(5000, 5)}}},
			targets:    []target{{figure: slowestInbox, atMost: 20}, {figure: slowestArrival, atMost: 2000}},
		},
	}
}

func userTasks() map[string]func(context.Context, task) (figures, error) {
	return map[string]func(context.Context, task) (figures, error){
		"notifyq notify":    measureNotify,
		"notifyq users":     func(ctx context.Context, t task) (figures, error) { return drainUsers(ctx, t, false) },
		"notifyq templates": func(ctx context.Context, t task) (figures, error) { return drainUsers(ctx, t, true) },
		"notifyq hook":      drainWithHook,
		"notifyq inbox":     measureInbox,
	}
}

// audience is a queue with stored users, and a category "news".
type audience struct {
	*queue
	people *users.Client
	ids    []string
}

const usersPerCall = 1000

func openAudience(ctx context.Context, t task, size int, templated bool, via ...users.Via) (*audience, error) {
	q, err := openQueue(ctx, t)
	if err != nil {
		return nil, err
	}
	a, cfg := &audience{queue: q}, users.Config{URL: "https://example.test"}
	if templated {
		if cfg.Templates, err = q.useTemplates(); err != nil {
			return nil, err
		}
	}
	if a.people, err = users.New(q.pool, q.client, cfg); err != nil {
		return nil, err
	}
	all := make([]users.User, size)
	for i := range all {
		all[i] = users.User{ID: fmt.Sprintf("u%d", i), Name: "Ann", TimeZone: "Europe/Berlin", Addresses: addressesOf(i)}
		a.ids = append(a.ids, all[i].ID)
	}
	for page := range slices.Chunk(all, usersPerCall) {
		if err := a.people.Put(ctx, page...); err != nil {
			return nil, err
		}
	}
	return a, a.people.SetCategory(ctx, "news", users.Category{Via: via})
}

func addressesOf(i int) map[notifyq.Channel]string {
	return map[notifyq.Channel]string{notifyq.ChannelEmail: fmt.Sprintf("user%d@example.test", i), notifyq.ChannelSMS: fmt.Sprintf("+49171%07d", i)}
}

// useTemplates replaces q's client with one that checks templates.
func (q *queue) useTemplates() (*templates.Set, error) {
	file := func(parts ...string) *fstest.MapFile {
		var text string
		for part := range slices.Chunk(parts, 2) {
			text += fmt.Sprintf(`{{define %q}}%s{{end}}`, part[0], part[1])
		}
		return &fstest.MapFile{Data: []byte(text)}
	}
	set, err := templates.New(templates.Config{FS: fstest.MapFS{
		"news/email.tmpl": file("subject", "News for {{.User.Name}}", "html",
			`<p>{{.Data.body}}</p>{{with .UnsubscribeURL}}<a href="{{.}}">Unsubscribe</a>{{end}}`),
		"news/sms.tmpl":   file("text", "{{.Data.body}}"),
		"news/push.tmpl":  file("title", "News", "body", "{{.Data.body}}"),
		"news/inbox.tmpl": file("title", "News", "body", "{{.Data.body}}"),
	}})
	if err != nil {
		return nil, err
	}
	var cfg notifyq.ClientConfig
	set.Attach(&cfg)
	q.client, err = notifyq.NewClient(q.pool, cfg)
	return set, err
}

// notify gives a notice to the users, one page at a time.
func (a *audience) notify(ctx context.Context, people *users.Client, n users.Notice, ids []string) error {
	for n.To = range slices.Chunk(ids, usersPerCall) {
		result, err := people.Notify(ctx, n)
		if err != nil || len(result.Unreached)+len(result.Replayed) > 0 {
			return errors.Join(err, fmt.Errorf("%d users unreached and %d replayed", len(result.Unreached), len(result.Replayed)))
		}
	}
	return nil
}

func news(key string, t task) users.Notice {
	return users.Notice{Key: key, Category: "news", Data: json.RawMessage(`{"body":"` + bodyText(t) + `"}`)}
}

// measureNotify alternates between Notify and ScheduleManyTx of the jobs that it stores.
func measureNotify(ctx context.Context, t task) (figures, error) {
	const rounds = 15
	a, err := openAudience(ctx, t, t.Jobs, true,
		users.Via{Channel: notifyq.ChannelEmail}, users.Via{Channel: notifyq.ChannelSMS}, users.Via{Channel: notifyq.ChannelPush})
	if err != nil {
		return nil, err
	}
	defer a.pool.Close()
	for _, id := range a.ids {
		if err := a.people.AddDevice(ctx, id, users.Device{Channel: notifyq.ChannelPush, Token: strings.Repeat("t", 60) + id}); err != nil {
			return nil, err
		}
	}
	if err := a.notify(ctx, a.people, news("model", t), a.ids); err != nil {
		return nil, err
	}
	rows, _ := a.pool.Query(ctx, `select user_id, channel, recipient, payload::text from notifyq.notifications order by id`)
	same, err := pgx.CollectRows(rows, func(row pgx.CollectableRow) (notifyq.Notification, error) {
		n := notifyq.Notification{Category: "news", TimeZone: "Europe/Berlin"}
		return n, row.Scan(&n.User, &n.Channel, &n.Recipient, (*[]byte)(&n.Payload))
	})
	if err != nil {
		return nil, err
	}
	var notices, batches []time.Duration
	timed := func(into *[]time.Duration, do func(pgx.Tx) error) error {
		defer func(began time.Time) { *into = append(*into, time.Since(began)) }(time.Now())
		return pgx.BeginFunc(ctx, a.pool, do)
	}
	for round := range rounds {
		for i := range same {
			same[i].IdempotencyKey = fmt.Sprintf("batch-%d-%d", round, i)
		}
		err := errors.Join(
			timed(&notices, func(tx pgx.Tx) error { return a.notify(ctx, a.people.In(tx), news(fmt.Sprint(round), t), a.ids) }),
			timed(&batches, func(tx pgx.Tx) error { _, err := a.client.ScheduleManyTx(ctx, tx, same); return err }))
		if err != nil {
			return nil, err
		}
	}
	slices.Sort(notices)
	slices.Sort(batches)
	out := figures{"Notify ms": percentile(notices, 0.5), "ScheduleManyTx ms": percentile(batches, 0.5)}
	out[notifyRatio] = out["Notify ms"] / out["ScheduleManyTx ms"]
	return out, a.expect(ctx, "notification_queue", 3*t.Jobs*(1+2*rounds))
}

// drainUsers sends one mail to each of t.Jobs users. It also reports how much the database has grown by the end.
func drainUsers(ctx context.Context, t task, templated bool) (figures, error) {
	a, err := openAudience(ctx, t, t.Jobs, templated, users.Via{Channel: notifyq.ChannelEmail})
	if err != nil {
		return nil, err
	}
	defer a.pool.Close()
	const sizeSQL = `select pg_database_size(current_database())`
	var before, after int64
	n := news("news", t)
	if !templated {
		n.Data, n.Extra = nil, map[notifyq.Channel]json.RawMessage{notifyq.ChannelEmail: notification(t, 0).Payload}
	}
	if err := errors.Join(a.pool.QueryRow(ctx, sizeSQL).Scan(&before), a.notify(ctx, a.people, n, a.ids)); err != nil {
		return nil, err
	}
	out, err := a.drain(ctx, t, a.people.Attach)
	if err != nil {
		return nil, err
	}
	err = a.pool.QueryRow(ctx, sizeSQL).Scan(&after)
	out["MB added"] = float64(after-before) / 1e6
	return out, err
}

// drainWithHook measures the worker's own cost of jobs with a user.
func drainWithHook(ctx context.Context, t task) (figures, error) {
	q, err := openQueue(ctx, t)
	if err != nil {
		return nil, err
	}
	defer q.pool.Close()
	if err := q.fill(ctx, t, 0, func(n *notifyq.Notification) { n.User = n.IdempotencyKey }); err != nil {
		return nil, err
	}
	return q.drain(ctx, t, func(cfg *notifyq.WorkerConfig) {
		cfg.Resolve = func(context.Context, []*notifyq.Target) error { return nil }
	})
}

func (q *queue) drain(ctx context.Context, t task, attach func(*notifyq.WorkerConfig)) (figures, error) {
	m, err := settle(ctx, q.pool, t, "")
	if err != nil {
		return nil, err
	}
	p, out := &counting{}, figures{}
	w, err := q.worker(t, p, attach)
	if err != nil {
		return nil, err
	}
	m.start(ctx)
	stop := running(ctx, w)
	err = emptied(ctx, q.pool, anyJobLeft, func() bool { return p.n.Load() >= int64(t.Jobs) })
	return out, errors.Join(err, m.stop(ctx, t.Jobs, out), stop(), q.check(ctx, t))
}
