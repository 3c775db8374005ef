package notifyq

import (
	"errors"

	"github.com/notifyq/notifyq/internal/intake/address"
)

// convertRecipient returns a normalized recipient in the form that the channel's provider requires. If the provider
// would reject the recipient, it is returned unchanged with an error.
func (c *Client) convertRecipient(channel Channel, recipient string) (string, error) {
	convert := c.cfg.Recipients[channel]
	if convert == nil {
		return recipient, nil
	}
	converted, err := convert(recipient)
	if err == nil {
		err = checkRecipient("Recipient", channel, converted)
	}
	if err != nil {
		return recipient, asInvalid("Recipient", err)
	}
	return converted, nil
}

// checkRecipient validates the text and length of a recipient or recipient key.
func checkRecipient(field string, channel Channel, recipient string) error {
	return checkName(field, recipient, address.MaxBytes(string(channel), recipient))
}

// validate runs the configured validators.
func (c *Client) validate(n Notification) error {
	if check := c.cfg.Payloads[n.Channel]; check != nil {
		if err := check(n.Payload); err != nil {
			return asInvalid("Payload", err)
		}
	}
	if c.cfg.Validate != nil {
		if err := c.cfg.Validate(n); err != nil {
			return asInvalid("Notification", err)
		}
	}
	return nil
}

// asInvalid converts a validator's error to an InvalidError for field, unless it already names a field.
func asInvalid(field string, err error) error {
	known, ok := errors.AsType[*InvalidError](err)
	switch {
	case !ok:
		return invalid(field, err.Error())
	case known.Field == "":
		return invalid(field, known.Rule)
	}
	return known
}
