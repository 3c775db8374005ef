package docs_test

import (
	"context"
	"encoding/json"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/apns"
	"github.com/notifyq/notifyq/providers/fcm"
	"github.com/notifyq/notifyq/providers/smtp"
	"github.com/notifyq/notifyq/templates"
	"github.com/notifyq/notifyq/users"
)

// The snippets of docs/guides/users-setup.md and the README.
func _(set *templates.Set, providers map[notifyq.Channel]notifyq.ProviderConfig, setup users.Setup) {
	app, err := users.Open(ctx, pool, users.Setup{
		Config: users.Config{Templates: set, URL: "https://example.com"},
		Worker: notifyq.WorkerConfig{Providers: providers},
		Categories: map[string]users.Declaration{
			"mention": {
				Via:    []users.Via{{Channel: users.Inbox}, {Channel: notifyq.ChannelPush}, {Channel: notifyq.ChannelEmail}},
				Policy: &notifyq.Policy{Unsubscribe: true},
			},
			"account": {
				Via:       []users.Via{{Channel: notifyq.ChannelEmail}},
				Policy:    &notifyq.Policy{Essential: true},
				Templates: []string{"reset", "welcome"}, // the default is the category's name
			},
		},
	})
	app.Mount(mux)               // serves /me/ and /unsubscribe/
	err = app.Run(ctx)           // runs the worker until ctx is cancelled
	setup.Worker.Providers = nil // this process only schedules
	setup.Remote = map[notifyq.Channel]func(json.RawMessage) error{
		notifyq.ChannelEmail: smtp.Check, "PUSH.ios": apns.Check, "PUSH.android": fcm.Check,
	}
	setup.Categories["mention"] = users.Declaration{Policy: &notifyq.Policy{}, Via: []users.Via{
		{Channel: users.Inbox},
		{Channel: notifyq.ChannelEmail, Delay: 10 * time.Minute, UnlessRead: true},
	}}
	use(err, setup)
}

//nolint:errcheck // a snippet
func _(set *templates.Set, providers map[notifyq.Channel]notifyq.ProviderConfig, tx pgx.Tx, watchers []string, data []byte) {
	app, err := users.Open(ctx, pool, users.Setup{
		Config: users.Config{Templates: set, URL: "https://example.com"},
		Worker: notifyq.WorkerConfig{Providers: providers},
		Categories: map[string]users.Declaration{"mention": {
			Via:    []users.Via{{Channel: users.Inbox}, {Channel: notifyq.ChannelPush}, {Channel: notifyq.ChannelEmail}},
			Policy: &notifyq.Policy{Unsubscribe: true},
		}},
	})
	app.Mount(mux) // the inbox, the preference page and unsubscribe links
	go app.Run(ctx)

	_, err = app.Users.In(tx).Notify(ctx, users.Notice{Key: "comment-981", Category: "mention", To: watchers, Data: data})
	check(err)
}

func _(set *templates.Set, clientConfig notifyq.ClientConfig, workerConfig notifyq.WorkerConfig) {
	set.Attach(&clientConfig) // before NewClient
	client, err := notifyq.NewClient(pool, clientConfig)
	people, err := users.New(pool, client, users.Config{Templates: set, URL: "https://example.com"})
	people.Attach(&workerConfig) // once, before NewWorker
	worker, err := notifyq.NewWorker(pool, workerConfig)
	use(worker, err)
}

// The snippets of docs/guides/users.md. Its first program is in usersprogram.
func _(ctx context.Context, people *users.Client, tx pgx.Tx, token string, watchers []string) (_ users.Result, err error) {
	err = people.In(tx).Put(ctx, users.User{
		ID: "u42", Name: "Ann", Locale: "de", TimeZone: "Europe/Berlin",
		Addresses: map[notifyq.Channel]string{notifyq.ChannelEmail: "ann@example.com"},
	})
	err = people.In(tx).AddDevice(ctx, "u42", users.Device{Channel: notifyq.ChannelPush, Token: token})
	result, err := people.In(tx).Notify(ctx, users.Notice{
		Key: "comment-981", Category: "mention", To: watchers,
		Data: json.RawMessage(`{"author":"Ben","issue":"Login fails","comment":"Can you look?","url":"https://tracker.example/issues/7"}`),
	})
	return result, err
}

func _(ctx context.Context, people *users.Client, year int, month time.Month, day int, page []string) (users.Result, error) {
	eight := time.Date(year, month, day, 8, 0, 0, 0, time.UTC)
	result, err := people.Notify(ctx, users.Notice{
		Key: "summary-" + eight.Format(time.DateOnly), Category: "summary", To: page, SendAt: eight, Local: true,
	})
	return result, err
}

// The snippet of docs/guides/personal-data.md.
func _(ctx context.Context, people *users.Client) (notifyq.Erased, error) {
	erased, err := people.Erase(ctx, "u42", notifyq.Operation{Actor: "privacy", Reason: "account deleted"})
	return erased, err
}

// Variables of the snippets about users.
var (
	app   *users.App
	setup users.Setup
	via   []users.Via
)
