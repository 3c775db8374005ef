// Package webpush sends notifications to browsers with the Web Push protocol.
//
//	push, err := webpush.New(webpush.Config{Key: os.Getenv("VAPID_PRIVATE_KEY"), Subject: "mailto:ops@shop.example"})
//
// It accepts the push payload described in [docs/providers/payloads.md], plus a required "subscription" field with the
// browser's PushSubscription as JSON. If the subscription has no endpoint, the recipient is used as the endpoint URL.
//
// The service worker receives a JSON object with "title", "body", "data" and the fields of the payload's "webpush"
// object. The message is encrypted end to end, so the push service cannot read it.
//
// # Duplicates
//
// Push services have no idempotency keys. If a request gets no response or a 5xx other than 503, the outcome is
// ambiguous: the job's OnAmbiguous policy either retries it, risking a duplicate, or dead-letters it. Except to
// Google's service, the delivery key is sent as the Topic, so a duplicate replaces a message that the browser has not
// fetched yet. The page can also use the key as the notification's tag.
//
// Google's service gets a Topic only if the payload has a collapseId, because it treats a topic as a collapse key and
// keeps only four. Chrome uses that service at fcm.googleapis.com, or at jmt17.google.com outside the stable channel.
//
// # Receipts
//
// The service worker receives the delivery key in the data field "notifyq" and can use it to confirm delivery.
// ProviderID is empty, because a push service identifies a message by a URL that also allows deleting it.
//
// # Failures
//
// The worker derives a failure's destination from the recipient, so use the endpoint URL as the recipient. With any other
// recipient, the recipient scope replaces the destination scope.
//
// # SSRF protection
//
// Endpoints are untrusted input, so the provider connects only to public IP addresses, checked after DNS resolution.
//
// With a proxy or a custom Transport, the push services of Google, Mozilla, Apple and Microsoft are requested by name.
// For any other host, the provider resolves the name, checks every address, and opens a new connection to a checked
// one.
//
// # Limitations
//
// The package is tested against documented responses, not against the live service. Encryption is tested against the
// example in RFC 8291, but not with a real browser.
//
// [docs/providers/payloads.md]: https://github.com/notifyq/notifyq/blob/main/docs/providers/payloads.md
package webpush

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/sha256"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"net/http"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/secret"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/policy/members"
	"github.com/notifyq/notifyq/internal/wire/httpclient"
	"github.com/notifyq/notifyq/internal/wire/size"
	"github.com/notifyq/notifyq/providers/internal/es256"
	"github.com/notifyq/notifyq/providers/internal/payload"
	"github.com/notifyq/notifyq/providers/internal/push"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

const (
	// tokenRenewalInterval is how often the VAPID token changes. Apple allows at most once an hour.
	tokenRenewalInterval = 2 * time.Hour
	// tokenLifetime is half of the maximum (RFC 8292, 2), to allow for clock skew.
	tokenLifetime = 12 * time.Hour
)

// Config configures a Provider. Key and Subject are required.
type Config struct {
	// Key is the VAPID private key: 32 bytes in base64url. Browsers subscribe with the matching Provider.PublicKey.
	Key string `json:"-"`

	// Subject is your contact address for push services: a mailto: or https: URL. Apple rejects addresses that cannot
	// exist.
	Subject string

	// AllowCIDRs lists non-public ranges to which requests are allowed, such as 10.1.0.0/16 or 127.0.0.0/8. The
	// default is none. Never set it from untrusted input.
	AllowCIDRs []netip.Prefix

	// BlockCIDRs lists up to 1,000 further ranges to block, such as the public addresses of your cluster. The default is none. If
	// an address is in both lists, the narrower range decides, and AllowCIDRs wins a tie.
	BlockCIDRs []netip.Prefix

	// Transport replaces the default HTTP transport, for example to use a proxy. It must not retry requests. Endpoints
	// are still checked against both lists. An *http.Transport connects to the checked address; any other implementation
	// resolves the name again, and must itself protect against DNS rebinding.
	Transport http.RoundTripper `json:"-"`
}

// Format implements fmt.Formatter. It prints only the provider's name, so that secrets stay out of logs.
func (Config) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, "webpush") }

// Provider sends push messages. It is safe for concurrent use.
type Provider struct {
	api       *vendorapi.API
	publicKey string
}

var _ notifyq.Provider = (*Provider)(nil)

