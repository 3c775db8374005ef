package provider

import (
	"context"
	"encoding/json"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/cmd/internal/vendors"
	"github.com/notifyq/notifyq/providers/apns"
	"github.com/notifyq/notifyq/providers/smtp"
	"github.com/notifyq/notifyq/providers/webpush"
	"github.com/notifyq/notifyq/recipients"
)

// WithChecks returns cfg with the validators of each channel's provider. It needs no credentials.
func WithChecks(s settings.Settings, cfg notifyq.ClientConfig) notifyq.ClientConfig {
	cfg.Payloads = map[notifyq.Channel]func(json.RawMessage) error{}
	cfg.Recipients = map[notifyq.Channel]func(string) (string, error){}
	validators := map[notifyq.Channel]func(notifyq.Notification) error{}
	for _, channel := range s.Channels {
		c := checksOf(s, s.ProviderOf(channel))
		cfg.Payloads[channel], cfg.Recipients[channel], validators[channel] = c.payload, c.recipient, c.notification
	}
	cfg.Validate = func(n notifyq.Notification) error {
		if validate := validators[n.Channel]; validate != nil {
			return validate(n)
		}
		return nil
	}
	return cfg
}

// checks holds one provider's validators. Each may be nil.
type checks struct {
	payload      func(json.RawMessage) error
	recipient    func(string) (string, error)
	notification func(notifyq.Notification) error
}

func checksOf(s settings.Settings, name string) (c checks) {
	var medium notifyq.Channel
	if name == settings.ProviderSMTP {
		medium, c.payload = notifyq.ChannelEmail, smtp.Check
	} else if vendor := vendors.Find(name); vendor != nil {
		medium, c.payload = vendor.Channel, vendor.Payload
	}
	switch {
	case medium == notifyq.ChannelEmail:
		c.recipient = recipients.Email
		c.notification = func(n notifyq.Notification) error { return s.EmailSenders.Check(n.Tenant, n.Payload) }
	case medium == notifyq.ChannelSMS:
		c.recipient = recipients.E164(recipients.Config{Country: s.RecipientCountry})
	case name == "apns":
		c.recipient = apns.DeviceToken
	case name == "webpush":
		c.notification = webpush.CheckEndpoint
	}
	return c
}

// convertingSMS converts the numbers of jobs that were scheduled without the conversion, such as from SQL. Jobs from
// earlier releases keep their behavior. The wrapper hides no capability, because no SMS provider batches or
// deduplicates.
type convertingSMS struct {
	notifyq.Provider
	e164 func(string) (string, error)
}

func (p convertingSMS) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	if number, err := p.e164(d.Recipient); err == nil && !d.Legacy {
		d.Recipient = number
	}
	return p.Provider.Deliver(ctx, d)
}

func (p convertingSMS) CloseIdleConnections() { Set{made: []notifyq.Provider{p.Provider}}.Close() }
