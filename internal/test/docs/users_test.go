package docs_test

import (
	"context"
	"encoding/json"
	"os"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/templates"
	"github.com/notifyq/notifyq/users"
)

// The snippets of docs/guides/users.md.
//
//nolint:errcheck // a snippet
func _(ctx context.Context, pool *pgxpool.Pool, clientConfig notifyq.ClientConfig, workerConfig notifyq.WorkerConfig) error {
	set, err := templates.New(templates.Config{FS: os.DirFS("templates")})
	set.Attach(&clientConfig) // before NewClient, so that the client's validators see rendered payloads
	client, err := notifyq.NewClient(pool, clientConfig)

	people, err := users.New(pool, client, users.Config{Templates: set, URL: "https://example.com"})
	people.Attach(&workerConfig) // before NewWorker, so that the worker checks users and renders templates
	worker, err := notifyq.NewWorker(pool, workerConfig)

	err = people.SetCategory(ctx, "mention", users.Category{Via: []users.Via{
		{Channel: users.Inbox},
		{Channel: notifyq.ChannelPush},
		{Channel: notifyq.ChannelEmail, Delay: 10 * time.Minute, UnlessRead: true},
	}})
	go people.Run(ctx) // deletes old inbox items and dead device tokens
	go worker.Run(ctx)
	return err
}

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
