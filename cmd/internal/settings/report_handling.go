package settings

import (
	"errors"
	"slices"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/cmd/internal/vendors"
)

// reportWait parses WorkerConfig.ReportWait, which is zero for "auto" and negative for no wait.
func reportWait(into *time.Duration) value {
	number := millis(into, 0, time.Hour.Milliseconds())
	form := "auto, or " + number.form
	return value{
		form: form,
		read: func(text string) error {
			if text == "auto" {
				*into = 0
				return nil
			}

			if err := number.read(text); err != nil {
				return errors.New("must be " + form)
			}
			if *into == 0 {
				*into = -1
			}
			return nil
		},
		show: func() string {
			if *into == 0 {
				return "auto"
			}
			return number.show()
		},
		keyword: true,
	}
}

// ReportChannels returns the channels that have a source of authenticated reports. The generic source can serve any.
func (s Settings) ReportChannels() []notifyq.Channel {
	r := &s.Reports
	if len(r.GenericTokens) > 0 {
		return s.Channels
	}

	var channels []notifyq.Channel
	if len(r.SESTopics)+len(r.ResendSecrets)+len(r.SendGridKeys)+len(r.PostmarkTokens)+len(r.MailgunKeys) > 0 {
		channels = append(channels, notifyq.ChannelEmail)
	}
	if len(r.TwilioTokens)+len(r.VonageSecrets) > 0 {
		channels = append(channels, notifyq.ChannelSMS)
	}

	for vendor, served := range s.VendorChannels() {
		if vendor != otherVendors {
			channels = append(channels, served...)
		}
	}

	slices.Sort(channels)
	return slices.Compact(channels)
}

// otherVendors stands for the vendors whose reports are not received.
const otherVendors = "other"

// VendorChannels returns the channels of each vendor. It omits gateways, which may use any vendor.
func (s Settings) VendorChannels() map[string][]notifyq.Channel {
	r := &s.Reports
	secrets := map[string][]string{
		"ses":      r.SESTopics,
		"resend":   r.ResendSecrets,
		"sendgrid": r.SendGridKeys,
		"postmark": r.PostmarkTokens,
		"mailgun":  r.MailgunKeys,
		"twilio":   r.TwilioTokens,
		"vonage":   r.VonageSecrets,
	}

	served := map[string][]notifyq.Channel{}
	for _, channel := range s.Channels {
		for _, name := range s.ProvidersOf(channel) {
			vendor := KindOf(name)
			if vendors.Find(vendor) == nil {
				continue
			}

			if len(secrets[vendor]) == 0 {
				vendor = otherVendors
			}
			if !slices.Contains(served[vendor], channel) {
				served[vendor] = append(served[vendor], channel)
			}
		}
	}

	return served
}
