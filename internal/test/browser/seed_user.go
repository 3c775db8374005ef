package main

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/users"
)

// seedUser stores a user whose notices have met every kind of obstacle, and a namesake in another tenant.
func (m *incident) seedUser(ctx context.Context) error {
	const email, sms = notifyq.ChannelEmail, notifyq.ChannelSMS
	retail := m.people.ForTenant("retail")

	declare := func(name string, via ...users.Via) error {
		return m.people.SetCategory(ctx, name, users.Category{Via: via})
	}

	put := func(address string) error {
		return retail.Put(ctx, users.User{
			ID:          "u42",
			Name:        "Ann <b>Lee</b>",
			Locale:      "de-CH",
			TimeZone:    "Europe/Zurich",
			Addresses:   map[notifyq.Channel]string{email: address},
			Preferences: []users.Preference{{Category: "offers", Channel: email}},
		})
	}

	notify := func(key, category string) error {
		text := json.RawMessage(`{"title":"Hello","subject":"Hello","text":"Hello"}`)
		_, err := retail.Notify(ctx, users.Notice{
			Key:      key,
			Category: category,
			To:       []string{"u42"},
			Extra: map[notifyq.Channel]json.RawMessage{
				users.Inbox:         text,
				email:               text,
				sms:                 text,
				notifyq.ChannelPush: text,
			},
		})

		return err
	}

	// handled waits until the newest notice's email has ended.
	handled := func() error {
		for {
			p, err := retail.Explain(ctx, "u42", users.ExplainParams{Limit: 1})
			if err != nil {
				return err
			}
			if !strings.HasPrefix(p.Notices[0].Outcomes[0].Status, "P") {
				return nil
			}
			time.Sleep(20 * time.Millisecond)
		}
	}

	err := errors.Join(
		declare("mentions", users.Via{Channel: users.Inbox}, users.Via{Channel: email, Digest: time.Hour}, users.Via{Channel: notifyq.ChannelPush}),
		declare("invoices", users.Via{Channel: email, Fallback: sms}),
		declare("offers", users.Via{Channel: email}, users.Via{Channel: sms, OptIn: true}),
		m.people.ForTenant(hostileTenant).Put(ctx, users.User{ID: "u42"}),
		put("ann.lee@example.com"), notify("invoice-17", "invoices"), handled(),
		put("gone.ann@example.org"), notify("invoice-18", "invoices"), handled(), notify("comment-30", "mentions"),
		retail.AddDevice(ctx, "u42", users.Device{Channel: "PUSH.ios", Token: strings.Repeat("a1f0", 16)}),
		notify("comment-31", "mentions"), notify("spring-sale", "offers"),
	)

	_, retracted := retail.Retract(ctx, users.Retraction{Key: "comment-30"})
	_, blocked := m.client.Suppressions().Add(ctx, notifyq.Suppression{
		Tenant:  "retail",
		Channel: email,
		Address: "gone.ann@example.org",
		Reason:  "bounce",
	}, notifyq.Operation{Actor: "on-call"})

	return errors.Join(err, retracted, blocked)
}
