// Package telegram delivers notifications to chats in Telegram through a bot.
//
//	chat, err := telegram.New(telegram.Config{Token: os.Getenv("TELEGRAM_BOT_TOKEN")})
//
// The payload is a JSON object whose "text" field (alias "body") has at most 4,096 characters. Fields of the
// "telegram" object are merged into the message, as in {"telegram":{"parse_mode":"HTML"}}. Other fields are ignored.
// The recipient is a chat ID or the @name of a channel.
//
// # Duplicates
//
// Telegram has no idempotency keys. If a request gets no response or a 5xx, the outcome is ambiguous: the job's
// OnAmbiguous policy either retries it, risking a duplicate, or dead-letters it.
//
// # Receipts
//
// Telegram messages have no private metadata, so the delivery key is not reported back. It is sent in the
// Idempotency-Key header for use by a self-hosted Bot API server or proxy. The receipt's ProviderID is the message
// ID, which is unique within its chat.
//
// # Limitations
//
// The package is tested against documented responses, not against the live service. Limits and markup are unverified.
package telegram

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/secret"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/policy/members"
	"github.com/notifyq/notifyq/internal/wire/retryafter"
	"github.com/notifyq/notifyq/internal/wire/size"
	"github.com/notifyq/notifyq/providers/internal/payload"
	"github.com/notifyq/notifyq/providers/internal/sms"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

// DefaultURL is the base URL of the Telegram Bot API.
const DefaultURL = "https://api.telegram.org"

// Config configures a Provider. Token is required.
type Config struct {
	// Token is the bot token from @BotFather, such as 123456:ABC-DEF….
	Token string `json:"-"`

	// URL overrides DefaultURL, for example with a self-hosted Bot API server.
	URL string `json:"-"`

	// Transport replaces the default HTTP transport, for example to use a proxy. It must not retry requests.
	Transport http.RoundTripper `json:"-"`
}

// Format implements fmt.Formatter. It prints only the provider's name, so that secrets stay out of logs.
func (Config) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, "telegram") }

// Provider sends messages. It is safe for concurrent use.
type Provider struct{ api *vendorapi.API }

var _ notifyq.Provider = (*Provider)(nil)

var tokenForm = regexp.MustCompile(`^[0-9]+:[A-Za-z0-9_-]+$`)

// New validates cfg and returns a Provider without connecting. If a field is invalid, it returns a
// *notifyq.InvalidError that names the field but omits its value.
func New(cfg Config) (*Provider, error) {
	api := vendorapi.New("telegram", responses, parseResponse)
	api.UseTransport(cfg.Transport)
	api.Message = errorDescription
	api.Remedy = newChat

	cfg.Token = strings.TrimPrefix(secret.Clean(cfg.Token), "bot") // as in the API's URLs
	if !tokenForm.MatchString(cfg.Token) {
		return nil, api.Invalid("Token", "must be digits, a colon and the bot's secret")
	}

	var err error
	cfg.URL, err = api.Endpoint(cfg.URL, DefaultURL)
	if err != nil {
		return nil, err
	}

	api.Build = cfg.buildRequest
	api.WaitInBody = retryDelay
	return &Provider{api: api}, nil
}

// Check validates a payload without sending it. The error wraps a *notifyq.InvalidError that names the field and the
// rule but omits the value.
func Check(payload json.RawMessage) error {
	_, err := buildMessage(payload)
	return err
}

func init() { core.RegisterCheck(Check) }

// CheckPayload is [Check], for users.Open.
func (*Provider) CheckPayload(payload json.RawMessage) error { return Check(payload) }

// DefaultTimeout is one minute, because retrying a slow call can send a duplicate. See notifyq.ProviderConfig.
func (*Provider) DefaultTimeout() time.Duration { return time.Minute }

// Deliver sends one message to one chat. See [docs/providers/telegram.md] for how responses are classified.
//
// [docs/providers/telegram.md]: https://github.com/notifyq/notifyq/blob/main/docs/providers/telegram.md
func (p *Provider) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	return p.api.DeliverMessage(ctx, d, members.Text)
}

