package action

import (
	"fmt"
	"strings"

	"github.com/notifyq/notifyq/internal/intake/address"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/wire/mailsyntax"
	"github.com/notifyq/notifyq/notifyqtype"
)

// ConvertRecipient returns a normalized recipient in the form that the channel's provider requires. If the provider
// would reject the recipient, it is returned unchanged with an error.
func (c *Client) ConvertRecipient(channel notifyqtype.Channel, recipient string) (string, error) {
	convert := c.Converters[channel]
	if convert == nil {
		c.warnOfUnusedConversion(channel)
		return recipient, nil
	}

	converted, err := convert(recipient)
	if err != nil {
		return recipient, AsInvalid("Recipient", err)
	}
	if err := CheckRecipient("Recipient", channel, converted); err != nil {
		return recipient, AsInvalid("Recipient", err)
	}
	return converted, nil
}

// warnOfUnusedConversion warns once for each entry of Recipients that misses a subchannel. Applying the entry would be wrong:
// each provider has its own kind of address, and stored suppressions have the unconverted form.
func (c *Client) warnOfUnusedConversion(channel notifyqtype.Channel) {
	general := store.NearestEntry(c.Converters, channel)
	if c.Converters[general] == nil {
		return
	}

	if _, warned := c.UnusedConversions.LoadOrStore(general, true); !warned {
		warning := fmt.Sprintf("ClientConfig.Recipients[%q] does not apply to %q. Give that channel its own entry, which may be nil.",
			general, channel)
		c.Log.Warn("operation.warning", "action", "check recipient", "warning", warning)
	}
}

// RecipientKey normalizes the recipient and returns its key.
func (c *Client) RecipientKey(channel notifyqtype.Channel, recipient string) string {
	return c.KeyFunc(channel, c.BareRecipient(channel, recipient))
}

// BareRecipient returns the normalized recipient without its display name.
func (c *Client) BareRecipient(channel notifyqtype.Channel, recipient string) string {
	clean, _ := address.Clean(string(channel), recipient)
	converted, _ := c.ConvertRecipient(channel, clean)
	return address.Bare(converted)
}

// SuppressionAddress returns the canonical form of the recipient that a job scheduled for text would have.
func (c *Client) SuppressionAddress(channel notifyqtype.Channel, text string) string {
	clean, _ := address.Clean(string(channel), text)
	converted, _ := c.ConvertRecipient(channel, clean)
	return address.Canonical(string(channel), converted)
}

// InternationalNumber returns the form that the client would have given a national phone number, or "". Jobs that were scheduled
// from SQL keep the national form, but vendors report the international one.
func (c *Client) InternationalNumber(channel, recipient string) string {
	if c.Converters[notifyqtype.Channel(channel)] == nil || strings.HasPrefix(recipient, "+") || address.Number(recipient) == "" {
		return ""
	}
	return c.SuppressionAddress(notifyqtype.Channel(channel), recipient)
}

// SuppressionAddresses returns the canonical forms that text has on any channel.
func (c *Client) SuppressionAddresses(text string) []string {
	forms := []string{
		c.SuppressionAddress("", text),
		c.SuppressionAddress(notifyqtype.ChannelSMS, text),
	}
	forms = mailsyntax.AppendSpellings(forms, c.SuppressionAddress(notifyqtype.ChannelEmail, text))
	for channel := range c.Converters {
		forms = append(forms, c.SuppressionAddress(channel, text))
	}
	return forms
}
