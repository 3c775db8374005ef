// Package chatwebhook posts messages to the incoming webhooks that users or tenants have connected: those of Discord, Microsoft
// Teams and Slack, and of chats that accept Slack's format.
//
//	chat, err := chatwebhook.New(chatwebhook.Config{})
//
// A payload has the webhook's URL, and a text (alias "body") in the chat's markup:
//
//	{"subscription":{"url":"https://discord.com/api/webhooks/…"},"text":"The build failed"}
//
// The URL's host selects the request's format. The members of the payload's object "chatwebhook" are merged into the request, and
// are the whole request if there is no text. A request in Slack's format also gets the members of "slack".
//
// The URL is a secret, so the recipient is only a name for the webhook. Give each webhook its own name, because rate limits,
// suppressions and digests use it. Errors have neither the URL nor any text from the response.
//
// # Duplicates
//
// Chats ignore the delivery key in the Idempotency-Key header. If a request gets no response or a 5xx other than 503, the
// outcome is ambiguous: the job's OnAmbiguous policy either retries it, risking a duplicate, or dead-letters it.
//
// # SSRF protection
//
// The URLs are untrusted input, so the provider connects only to public IP addresses, checked after DNS resolution. It sends no
// credentials, and follows no redirects. With a proxy or a custom Transport, only Discord, Teams and Slack are requested by name.
//
// # Slow webhooks
//
// Anybody can connect a webhook that hangs. A provider therefore makes at most two calls to each webhook at a time, and a further
// job is retried if it cannot start within 2 s. For the same reason, its default timeout is only 10 s.
//
// Many webhooks can also hang on one server. Once four calls to a host and port have run for a second, its other jobs are
// postponed without using an attempt. A server that responds slowly gets twice its recent response time instead, up to 5 s. The
// hosts of Discord, Teams and Slack are exempt, because tenants share them.
//
// # Limitations
//
// The package is tested against documented responses and the services' SDKs, not against the live services.
package chatwebhook

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"net/netip"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/policy/members"
	"github.com/notifyq/notifyq/internal/wire/chathook"
	"github.com/notifyq/notifyq/internal/wire/httpclient"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

const name = "chatwebhook"

// Config configures a Provider. The zero value is ready to use.
type Config struct {
	// AllowCIDRs lists non-public ranges to which requests are allowed, such as that of your own chat server. The default is
	// none. Never set it from untrusted input.
	AllowCIDRs []netip.Prefix

	// BlockCIDRs lists up to 1,000 further ranges to block, such as the public addresses of your cluster. The default is none. If
	// an address is in both lists, the narrower range decides, and AllowCIDRs wins a tie.
	BlockCIDRs []netip.Prefix

	// Transport replaces the default HTTP transport, for example to use a proxy. It must not retry requests. URLs are still
	// checked against both lists. An *http.Transport connects to the checked address; any other implementation resolves the
	// name again, and must itself protect against DNS rebinding.
	Transport http.RoundTripper `json:"-"`
}

// Provider posts messages. It is safe for concurrent use.
type Provider struct {
	api   *vendorapi.API
	calls *callLimiter
}

var _ notifyq.Provider = (*Provider)(nil)

// New validates cfg and returns a Provider without connecting. If a field is invalid, it returns a *notifyq.InvalidError.
func New(cfg Config) (*Provider, error) {
	api := vendorapi.New(name, responses, parseResponse)
	api.WaitInBody = retryAfter

	isKnownChat := func(host string) bool { return chathook.OfHost(host) != chathook.Other }
	guard := httpclient.Guard{Allow: cfg.AllowCIDRs, Block: cfg.BlockCIDRs}
	if err := api.Guard(guard, cfg.Transport, isKnownChat); err != nil {
		return nil, err
	}

	api.Build = func(ctx context.Context, d notifyq.Delivery) (*http.Request, error) {
		return buildRequest(ctx, d, guard)
	}
	return &Provider{api: api, calls: newCallLimiter()}, nil
}

func buildRequest(ctx context.Context, d notifyq.Delivery, guard httpclient.Guard) (*http.Request, error) {
	m, err := parseMessage(d.Payload)
	if err != nil {
		return nil, err
	}

	target, rule := guard.SecureTarget(m.url)
	if rule != "" {
		return nil, fmt.Errorf("the webhook's URL %s", rule)
	}

	req, err := m.buildRequest(ctx, target)
	if err != nil {
		return nil, err
	}

	vendorapi.SetKey(req, d.Key.String())
	return req, nil
}

// Check validates a payload without sending it. The error wraps a *notifyq.InvalidError that names the field and the rule but
// omits the value. It accepts private addresses, because it does not know Config.AllowCIDRs.
func Check(payload json.RawMessage) error {
	_, err := parseMessage(payload)
	return err
}

func init() { core.RegisterCheck(Check) }

// CheckPayload is [Check], for users.Open.
func (*Provider) CheckPayload(payload json.RawMessage) error { return Check(payload) }

// Deliver posts one message. See [docs/providers/chatwebhook.md] for how responses are classified.
//
// [docs/providers/chatwebhook.md]: https://github.com/notifyq/notifyq/blob/main/docs/providers/chatwebhook.md
func (p *Provider) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	receipt, err := p.post(ctx, d)
	if err != nil {
		// Many tenants share a host, and any of them can make their own webhooks fail.
		return notifyq.Receipt{}, notifyq.WithScope(err, notifyq.ScopeRecipient)
	}
	return receipt, nil
}

func (p *Provider) post(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	// A cancelled context or an invalid payload does not wait for its turn. DeliverMessage reports those errors.
	if ctx.Err() != nil || !strictjson.Valid(d.Payload) {
		return p.api.DeliverMessage(ctx, d, members.ChatWebhook)
	}

	end, err := p.calls.acquire(ctx, chathook.URL(strictjson.Member(d.Payload, "subscription")))
	if err != nil {
		return notifyq.Receipt{}, err
	}

	accepted := false
	defer func() { end(accepted) }()

	receipt, err := p.api.DeliverMessage(ctx, d, members.ChatWebhook)
	accepted = err == nil
	return receipt, err
}

// DefaultTimeout is 10 s, because anybody can connect a webhook that hangs. See notifyq.ProviderConfig.
func (*Provider) DefaultTimeout() time.Duration { return 10 * time.Second }

// CloseIdleConnections closes idle connections, which otherwise time out after 90 s.
func (p *Provider) CloseIdleConnections() { p.api.Transport.CloseIdleConnections() }
