package docs_test

import (
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq"
)

type versionedBooking struct {
	ID, Email string
	Version   int
	Start     time.Time
}

func moveReminder(tx pgx.Tx, booking versionedBooking) {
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
}

func cancelReminder(tx pgx.Tx, booking versionedBooking) {
	_, err := client.Group("booking-"+booking.ID).CancelTx(ctx, tx, notifyq.Operation{Reason: "booking cancelled"})
	check(err)
}

func pauseCampaign() {
	news := client.ForTenant("shop").Group("news-12")
	check(news.Pause(ctx, notifyq.Operation{Actor: "ann", Reason: "broken link"}))

	progress, err := news.Progress(ctx)
	check(err)
	fmt.Println(progress.Sent, "of", progress.Total, "sent")
}

func pauseCampaignInAllTenants() {
	done, err := client.Group("news-12").InAllTenants().SetPaused(ctx, true, notifyq.Operation{Reason: "broken link"})
	check(err)
	fmt.Println(done.Tenants, "tenants", done.Warning)
}

var _ = []any{moveReminder, cancelReminder, pauseCampaign, pauseCampaignInAllTenants}
