// Package webpush delivers notifications to browsers through the push services of their makers.
//
//	push, err := webpush.New(webpush.Config{Key: os.Getenv("VAPID_PRIVATE_KEY"), Subject: "mailto:ops@shop.example"})
//
// The payload is that of all push providers, see docs/providers.md, with one member more: "subscription" is the browser's PushSubscription in
// JSON. Its endpoint is where the message goes. Without one that is the recipient.
//
// The page's service worker gets a JSON object with "title", "body", "data", and what the payload has in its object "webpush". The message is
// encrypted for the browser, so that the push service can't read it.
//
// # Not once
//
// Push services have no idempotency keys. After a request without an answer, and after most 5xx, nobody knows whether the message goes out.
// That is ambiguous, and the notification's OnAmbiguous decides. The delivery key is the topic, so that a second copy replaces one that the
// browser has not fetched yet, and it can be the notification's tag on the page.
//
// # Receipts
//
// The service worker finds the delivery key in the data, as "notifyq", and can report what became of it. The receipt has no ProviderID: a push
// service's name of a message is a URL that lets whoever has it take the message back.
//
// # Addresses
//
// Endpoints come from outside. Only those on the public internet are connected to, whatever their names resolve to.
//
// # Not tried
//
// The encryption was tested against the example of RFC 8291, and the rest against answers as they are documented. No push service and no
// browser has seen a message of this package.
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
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strconv"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/httpclient"
	"github.com/notifyq/notifyq/providers/internal/es256"
	"github.com/notifyq/notifyq/providers/internal/payload"
	"github.com/notifyq/notifyq/providers/internal/push"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

const (
	connectTimeout = 5 * time.Second
	// keep is for how long a push service keeps a message, unless the payload has a ttl.
	keep = 28 * 24 * time.Hour
	// tokenLife is half of what push services take (RFC 8292, 2), for clocks that are wrong.
	tokenLife = 12 * time.Hour
)

// Config is what New needs. Key and Subject are required.
type Config struct {
	// Key is the private VAPID key: 32 bytes in base64url, as most tools make it. Browsers subscribe with the public one, PublicKey.
	Key string `json:"-"`
	// Subject is how a push service reaches whoever sends: mailto:ops@shop.example, or a URL with https. Apple refuses what can't exist.
	Subject string
	// AllowCIDRs are the addresses outside the public internet that may be sent to: 10.1.0.0/16 for a push service of one's own. Not for
	// anybody but the operator to choose. None by default.
	AllowCIDRs []netip.Prefix
}

// Format prints no secret, whatever the verb.
func (Config) Format(f fmt.State, _ rune) { _, _ = io.WriteString(f, "webpush") }

// Provider sends push messages. It is safe for concurrent use.
type Provider struct {
	api    *vendorapi.API
	public string
}

var _ notifyq.Provider = (*Provider)(nil)

// New checks the configuration and connects to nothing. The error for a bad field is a *notifyq.InvalidError, which
// names it and never shows its value.
func New(cfg Config) (*Provider, error) {
	api := vendorapi.New("webpush", answers, read)
	raw, err := decode(cfg.Key)
	var key *ecdsa.PrivateKey
	if err == nil {
		key, err = ecdsa.ParseRawPrivateKey(elliptic.P256(), raw)
	}
	if err != nil {
		return nil, api.Invalid("Key", "must be a private VAPID key, 32 bytes in base64url")
	}
	subject, err := url.Parse(cfg.Subject)
	if err != nil || strings.ContainsAny(cfg.Subject, " <>") || (subject.Scheme != "mailto" || !strings.Contains(subject.Opaque, "@")) && (subject.Scheme != "https" || subject.Host == "") {
		return nil, api.Invalid("Subject", "must be a mailto: address or an https:// URL")
	}
	for _, prefix := range cfg.AllowCIDRs {
		if !prefix.IsValid() || prefix.Addr().Is4In6() {
			return nil, api.Invalid("AllowCIDRs", "must contain valid IPv4 or IPv6 prefixes")
		}
	}
	public, err := key.PublicKey.Bytes()
	if err != nil {
		return nil, api.Invalid("Key", "must be a private VAPID key, 32 bytes in base64url")
	}
	s := sender{key: key, public: base64.RawURLEncoding.EncodeToString(public), subject: cfg.Subject, guard: httpclient.Guard{Allow: cfg.AllowCIDRs}}
	api.Transport.DialContext = (&net.Dialer{Timeout: connectTimeout, ControlContext: s.guard.Control}).DialContext
	api.Build = s.request
	return &Provider{api, s.public}, nil
}

