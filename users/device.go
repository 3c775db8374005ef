package users

import (
	"context"
	"encoding/json"
	"errors"

	"github.com/notifyq/notifyq"
)

// Device is an app installation or browser that receives push notifications.
type Device struct {
	// Channel is where its jobs are scheduled, such as PUSH or PUSH.ios.
	Channel notifyq.Channel
	// Token is the device token. It may be empty if there is a Subscription.
	Token string
	// Subscription is a browser's Web Push subscription, of at most 4 KiB. It is added to each payload as "subscription".
	Subscription json.RawMessage
}

// AddDevice registers a device.
func (c *Client) AddDevice(ctx context.Context, id string, d Device) error {
	return errors.ErrUnsupported
}

// RemoveDevice removes a device.
func (c *Client) RemoveDevice(ctx context.Context, id string, d Device) error {
	return errors.ErrUnsupported
}

// Devices returns a user's devices, the most recently registered first, or [notifyq.ErrNotFound].
func (c *Client) Devices(ctx context.Context, id string) ([]Device, error) {
	return nil, errors.ErrUnsupported
}

// removeDeadDevices removes, in all tenants, the devices that a provider has reported as invalid. Run calls it about once a minute.
func (c *Client) removeDeadDevices(ctx context.Context) error { return nil }
