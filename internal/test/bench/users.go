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
	notifyqmessage "github.com/notifyq/notifyq/message"
	"github.com/notifyq/notifyq/providers/smtp"
	"github.com/notifyq/notifyq/templates"
	"github.com/notifyq/notifyq/users"
)

// audience is a queue with stored users, and a category "news" with templates and unsubscribe links.
type audience struct {
	*queue
	root   *users.Client
	people *users.Client // restricted to the users' tenant, if they have one
	attach func(*notifyq.WorkerConfig)
	ids    []string
}

const (
	usersPerCall   = 1000
	audienceTenant = "acme"
)

func openAudience(ctx context.Context, t task, size int, channel notifyq.Channel, cfg notifyq.ClientConfig) (*audience, error) {
	q, err := openQueue(ctx, t)
	if err != nil {
		return nil, err
	}

	f := featureOf(t)
	email := `{{define "subject"}}` + mailSubject + `{{.User.Name}}{{end}}{{define "html"}}` + mailHTML() + `{{end}}` + f.parts
	files := templates.Config{FS: fstest.MapFS{
		"news/email.tmpl": {Data: []byte(email)},
		"news/inbox.tmpl": {Data: []byte(`{{define "title"}}News{{end}}{{define "body"}}Read edition {{.Data.Edition}}.{{end}}`)},
		"news/sms.tmpl":   {Data: []byte(`Read edition {{.Data.Edition}}.`)},
	}}

	apply(f.templates, &files)
	set, err := templates.New(files)
	if err != nil {
		return nil, err
	}

	apply(f.client, &cfg)
	set.Attach(&cfg)

	q.client, err = notifyq.NewClient(q.pool, cfg)
	if err != nil {
		return nil, err
	}

	people, err := users.New(q.pool, q.client, users.Config{URL: siteURL, Templates: set})
	if err != nil {
		return nil, err
	}

	a := &audience{queue: q, root: people, people: people, attach: people.Attach}
	if t.Inbox {
		a.people = people.ForTenant(audienceTenant)
	}

	var via users.Via
	apply(f.via, &via)
	return a, errors.Join(a.putUsers(ctx, size, via.Fallback), a.storeRules(ctx, t, channel))
}

// putUsers gives each user a mailbox, and a number on the fallback channel if there is one.
func (a *audience) putUsers(ctx context.Context, size int, fallback notifyq.Channel) error {
	all := make([]users.User, size)
	for i := range all {
		all[i] = newUser(i)
		if fallback != "" {
			all[i].Addresses[fallback] = fmt.Sprintf("+1202%07d", i)
		}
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
	n := users.Notice{Key: key, Category: "news", Data: data}
	if t.PDFBytes > 0 {
		extra, _ := json.Marshal(notifyqmessage.Email{Attachments: []notifyqmessage.Attachment{{Name: pdfName, Content: newPDF(t.PDFBytes)}}})
		n.Extra = map[notifyq.Channel]json.RawMessage{notifyq.ChannelEmail: extra}
	}

	apply(featureOf(t).notice, &n)
	return n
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

	w, err := a.worker(task{Concurrency: mailConnections, Untuned: true}, observedSMTP{p, sent},
		func(cfg *notifyq.WorkerConfig) { apply(featureOf(t).worker, cfg) }, a.attach)
	return &mailer{
		pool:        a.pool,
		unfinished:  anyJobLeft,
		scheduleAll: func(ctx context.Context) error { return notify(ctx, a.people, news("news", t), a.ids) },
		scheduleOne: func(ctx context.Context, tx pgx.Tx, i int) error { return notifyOne(ctx, a.people.In(tx), i) },
		start:       func(ctx context.Context) (func() error, error) { return running(ctx, w), nil },
	}, err
}