// New validates cfg and returns a Provider without connecting. If a field is invalid, it returns a
// *notifyq.InvalidError that names the field but omits its value.
func New(cfg Config) (*Provider, error) {
	api := vendorapi.New("webpush", responses, parseResponse)
	api.HostScope = notifyq.ScopeDestination
	api.AcceptsPages = true

	const keyRule = "must be a private VAPID key, 32 bytes in base64url"
	key, err := parsePrivateKey(cfg.Key)
	if err != nil {
		return nil, api.Invalid("Key", keyRule)
	}
	if !isContactURL(cfg.Subject) {
		return nil, api.Invalid("Subject", "must be a mailto: address or an https:// URL")
	}

	isBrowserVendor := func(host string) bool { return inDomains(host, browserDomains) }
	guard := httpclient.Guard{Allow: cfg.AllowCIDRs, Block: cfg.BlockCIDRs}
	if err := api.Guard(guard, cfg.Transport, isBrowserVendor); err != nil {
		return nil, err
	}

	public, err := key.PublicKey.Bytes()
	if err != nil {
		return nil, api.Invalid("Key", keyRule)
	}

	s := sender{
		key:       key,
		publicKey: base64.RawURLEncoding.EncodeToString(public),
		subject:   cfg.Subject,
		guard:     guard,
	}
	api.Build = s.buildRequest
	return &Provider{api: api, publicKey: s.publicKey}, nil
}

func parsePrivateKey(text string) (*ecdsa.PrivateKey, error) {
	raw, err := decodeBase64(secret.Clean(text))
	if err != nil {
		return nil, err
	}
	return ecdsa.ParseRawPrivateKey(elliptic.P256(), raw)
}

func isContactURL(text string) bool {
	if strings.ContainsAny(text, " <>") {
		return false
	}

	u, err := url.Parse(text)
	if err != nil {
		return false
	}

	switch u.Scheme {
	case "mailto":
		return strings.Contains(u.Opaque, "@")
	case "https":
		return u.Host != ""
	default:
		return false
	}
}

// PublicKey returns the VAPID public key, which browsers pass as applicationServerKey when subscribing.
func (p *Provider) PublicKey() string { return p.publicKey }

// Check validates a payload without sending it. The error wraps a *notifyq.InvalidError that names the field and the
// rule but omits the value.
func Check(payload json.RawMessage) error {
	_, err := parseMessage(notifyq.Delivery{Payload: payload})
	return err
}

func init() { core.RegisterCheck(Check) }

// CheckPayload is [Check], for users.Open.
func (*Provider) CheckPayload(payload json.RawMessage) error { return Check(payload) }

// DefaultTimeout is one minute, because retrying a slow call can send a duplicate. See notifyq.ProviderConfig.
func (*Provider) DefaultTimeout() time.Duration { return time.Minute }

// Deliver sends one message to one browser. See [docs/providers/webpush.md] for how responses are classified.
//
// [docs/providers/webpush.md]: https://github.com/notifyq/notifyq/blob/main/docs/providers/webpush.md
func (p *Provider) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	receipt, err := p.api.DeliverMessage(ctx, d, members.Push)
	if notifyq.ScopeOf(err) == notifyq.ScopeDestination && !recipientIsEndpoint(d) {
		// The worker derives the destination from the recipient, and would hold back an unrelated mail domain or host.
		err = notifyq.WithScope(err, notifyq.ScopeRecipient)
	}
	return receipt, err
}

func recipientIsEndpoint(d notifyq.Delivery) bool {
	m, err := parseMessage(d)
	if err != nil {
		return false
	}
	return m.endpoint == "" || m.endpoint == d.Recipient
}

// CloseIdleConnections closes idle connections, which otherwise time out after 90 s.
func (p *Provider) CloseIdleConnections() { p.api.Transport.CloseIdleConnections() }

type message struct {
	push.Payload
	subscription
	text []byte
}

func parseMessage(delivery notifyq.Delivery) (message, error) {
	parsed, err := push.Parse(delivery.Payload, "webpush")
	if err != nil {
		return message{}, err
	}

	msg := message{Payload: parsed}
	msg.subscription, err = parseSubscription(parsed.Subscription)
	if err != nil {
		return message{}, err
	}

	body := parsed.Shown()
	body["data"] = parsed.DataWith(delivery.Key.String())
	if err := payload.Merge(body, "webpush", parsed.WebPush); err != nil {
		return message{}, err
	}

	data, ok := body["data"].(map[string]any)
	if !ok {
		return message{}, payload.Invalid("webpush", "must set data to an object or omit it")
	}

	data[push.Key] = delivery.Key.String()
	msg.text, err = vendorapi.JSON(body)
	if err != nil {
		return message{}, errors.New("the payload is not JSON") // the encoder's error may quote it
	}
	if len(msg.text) > size.WebPushBytes {
		return message{}, payload.Invalid("", fmt.Sprintf("must be at most %d bytes for the browser", size.WebPushBytes))
	}
	return msg, nil
}

