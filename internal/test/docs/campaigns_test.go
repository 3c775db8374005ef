package docs_test

import (
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq"
)

// The snippets of docs/guides/campaigns.md.

type versionedBooking struct {
	ID      string
	Email   string
	Version int
	Start   time.Time
}

func _(tx pgx.Tx, booking versionedBooking) {
	_, err := client.ScheduleTx(ctx, tx, notifyq.Notification{
		IdempotencyKey: fmt.Sprintf("reminder-%s-v%d", booking.ID, booking.Version),
		Group:          "booking-" + booking.ID,
		Replace:        true,
		Recipient:      booking.Email,
		Channel:        notifyq.ChannelEmail,
		Payload:        payload,
		SendAt:         booking.Start.Add(-24 * time.Hour),
		ExpiresAt:      booking.Start,
	})
	check(err)

	_, err = client.Group("booking-"+booking.ID).CancelTx(ctx, tx, notifyq.Operation{Reason: "booking cancelled"})
	check(err)
}

func _(userID, address string, monday time.Time, userZone *time.Location) {
	_, err := client.Schedule(ctx, notifyq.Notification{
		IdempotencyKey: "report-" + userID + "-" + monday.Format(time.DateOnly),
		Recipient:      address,
		Channel:        notifyq.ChannelEmail,
		Payload:        payload,
		SendAt:         time.Date(monday.Year(), monday.Month(), monday.Day(), 9, 0, 0, 0, userZone),
	})
	check(err)
}
