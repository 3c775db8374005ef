package docs_test

import (
	"context"
	"encoding/json"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/users"
)

// The snippets of docs/guides/digests.md.

var _ = users.Setup{
	Categories: map[string]users.Declaration{
		"comment": {
			Via:    []users.Via{{Channel: users.Inbox}, {Channel: notifyq.ChannelEmail, Digest: 15 * time.Minute}},
			Policy: &notifyq.Policy{},
		},
	},
}

func _(notification *notifyq.Notification) {
	notification.Digest = &notifyq.Digest{Key: "post-42", Window: 15 * time.Minute}
}

func _(cfg *notifyq.WorkerConfig, summarize func([]struct{ Author, Text string }) (json.RawMessage, error)) {
	cfg.Prepare = func(_ context.Context, d *notifyq.Delivery) error {
		comments, err := notifyq.DecodeItems[struct{ Author, Text string }](d.Items)
		if err != nil {
			return err
		}
		if len(comments) == 0 { // other jobs have no items
			return nil
		}

		d.Payload, err = summarize(comments) // your code
		return err
	}
}