type sender struct {
	key       *ecdsa.PrivateKey
	publicKey string
	subject   string
	guard     httpclient.Guard
}

func (s sender) buildRequest(ctx context.Context, delivery notifyq.Delivery) (*http.Request, error) {
	msg, err := parseMessage(delivery)
	if err != nil {
		return nil, err
	}

	endpoint := msg.endpoint
	if endpoint == "" {
		endpoint = delivery.Recipient
	}

	target, rule := s.guard.SecureTarget(endpoint)
	if rule != "" {
		return nil, errors.New("the subscription's endpoint " + rule)
	}

	body, err := encrypt(msg.text, msg.key, msg.auth)
	if err != nil {
		return nil, err
	}

	token, err := s.token(target)
	if err != nil {
		return nil, notifyq.Misconfigured(err)
	}

	req, err := http.NewRequestWithContext(ctx, http.MethodPost, target.String(), bytes.NewReader(body))
	if err != nil {
		return nil, errors.New("cannot build the request") // the error quotes the URL
	}

	req.Header.Set("Authorization", "vapid t="+token+", k="+s.publicKey)
	req.Header.Set("Content-Encoding", "aes128gcm")
	req.Header.Set("Content-Type", "application/octet-stream")
	req.Header.Set("User-Agent", "notifyq")
	setDeliveryHeaders(req, msg, delivery)
	return req, nil
}

// token returns the VAPID token for a push service. The expiry is rounded and the signature is deterministic, so all
// workers send the same token.
func (s sender) token(target *url.URL) (string, error) {
	header := map[string]any{"typ": "JWT", "alg": "ES256"}
	claims := map[string]any{
		"aud": target.Scheme + "://" + strings.TrimSuffix(target.Host, ":443"),
		"exp": time.Now().Truncate(tokenRenewalInterval).Add(tokenLifetime).Unix(),
		"sub": s.subject,
	}
	return es256.Token(s.key, header, claims)
}

// setDeliveryHeaders sets the message's lifetime, urgency and topic.
func setDeliveryHeaders(req *http.Request, m message, d notifyq.Delivery) {
	ttl, ok := m.Lifetime(d)
	if !ok {
		ttl = push.MaxLifetime
	}
	req.Header.Set("TTL", strconv.Itoa(int(ttl.Seconds())))

	// A TTL of zero conflicts with Microsoft's default cache policy. Other services ignore this header.
	if ttl == 0 {
		req.Header.Set("X-WNS-Cache-Policy", "no-cache")
	}

	if urgency := push.UrgencyOf(d.Priority).WebPush; urgency != "" {
		req.Header.Set("Urgency", urgency)
	}

	// Google uses the topic as a collapse key and keeps only four per browser, too few for delivery keys.
	if m.CollapseID != "" || !inDomains(req.URL.Hostname(), googleDomains) {
		req.Header.Set("Topic", topic(m.CollapseID, d))
	}
}

// topic returns 32 base64url characters, the most that RFC 8030 allows. A key fits without its hyphens.
func topic(collapseID string, d notifyq.Delivery) string {
	if collapseID == "" {
		return strings.ReplaceAll(d.Key.String(), "-", "")
	}
	sum := sha256.Sum256([]byte(collapseID))
	return base64.RawURLEncoding.EncodeToString(sum[:24])
}

// parseResponse recognizes only fixed codes, so that an untrusted endpoint cannot write text into the job.
func parseResponse(_ http.Header, body []byte) (id, code string) {
	var found struct {
		Reason string // Apple
		Errno  uint8  // Mozilla
	}
	_ = json.Unmarshal(body, &found) // a malformed body leaves the fields empty

	switch {
	case slices.Contains(appleReasons, found.Reason):
		return "", found.Reason
	case found.Errno != 0:
		return "", strconv.Itoa(int(found.Errno))
	case bytes.Contains(body, []byte("not correspond to the")): // Google has no codes
		return "", keyMismatch
	default:
		return "", ""
	}
}
