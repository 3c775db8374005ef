package docs_test

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"errors"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/message"
	"github.com/notifyq/notifyq/providers/smtp"
)

// The snippets of docs/guides/email.md.
func _(ctx context.Context, client *notifyq.Client, logo, pdf []byte) error {
	payload, err := message.Email{
		Subject: "Invoice 1042",
		HTML:    `<img src="cid:logo"><p>Your invoice is attached.</p>`,
		Cc:      []message.Address{{Name: "Accounts", Email: "accounts@example.com"}},
		Attachments: []message.Attachment{
			{Name: "logo.png", Content: logo, ContentID: "logo"},
			{Name: "invoice.pdf", Content: pdf},
		},
	}.Payload()
	if err != nil {
		return err
	}

	_, err = client.Schedule(ctx, notifyq.Notification{
		IdempotencyKey: "invoice-1042",
		Channel:        notifyq.ChannelEmail,
		Recipient:      "Ann Lee <ann@example.com>",
		Payload:        payload,
	})
	return err
}

// TestSystemRealMailServers runs the same code.
func _(cfg smtp.Config, caPEM []byte) (*smtp.Provider, error) {
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(caPEM) {
		return nil, errors.New("the CA file has no certificate")
	}
	cfg.TLSConfig = &tls.Config{RootCAs: roots}
	return smtp.New(cfg)
}
