// Package telegram delivers notifications to chats in Telegram through a bot.
//
//	chat, err := telegram.New(telegram.Config{Token: os.Getenv("TELEGRAM_BOT_TOKEN")})
//
// The payload is a JSON object with the member "text", of at most 4,096 characters; "body" is another name for it. Members of the object
// "telegram" go into the message as they are: {"telegram":{"parse_mode":"HTML"}}. Other members are left aside. The recipient is the id of a
// chat, or the @name of a channel.
//
// # Not once
//
// Telegram has no idempotency keys. After a request without an answer, and after a 5xx, nobody knows whether the message is there. That is
// ambiguous: it is sent again, maybe for the second time, or given up, as the notification's OnAmbiguous says.
//
// # Receipts
//
// Telegram keeps nothing with a message that only the bot sees, so the delivery key does not come back. It goes out as the header
// Idempotency-Key, for a Bot API server or a proxy of one's own. The receipt's ProviderID is the message's id within its chat.
//
// # Not tried
//
// The package was tested against answers as they are documented, and never against the real service: neither its limits nor its markup.
package telegram

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/retryafter"
	"github.com/notifyq/notifyq/providers/internal/payload"
	"github.com/notifyq/notifyq/providers/internal/sms"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

const (
	// DefaultURL is where Telegram's Bot API is.
	DefaultURL = "https://api.telegram.org"
	// maxCharacters is Telegram's limit, which does not count markup.
	maxCharacters = 4096
)

// Config is what New needs. Token is required.
type Config struct {
	// Token is the bot's, from @BotFather: 123456:ABC-DEF….
	Token string `json:"-"`
	// URL replaces DefaultURL, for a Bot API server of one's own or in tests.
	URL string `json:"-"`
}

// Format prints no secret, whatever the verb.
func (Config) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, "telegram") }

// Provider sends messages. It is safe for concurrent use.
type Provider struct{ api *vendorapi.API }

var _ notifyq.Provider = (*Provider)(nil)

var tokenForm = regexp.MustCompile(`^[0-9]+:[A-Za-z0-9_-]+$`)

// New checks the configuration and connects to nothing. The error for a bad field is a *notifyq.InvalidError, which
// names it and never shows its value.
func New(cfg Config) (*Provider, error) {
	api := vendorapi.New("telegram", answers, read)
	if !tokenForm.MatchString(cfg.Token) {
		return nil, api.Invalid("Token", "must be digits, a colon and the bot's secret")
	}
	var err error
	if cfg.URL, err = api.Endpoint(cfg.URL, DefaultURL); err != nil {
		return nil, err
	}
	api.Build, api.WaitInBody = cfg.request, wait
	return &Provider{api}, nil
}

// Check tells whether a payload can be delivered: nil, or an error that has a *notifyq.InvalidError inside. It names the member and
// the rule that it breaks, and never shows its value. Nothing is sent.
func Check(payload json.RawMessage) error {
	_, err := message(payload)
	return err
}

// Deliver sends one message to one chat. docs/providers/telegram.md has the outcomes.
func (p *Provider) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	return p.api.Deliver(ctx, d)
}

// CloseIdleConnections closes the connections that no request is using. They close by themselves after 90 s.
func (p *Provider) CloseIdleConnections() { p.api.Transport.CloseIdleConnections() }

func message(raw json.RawMessage) (map[string]any, error) {
	text, err := sms.Parse(raw, notifyq.MaxPayloadBytes)
	if err != nil {
		return nil, err
	}
	m := map[string]any{"text": text}
	if err := payload.MergeFrom(m, "telegram", raw); err != nil {
		return nil, err
	}
	if m["parse_mode"] == nil && utf8.RuneCountInString(text) > maxCharacters {
		return nil, payload.Invalid("text", fmt.Sprintf("must have at most %d characters", maxCharacters))
	}
	return m, nil
}

func (c Config) request(ctx context.Context, d notifyq.Delivery) (*http.Request, error) {
	m, err := message(d.Payload)
	if err != nil {
		return nil, err
	}
	m["chat_id"] = d.Recipient
	req, err := vendorapi.PostJSON(ctx, c.URL+"/bot"+c.Token+"/sendMessage", m)
	if err != nil {
		return nil, err
	}
	vendorapi.SetKey(req, d.Key.String())
	return req, nil
}

type answer struct {
	Result struct {
		ID json.Number `json:"message_id"`
	}
	Description string
	Parameters  struct {
		RetryAfter int64 `json:"retry_after"`
		MigratedTo int64 `json:"migrate_to_chat_id"`
	}
}

// descriptions are the texts that tell what to do about a chat. Telegram has no codes.
var descriptions = [][2]string{
	{"blocked by the user", "blocked"},
	{"user is deactivated", "deactivated"},
	{"was kicked", "kicked"},
	{"initiate conversation", "not_started"},
	{"chat not found", "chat_not_found"},
	{"parse entities", "bad_markup"},
	{"message is too long", "too_long"},
}

func read(_ http.Header, body []byte) (id, code string) {
	var found answer
	_ = json.Unmarshal(body, &found)
	if found.Parameters.MigratedTo != 0 {
		return "", "migrated"
	}
	for _, d := range descriptions {
		if strings.Contains(found.Description, d[0]) {
			return "", d[1]
		}
	}
	return found.Result.ID.String(), ""
}

func wait(body []byte) time.Duration {
	var found answer
	_ = json.Unmarshal(body, &found)
	return time.Duration(min(found.Parameters.RetryAfter, int64(retryafter.Max/time.Second))) * time.Second
}
