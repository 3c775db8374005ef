// Package emailapi holds the configuration and delivery validation shared by email vendors that use an API key.
package emailapi

import (
	"context"
	"net/http"
	"net/mail"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/internal/email"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

// Account holds the settings that all these vendors have.
type Account struct {
	// KeyField is the name of Key in the vendor's Config, for errors.
	KeyField        string
	Key, From       string
	URL, DefaultURL string
}

// Message is a validated email.
type Message struct {
	email.Payload
	From            mail.Address
	To, DeliveryKey string
}

// Builder returns the request that sends m through the API at baseURL.
type Builder func(ctx context.Context, baseURL string, m Message) (*http.Request, error)

// Configure validates account and makes api call build for each valid delivery.
func Configure(api *vendorapi.API, account Account, build Builder) error {
	if err := api.Secret(account.KeyField, account.Key); err != nil {
		return err
	}
	from, err := email.ParseSender(account.From)
	if err != nil {
		return api.Invalid("From", err.Error())
	}
	baseURL, err := api.Endpoint(account.URL, account.DefaultURL)
	if err != nil {
		return err
	}
	api.Build = func(ctx context.Context, d notifyq.Delivery) (*http.Request, error) {
		to, payload, err := email.Of(d)
		if err != nil {
			return nil, err
		}
		return build(ctx, baseURL, Message{Payload: payload, From: from, To: to, DeliveryKey: d.Key.String()})
	}
	return nil
}
