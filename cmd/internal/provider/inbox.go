package provider

import (
	"context"
	"errors"
	"log/slog"
	"slices"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/cmd/internal/vendors"
	"github.com/notifyq/notifyq/internal/dev/demo"
	"github.com/notifyq/notifyq/internal/dev/inbox"
	"github.com/notifyq/notifyq/message"
)

// NewInbox returns an inbox that receives the messages of the set's mock providers, and makes them report on test
// addresses. Call it before they are used.
func NewInbox(s settings.Settings, set Set, client *notifyq.Client, log *slog.Logger) *inbox.Inbox {
	in := &inbox.Inbox{Console: s.Console, Check: func(delivery notifyq.Delivery) []inbox.Refusal { return refusals(s, delivery) }}
	if s.TemplatesDir != "" {
		in.Templates = s.Templates()
	}

	in.Warning = func(ctx context.Context, id uuid.UUID) string {
		job, _ := client.Get(ctx, id) // the preview outlives a deleted job
		return job.Warning
	}

	for _, p := range set.providers {
		if mock, ok := p.(*demo.Provider); ok {
			mock.Accepted = func(delivery notifyq.Delivery) {
				in.Add(delivery)
				simulateReport(client, log, delivery)
			}
		}
	}
	return in
}

// refusals runs the scheduling checks of every real provider for the delivery's channel, and groups the providers by reason.
func refusals(s settings.Settings, delivery notifyq.Delivery) []inbox.Refusal {
	allRefuse := true
	var found []inbox.Refusal
	for _, name := range realProviders(delivery.Channel) {
		reasons := checksOf(s, name).refusalReasons(delivery, s.EmailSenders)
		allRefuse = allRefuse && len(reasons) > 0

		for _, reason := range reasons {
			i := slices.IndexFunc(found, func(r inbox.Refusal) bool { return r.Reason == reason })
			if i < 0 {
				i = len(found)
				found = append(found, inbox.Refusal{Reason: reason})
			}
			found[i].Providers = append(found[i].Providers, name)
		}
	}

	for i := range found {
		found[i].All = allRefuse
	}
	return found
}

func realProviders(channel notifyq.Channel) []string {
	var names []string
	if channel == notifyq.ChannelEmail {
		names = append(names, settings.ProviderSMTP)
	}

	for _, vendor := range vendors.All() {
		if vendor.Channel == channel {
			names = append(names, vendor.Name)
		}
	}
	return names
}

// refusalReasons returns the distinct errors of the checks that the delivery fails.
func (c checks) refusalReasons(delivery notifyq.Delivery, senders *message.Senders) []string {
	var reasons []string
	note := func(err error) {
		if invalid, ok := errors.AsType[*notifyq.InvalidError](err); ok {
			reasons = append(reasons, invalid.Field+" "+invalid.Rule)
		} else if err != nil {
			reasons = append(reasons, err.Error())
		}
	}

	if c.recipient != nil {
		_, err := c.recipient(delivery.Recipient)
		note(err)
	}
	if c.payload != nil {
		note(c.payload(delivery.Payload))
	}

	if c.notification != nil {
		note(c.notification(notifyq.Notification{
			Tenant:    delivery.Tenant,
			Recipient: delivery.Recipient,
			Channel:   delivery.Channel,
			Payload:   delivery.Payload,
		}))
	}

	if c.isEmail != nil {
		note(senders.With(delivery.Tenant, delivery.Senders).Check(delivery.Tenant, delivery.Payload))
	}

	return slices.Compact(reasons)
}
