package docs_test

import (
	"encoding/json"
	"net/http"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/apns"
	"github.com/notifyq/notifyq/providers/smtp"
	"github.com/notifyq/notifyq/users"
)

// The snippets of docs/guides/users.md.
func _(tx pgx.Tx, notice users.Notice, token string) {
	people := app.Users // stores and notifies users
	client := app.Queue // the *notifyq.Client, for jobs, delivery reports and the console
	mux := http.NewServeMux()
	app.Mount(mux) // adds /me/ and /unsubscribe/
	use(client)

	setup.Categories = map[string]users.Declaration{
		"comment": {
			Via:    []users.Via{{Channel: users.Inbox}, {Channel: notifyq.ChannelEmail, Digest: 15 * time.Minute}},
			Policy: &notifyq.Policy{Unsubscribe: true}, // needs Config.URL
		},
		"account": {
			Via:       []users.Via{{Channel: notifyq.ChannelEmail}},
			Priority:  notifyq.PriorityHigh,
			Sensitive: true,                             // the links in these mails are secret
			Policy:    &notifyq.Policy{Essential: true}, // users cannot opt out
			Templates: []string{"reset", "verify"},      // the default is the category's name
		},
	}

	result, err := people.In(tx).Notify(ctx, notice)
	use(result, err)

	err = people.AddDevice(ctx, "u42", users.Device{Channel: "PUSH.ios", Token: token})
	check(err)

	setup.Worker.Providers = nil // this process delivers no jobs
	setup.Remote = map[notifyq.Channel]func(json.RawMessage) error{notifyq.ChannelEmail: smtp.Check, "PUSH.ios": apns.Check}
}

// Variables of the snippets about users.
var (
	app   *users.App
	setup users.Setup
	via   []users.Via
)