// PublicKey is what browsers subscribe with, as their applicationServerKey.
func (p *Provider) PublicKey() string { return p.public }

// Check tells whether a payload can be delivered: nil, or an error that has a *notifyq.InvalidError inside. It names the member and
// the rule that it breaks, and never shows its value. Nothing is sent.
func Check(payload json.RawMessage) error {
	_, err := parse(notifyq.Delivery{Payload: payload})
	return err
}

// Deliver sends one message to one browser. docs/providers/webpush.md has the outcomes.
func (p *Provider) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	return p.api.Deliver(ctx, d)
}

// CloseIdleConnections closes the connections that no request is using. They close by themselves after 90 s.
func (p *Provider) CloseIdleConnections() { p.api.Transport.CloseIdleConnections() }

type message struct {
	push.Payload
	subscription
	text []byte
}

func parse(d notifyq.Delivery) (message, error) {
	p, err := push.Parse(d.Payload, "webpush")
	if err != nil {
		return message{}, err
	}
	m := message{Payload: p}
	if m.subscription, err = parseSubscription(p.Others["subscription"]); err != nil {
		return message{}, err
	}
	body := p.Shown()
	body["data"] = p.DataWith(d.Key.String())
	if err := payload.Merge(body, "webpush", p.Others["webpush"]); err != nil {
		return message{}, err
	}
	data, ok := body["data"].(map[string]any)
	if !ok {
		return message{}, payload.Invalid("webpush", "must set data to an object or omit it")
	}
	data[push.Key] = d.Key.String()
	if m.text, err = vendorapi.JSON(body); err != nil {
		return message{}, errors.New("the payload is not JSON") // the encoder's error may quote it
	}
	if len(m.text) > maxPlain {
		return message{}, payload.Invalid("", fmt.Sprintf("must be at most %d bytes for the browser", maxPlain))
	}
	return m, nil
}

type sender struct {
	key             *ecdsa.PrivateKey
	public, subject string
	guard           httpclient.Guard
}

func (s sender) request(ctx context.Context, d notifyq.Delivery) (*http.Request, error) {
	m, err := parse(d)
	if err != nil {
		return nil, err
	}
	endpoint := m.endpoint
	if endpoint == "" {
		endpoint = d.Recipient
	}
	target, rule := target(s.guard, endpoint)
	if rule != "" {
		return nil, errors.New("the subscription's endpoint " + rule)
	}
	body, err := encrypt(m.text, m.key, m.auth)
	if err != nil {
		return nil, err
	}
	token, err := es256.Token(s.key, map[string]any{"typ": "JWT", "alg": "ES256"}, map[string]any{
		"aud": target.Scheme + "://" + target.Host, "exp": time.Now().Add(tokenLife).Unix(), "sub": s.subject,
	})
	if err != nil {
		return nil, notifyq.Misconfigured(err)
	}
	req, err := http.NewRequestWithContext(ctx, http.MethodPost, target.String(), bytes.NewReader(body))
	if err != nil {
		return nil, errors.New("cannot build the request") // the error quotes the URL
	}
	ttl := keep
	if m.TTL != nil {
		ttl = *m.TTL
	}
	for name, value := range map[string]string{
		"Authorization": "vapid t=" + token + ", k=" + s.public, "Content-Encoding": "aes128gcm", "Content-Type": "application/octet-stream",
		"TTL": strconv.Itoa(int(ttl.Seconds())), "Topic": topic(m.CollapseID, d), "User-Agent": "notifyq",
	} {
		req.Header.Set(name, value)
	}
	return req, nil
}

// topic has 32 characters, which is the limit, and those of base64url. A key fits without its dashes.
func topic(collapseID string, d notifyq.Delivery) string {
	if collapseID == "" {
		return strings.ReplaceAll(d.Key.String(), "-", "")
	}
	sum := sha256.Sum256([]byte(collapseID))
	return base64.RawURLEncoding.EncodeToString(sum[:24])
}

// read takes nothing: whoever has chosen the endpoint would write into the job.
func read(http.Header, []byte) (id, code string) { return "", "" }
