package webpush

import (
	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/httpclient"
)

// CheckEndpoint checks that a notification has an endpoint, either in its subscription or as its recipient. Call it from
// notifyq.ClientConfig.Validate for the Web Push channel.
func CheckEndpoint(n notifyq.Notification) error {
	m, err := parseMessage(notifyq.Delivery{Payload: n.Payload})
	if err != nil {
		return err
	}
	if m.endpoint != "" {
		return nil
	}

	if _, rule := httpclient.Anywhere.SecureTarget(n.Recipient); rule != "" {
		return &notifyq.InvalidError{Field: "Recipient", Rule: rule + ", because the subscription has no endpoint"}
	}
	return nil
}
