package docs_test

import (
	"context"
	"net/http"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/users"
)

// The snippets of docs/guides/preferences.md.
func _(ctx context.Context, client *notifyq.Client, people *users.Client, mux *http.ServeMux) ([]users.Preference, string, error) {
	list, err := people.SetPreferences(ctx, "u42", users.Preference{Category: "mention", Channel: notifyq.ChannelEmail, Enabled: false})
	_, _ = list, err
	list, err = people.SetPreferences(ctx, "u42", users.Preference{Category: users.AllCategories, Channel: notifyq.ChannelSMS})
	_, _ = list, err
	list, err = people.SetPreferences(ctx, "u42", users.Preference{Category: "mention", Channel: users.AllChannels})

	app.Mount(mux) // serves /me/
	link, err := people.PreferencesURL(ctx, "u42")

	setup.Categories["mention"] = users.Declaration{Via: via, Policy: &notifyq.Policy{Unsubscribe: true}}
	return list, link, err
}

// The snippets of docs/guides/user-inbox.md.
func _(ctx context.Context, people *users.Client, mux *http.ServeMux) (int, string, error) {
	err := people.SetCategory(ctx, "mention", users.Category{Via: []users.Via{
		{Channel: users.Inbox},
		{Channel: notifyq.ChannelEmail, Delay: 10 * time.Minute, UnlessRead: true},
	}})

	page, err := people.Inbox(ctx, "u42", users.InboxParams{Limit: 10})
	changed, err := people.Mark(ctx, "u42", users.Read, users.Selection{UpTo: page.UpTo})

	app.Mount(mux) // serves /me/
	token, err := people.Token(ctx, "u42", time.Hour)

	page, err = people.Inbox(ctx, "u42", users.InboxParams{Category: "mention"})
	changed, err = people.Mark(ctx, "u42", users.Read, users.Selection{Group: "issue-7"})
	return changed, token, err
}

func _(ctx context.Context, people *users.Client, tx pgx.Tx, notice users.Notice) (users.Retracted, users.Result, error) {
	done, err := people.In(tx).Retract(ctx, users.Retraction{Key: "comment-981"})

	done, err = people.In(tx).Retract(ctx, users.Retraction{Key: "comment-981"})
	notice.Key = "comment-981-v2"
	result, err := people.In(tx).Notify(ctx, notice)
	return done, result, err
}
