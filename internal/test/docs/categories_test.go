package docs_test

import (
	"context"
	"time"

	"github.com/notifyq/notifyq"
)

// The snippet of docs/guides/categories.md.
func _(ctx context.Context, client *notifyq.Client) error {
	err := client.Policies().Set(ctx, "marketing", notifyq.Policy{
		Limits: []notifyq.CategoryLimit{{Channel: notifyq.ChannelSMS, Max: 2, Window: 24 * time.Hour}},
		QuietHours: []notifyq.QuietHours{
			{From: "21:00", Until: "08:00"},
			{From: "00:00", Until: "24:00", Days: []time.Weekday{time.Sunday}},
		},
		TimeZone: "Europe/Berlin",
	}, notifyq.Operation{Actor: "deploy"})
	return err
}
