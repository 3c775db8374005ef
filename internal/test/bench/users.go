package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"testing/fstest"

	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/smtp"
	"github.com/notifyq/notifyq/templates"
	"github.com/notifyq/notifyq/users"
)

// audience is a queue with stored users, and a category "news" with templates and unsubscribe links.
type audience struct {
	*queue
	people *users.Client // restricted to the users' tenant, if they have one
	attach func(*notifyq.WorkerConfig)
	ids    []string
}

const usersPerCall = 1000

func openAudience(ctx context.Context, t task, size int, channel notifyq.Channel, cfg notifyq.ClientConfig) (*audience, error) {
	q, err := openQueue(ctx, t)
	if err != nil {
		return nil, err
	}
	set, err := templates.New(templates.Config{FS: fstest.MapFS{
		"news/email.tmpl": {Data: []byte(`{{define "subject"}}` + mailSubject + `{{.User.Name}}{{end}}{{define "html"}}` + mailHTML() + `{{end}}`)},
		"news/inbox.tmpl": {Data: []byte(`{{define "title"}}News{{end}}{{define "body"}}Read edition {{.Data.Edition}}.{{end}}`)},
	}})
	if err != nil {
		return nil, err
	}
	set.Attach(&cfg)
	if q.client, err = notifyq.NewClient(q.pool, cfg); err != nil {
		return nil, err
	}
	people, err := users.New(q.pool, q.client, users.Config{URL: siteURL, Templates: set})
	if err != nil {
		return nil, err
	}
	a, via := &audience{queue: q, people: people, attach: people.Attach}, []users.Via{{Channel: channel}}
	if t.Inbox {
		a.people, via = people.ForTenant("acme"), append(via, users.Via{Channel: users.Inbox})
	}
	return a, errors.Join(a.putUsers(ctx, size), people.SetCategory(ctx, "news", users.Category{Via: via}),
		q.client.Policies().Set(ctx, "news", notifyq.Policy{Unsubscribe: true}, notifyq.Operation{}))
}

func (a *audience) putUsers(ctx context.Context, size int) error {
	all := make([]users.User, size)
	for i := range all {
		all[i] = users.User{ID: userID(i), Name: userName(i), Addresses: map[notifyq.Channel]string{notifyq.ChannelEmail: userAddress(i)}}
		a.ids = append(a.ids, all[i].ID)
	}
	for page := range slices.Chunk(all, usersPerCall) {
		if err := a.people.Put(ctx, page...); err != nil {
			return err
		}
	}
	return nil
}

// notify gives a notice to the users, one page at a time.
func notify(ctx context.Context, people *users.Client, n users.Notice, ids []string) error {
	for n.To = range slices.Chunk(ids, usersPerCall) {
		result, err := people.Notify(ctx, n)
		if err != nil || len(result.Unreached)+len(result.Replayed) > 0 {
			return errors.Join(err, fmt.Errorf("%d users unreached and %d replayed", len(result.Unreached), len(result.Replayed)))
		}
	}
	return nil
}

// notifyOne gives the i-th user a notice of their own.
func notifyOne(ctx context.Context, people *users.Client, i int) error {
	return notify(ctx, people, news(fmt.Sprint("order-", i), task{}), []string{userID(i)})
}

func news(key string, t task) users.Notice {
	data, _ := json.Marshal(newVariables(key, t)) // strings cannot fail
	return users.Notice{Key: key, Category: "news", Data: data}
}

// observedSMTP reports the result of each delivery.
type observedSMTP struct {
	*smtp.Provider
	sent sentFunc
}

func (p observedSMTP) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	receipt, err := p.Provider.Deliver(ctx, d)
	p.sent(d.Recipient, err)
	return receipt, err
}

func openNotifyqMailer(ctx context.Context, t task, sent sentFunc) (*mailer, error) {
	a, err := openAudience(ctx, t, t.Jobs, notifyq.ChannelEmail, notifyq.ClientConfig{})
	if err != nil {
		return nil, err
	}
	p, err := smtp.New(smtp.Config{Host: "127.0.0.1", Port: t.SMTPPort, TLS: smtp.TLSNone, From: smtpSender})
	if err != nil {
		return nil, err
	}
	w, err := a.worker(task{Concurrency: mailConnections, Untuned: true}, observedSMTP{p, sent}, a.attach)
	return &mailer{
		pool: a.pool, unfinished: anyJobLeft,
		scheduleAll: func(ctx context.Context) error { return notify(ctx, a.people, news("news", t), a.ids) },
		scheduleOne: func(ctx context.Context, tx pgx.Tx, i int) error { return notifyOne(ctx, a.people.In(tx), i) },
		start:       func(ctx context.Context) (func() error, error) { return running(ctx, w), nil },
	}, err
}
