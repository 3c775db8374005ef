package docs_test

import (
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/recipients"
)

// The snippets of docs/guides/schedule.md.

func _(order struct {
	ID       string
	Email    string
	PlacedAt time.Time
},
) {
	_, err := client.Schedule(ctx, notifyq.Notification{
		IdempotencyKey: "reminder-" + order.ID,
		Recipient:      order.Email,
		Channel:        notifyq.ChannelEmail,
		Payload:        payload,
		SendAt:         order.PlacedAt.Add(24 * time.Hour),
		ExpiresAt:      order.PlacedAt.Add(72 * time.Hour),
	})
	check(err)
}

func _(confirmation notifyq.Notification) {
	err := pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		if err := placeOrder(ctx, tx, order); err != nil {
			return err
		}
		_, err := client.ScheduleTx(ctx, tx, confirmation)
		return err // the email is queued only if the transaction commits
	})
	check(err)
}

func _() {
	germany := recipients.Config{Country: "DE"} // for national phone numbers
	client, err := notifyq.NewClient(pool, notifyq.ClientConfig{
		Recipients: map[notifyq.Channel]func(string) (string, error){
			notifyq.ChannelEmail: recipients.Email,
			notifyq.ChannelSMS:   recipients.E164(germany),
		},
		RecipientKey: recipients.Keys(germany),
	})
	use(client, err)
}
