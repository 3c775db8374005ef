package docs_test

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/message"
	"github.com/notifyq/notifyq/notifyqtest"
)

func _(ctx context.Context, client *notifyq.Client, tx pgx.Tx) error {
	_, err := client.ScheduleTx(ctx, tx, notifyq.Notification{
		IdempotencyKey: "comment-981-ann",
		Recipient:      "ann@example.com",
		Channel:        notifyq.ChannelEmail,
		Payload:        json.RawMessage(`{"subject":"New comment","text":"Looks good","author":"Ben"}`),
		Digest:         &notifyq.Digest{Key: "post-42", Window: 15 * time.Minute},
	})
	return err
}

func _(cfg *notifyq.WorkerConfig) {
	cfg.Prepare = func(_ context.Context, d *notifyq.Delivery) error {
		comments, err := notifyq.DecodeItems[struct{ Author, Text string }](d.Items)
		if err != nil || len(comments) == 0 { // other jobs have no items
			return err
		}
		var text strings.Builder
		for _, c := range comments {
			fmt.Fprintf(&text, "%s wrote: %s\n", c.Author, c.Text)
		}
		d.Payload, err = message.Email{Subject: "New comments", Text: text.String()}.Payload()
		return err
	}
}

func _(ctx context.Context, t *testing.T, pool *pgxpool.Pool, cfg notifyq.WorkerConfig, provider *notifyqtest.Provider, reminder notifyq.Notification) {
	cfg.Schema = notifyqtest.NewSchema(t, pool)
	client, err := notifyq.NewClient(pool, notifyq.ClientConfig{Schema: cfg.Schema})
	require.NoError(t, err)

	reminder.SendAt = time.Now().Add(24 * time.Hour)
	_, err = client.Schedule(ctx, reminder)
	require.NoError(t, err)

	require.NoError(t, notifyqtest.Advance(ctx, pool, cfg.Schema, 25*time.Hour))
	require.NoError(t, notifyqtest.RunDue(ctx, pool, cfg))
	require.Len(t, provider.Deliveries(), 1)
}
