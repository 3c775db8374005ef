package docs_test

import (
	"context"
	"crypto/hmac"
	"crypto/sha256"
	"database/sql"
	"encoding/hex"
	"encoding/json"
	"errors"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/message"
	"github.com/notifyq/notifyq/providers/chatwebhook"
	"github.com/notifyq/notifyq/users"
)

// The snippets of docs/guides/replace.md.
func _(people *users.Client, tx *sql.Tx, subject, html, link string, watchers []string) error {
	mail, err := message.Email{Subject: subject, HTML: html}.Payload() // from your renderer
	if err != nil {
		return err
	}

	item, _ := json.Marshal(map[string]string{"title": subject, "url": link})
	_, err = people.InSQL(tx).Notify(ctx, users.Notice{
		Key:      "comment-981",
		Category: "comment",
		To:       watchers,
		Extra:    map[notifyq.Channel]json.RawMessage{notifyq.ChannelEmail: mail, users.Inbox: item},
	})
	return err
}

func _(people *users.Client, tx *sql.Tx, id, name, address string) (err error) {
	err = people.InSQL(tx).Put(ctx, users.User{
		ID:        id,
		Name:      name,
		Addresses: map[notifyq.Channel]string{notifyq.ChannelEmail: address},
	})
	return err
}

func _(createdAt time.Time, switchAt map[string]time.Time, sendTheOldWay func() error) error {
	if createdAt.Before(switchAt["comment"]) {
		return sendTheOldWay()
	}
	return nil
}

func _(people *users.Client, tx *sql.Tx, notice users.Notice, mentioned []string) error {
	for _, id := range mentioned {
		notice.To = []string{id}
		_, err := people.InSQL(tx).Notify(ctx, notice)
		if err != nil && !errors.Is(err, notifyq.ErrKeyReused) {
			return err
		}
	}
	return nil
}

// The snippet of docs/providers/chatwebhook.md.
//
//nolint:ineffassign,staticcheck,wastedassign // a snippet
func _(people *users.Client, hookURL string) {
	chat, err := chatwebhook.New(chatwebhook.Config{})

	err = people.AddDevice(ctx, "u42", users.Device{Channel: "DISCORD", WebhookURL: hookURL})
	use(chat, err)
}

func _(webhooks *notifyq.TenantWebhooks, client *notifyq.Client, existingSecret, authorization string) {
	webhooks.Body = notifyq.WebhookBodyData // the event's Data is the whole body
	webhooks.Headers = func(_ context.Context, m notifyq.WebhookMessage) (map[string]string, error) {
		mac := hmac.New(sha256.New, []byte(m.Secret))
		mac.Write(m.Body)
		return map[string]string{"X-Signature": "sha256=" + hex.EncodeToString(mac.Sum(nil))}, nil
	}

	_, _, err := client.ForTenant("acme").WebhookEndpoints().Create(ctx, "crm", notifyq.WebhookSettings{
		URL:     "https://crm.acme.example/hooks",
		Events:  []string{"invoice.paid"},
		Secret:  existingSecret,
		Headers: map[string]string{"Authorization": authorization},
	}, notifyq.Operation{Actor: "import"})
	check(err)
}
