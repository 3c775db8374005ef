package docs_test

import (
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/users"
)

// The snippets of docs/guides/inbox.md.
func _(people *users.Client, tx pgx.Tx) {
	token, err := people.Token(ctx, "u42", time.Hour)
	use(token, err)

	via = []users.Via{
		{Channel: users.Inbox},
		{Channel: notifyq.ChannelEmail, Delay: 10 * time.Minute, UnlessRead: true},
	}
	use(via)

	done, err := people.In(tx).Retract(ctx, users.Retraction{Key: "comment-981"})
	use(done, err)

	done, err = people.In(tx).RetractForUser(ctx, "u42", users.Retraction{Group: "project-7"}, notifyq.Operation{Reason: "left"})
	use(done, err)

	page, err := people.Inbox(ctx, "u42", users.InboxParams{Limit: 10})
	changed, err := people.Mark(ctx, "u42", users.Read, users.Selection{UpTo: page.UpTo})
	use(changed, err)
}
