package docs_test

import (
	"context"
	"encoding/json"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/templates"
	"github.com/notifyq/notifyq/users"
)

// The snippets of docs/guides/users.md.
func _(ctx context.Context, pool *pgxpool.Pool, client *notifyq.Client, set *templates.Set, workerConfig notifyq.WorkerConfig) error {
	people, err := users.New(pool, client, users.Config{Templates: set, URL: "https://example.com"})
	err = people.SetCategory(ctx, "mention", users.Category{Via: []users.Via{
		{Channel: users.Inbox},
		{Channel: notifyq.ChannelPush},
		{Channel: notifyq.ChannelEmail, Delay: 10 * time.Minute, UnlessRead: true},
	}})
	people.Attach(&workerConfig)
	go people.Run(ctx) //nolint:errcheck // a snippet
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

func _(ctx context.Context, people *users.Client) (notifyq.Erased, error) {
	erased, err := people.Erase(ctx, "u42", notifyq.Operation{Actor: "privacy", Reason: "account deleted"})
	return erased, err
}
