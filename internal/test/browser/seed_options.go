package main

import (
	"context"
	"errors"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
)

// seedOptions adds suppressions, category policies, a paused group, a sensitive job with a fallback, and a digest item.
func (m *incident) seedOptions(ctx context.Context) error {
	retail := m.client.ForTenant("retail")
	op := notifyq.Operation{Actor: "ops"}
	text := []byte(`{"text":"Hello"}`)
	for id, n := range map[*uuid.UUID]notifyq.Notification{
		&m.sensitive: {
			IdempotencyKey: "locker-code-17",
			Group:          "pickup-17",
			Category:       "security",
			TimeZone:       "Europe/Berlin",
			Sensitive:      true,
			Fallback: &notifyq.Fallback{
				After:     time.Minute,
				Channel:   notifyq.ChannelSMS,
				Recipient: "+15550177",
				Payload:   text,
			},
		},
		&m.digestItem: {IdempotencyKey: "comment-88", Digest: &notifyq.Digest{Key: "reviews", Window: time.Hour}},
	} {
		n.Channel = notifyq.ChannelEmail
		n.Recipient = "eve@example.com"
		n.Payload = text
		n.Delay = time.Hour

		made, err := retail.Schedule(ctx, n)
		if err != nil {
			return err
		}
		*id = made.ID
	}

	for _, s := range []notifyq.Suppression{
		{
			Channel:  notifyq.ChannelEmail,
			Address:  "gone@example.com",
			Reason:   notifyq.SuppressionBounce,
			Provider: "ses",
			Code:     "5.1.1",
			JobID:    m.digestItem,
		},
		{
			Channel:  notifyq.ChannelEmail,
			Address:  "zoe@example.com",
			Reason:   notifyq.SuppressionUnsubscribe,
			Category: "marketing",
		},
		{
			Channel:   notifyq.ChannelSMS,
			Address:   "+12025550199",
			Reason:    notifyq.SuppressionInvalid,
			ExpiresAt: time.Now().AddDate(0, 3, 0),
		},
	} {
		if _, err := retail.Suppressions().Add(ctx, s, op); err != nil {
			return err
		}
	}

	marketing := notifyq.Policy{
		Unsubscribe: true,
		Limits: []notifyq.CategoryLimit{{Max: 3, Window: 7 * 24 * time.Hour, Drop: true}, {
			Max:     1,
			Window:  6 * time.Hour,
			Channel: notifyq.ChannelSMS,
		}},
		QuietHours: []notifyq.QuietHours{
			{From: "21:00", Until: "08:00", Channel: notifyq.ChannelSMS},
			{From: "00:00", Until: "24:00", Days: []time.Weekday{time.Saturday, time.Sunday}},
		},
		TimeZone: "Europe/Berlin",
	}

	return errors.Join(
		m.client.Policies().Set(ctx, "security", notifyq.Policy{Essential: true}, op),
		m.client.Policies().Set(ctx, "marketing", marketing, op),
		retail.Policies().Set(ctx, "marketing", notifyq.Policy{Limits: marketing.Limits[:1]}, op),
		m.client.Limits().Set(ctx, "retail", notifyq.TenantLimits{
			Backlog: 500_000,
			Weight:  2,
			Quotas:  map[notifyq.Channel]notifyq.Quota{notifyq.ChannelSMS: {Daily: 50_000, Monthly: 1_000_000}},
		}, op),
		retail.Group("pickup-17").Pause(ctx, op),
	)
}

// seedRoutine adds a group whose jobs end as CANCELLED in normal operation: a replaced job, an unused fallback and a digest's items.
func (m *incident) seedRoutine(ctx context.Context) error {
	text := []byte(`{"text":"Hello"}`)
	digest := &notifyq.Digest{Key: "comments", Window: time.Hour}
	var last notifyq.Job
	for _, n := range []notifyq.Notification{
		{IdempotencyKey: "reminder-1", Delay: time.Hour},
		{IdempotencyKey: "reminder-2", Replace: true},
		{
			IdempotencyKey: "invitation",
			Fallback: &notifyq.Fallback{
				Channel:   notifyq.ChannelSMS,
				Recipient: "+15550178",
				Payload:   text,
			},
		},
		{IdempotencyKey: "comment-1", Digest: digest},
		{IdempotencyKey: "comment-2", Digest: digest},
	} {
		n.Tenant = "retail"
		n.Group = "workshop"
		n.Channel = notifyq.ChannelEmail
		n.Recipient = "ida@example.com"
		n.Payload = text

		made, err := m.client.Schedule(ctx, n)
		if err != nil {
			return err
		}

		last = made.Job
		if n.Fallback != nil {
			m.unusedFallback = last.FallbackID
		}
	}

	_, err := m.client.SendNow(ctx, last.ID, notifyq.Operation{Actor: "ops"})
	return err
}