// CloseIdleConnections closes idle connections, which otherwise time out after 90 s.
func (p *Provider) CloseIdleConnections() { p.api.Transport.CloseIdleConnections() }

func buildMessage(raw json.RawMessage) (map[string]any, error) {
	text, err := sms.Parse(raw, notifyq.MaxPayloadBytes)
	if err != nil {
		return nil, err
	}

	m := map[string]any{"text": text}
	if err := payload.MergeFrom(m, "telegram", raw); err != nil {
		return nil, err
	}
	if m["parse_mode"] == nil && utf8.RuneCountInString(text) > size.TelegramCharacters {
		return nil, payload.Invalid("text", fmt.Sprintf("must have at most %d characters", size.TelegramCharacters))
	}
	return m, nil
}

func (c Config) buildRequest(ctx context.Context, d notifyq.Delivery) (*http.Request, error) {
	m, err := buildMessage(d.Payload)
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

type response struct {
	Result struct {
		ID json.Number `json:"message_id"`
	}
	Description string
	Parameters  struct {
		RetryAfter int64 `json:"retry_after"`
		MigratedTo int64 `json:"migrate_to_chat_id"`
	}
}

// descriptions maps Telegram's error texts to codes, since the API has none.
var descriptions = []struct{ text, code string }{
	{"blocked by the user", "blocked"},
	{"user is deactivated", "deactivated"},
	{"was kicked", "kicked"},
	{"initiate conversation", "not_started"},
	{"chat not found", "chat_not_found"},
	{"parse entities", "bad_markup"},
	{"message is too long", "too_long"},
	{"not a member", "not_member"},
	{"Logged out", "logged_out"},
	{"bot has already been closed", "logged_out"},
	{"FROZEN_METHOD_INVALID", "frozen"},
	{"PEER_FLOOD", "flood"},
}

func parseResponse(_ http.Header, body []byte) (id, code string) {
	var found response
	_ = json.Unmarshal(body, &found) // a malformed body leaves the fields empty

	if found.Parameters.MigratedTo != 0 {
		return "", "migrated"
	}

	for _, d := range descriptions {
		if strings.Contains(found.Description, d.text) {
			return "", d.code
		}
	}

	if strings.HasPrefix(found.Description, "Bad Request") && retryText.MatchString(found.Description) {
		return "", "flood"
	}
	if strings.HasPrefix(found.Description, "Forbidden") {
		return "", "forbidden"
	}

	return found.Result.ID.String(), ""
}

// errorDescription returns the error text without the HTTP status that it begins with.
func errorDescription(body []byte) string {
	text := vendorapi.ErrorMessage(body)
	if _, rest, ok := strings.Cut(text, ": "); ok {
		return rest
	}
	return text
}

// newChat names the supergroup that replaced a group. Redaction would remove the ID from a message.
func newChat(body []byte) string {
	var found response
	_ = json.Unmarshal(body, &found) // a malformed body leaves the fields empty

	if found.Parameters.MigratedTo == 0 {
		return ""
	}
	return fmt.Sprintf("send to the new chat ID %d", found.Parameters.MigratedTo)
}

// retryText matches the delay of rate limits that Telegram reports only in the text of a 400.
var retryText = regexp.MustCompile(`retry after (\d{1,9})`)

func retryDelay(body []byte) time.Duration {
	var found response
	_ = json.Unmarshal(body, &found) // a malformed body leaves the fields empty

	seconds := found.Parameters.RetryAfter
	if seconds == 0 {
		if match := retryText.FindStringSubmatch(found.Description); match != nil {
			seconds, _ = strconv.ParseInt(match[1], 10, 64)
		}
	}

	const maxSeconds = int64(retryafter.Max / time.Second)
	return time.Duration(min(seconds, maxSeconds)) * time.Second
}
