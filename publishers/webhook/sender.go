package webhook

import (
	"context"
	"crypto/tls"
	"net/http"
	"net/netip"
	"net/url"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/registration"
	"github.com/notifyq/notifyq/internal/wire/httpclient"
)

// maxSharedIdle limits the idle connections of a Sender across all hosts.
const maxSharedIdle = 1000

// maxSharedIdlePerHost keeps one host from filling the pool.
const maxSharedIdlePerHost = maxSharedIdle / 4

// SenderConfig configures a [Sender]. The zero value is ready to use.
type SenderConfig struct {
	// AllowCIDRs lists the non-public ranges that every tenant may send requests to. The default is none.
	AllowCIDRs []netip.Prefix

	// BlockCIDRs lists further ranges to block; see Config.BlockCIDRs.
	BlockCIDRs []netip.Prefix

	// Timeout limits one attempt. The default is 15 s.
	Timeout time.Duration

	// TLS overrides the default TLS configuration; see Config.TLS.
	TLS *tls.Config
}

// Sender sends events to the endpoints that tenants own; see [notifyq.TenantWebhooks]. Its requests and SSRF protection
// are the same as a [Publisher]'s, but all endpoints share one connection pool. It is safe for concurrent use.
type Sender struct {
	guard     httpclient.Guard
	timeout   time.Duration
	transport *http.Transport
	settings
}

var _ notifyq.WebhookSender = (*Sender)(nil)

// NewSender validates cfg and returns a Sender.
func NewSender(cfg SenderConfig) (*Sender, error) {
	shared := Config{AllowCIDRs: cfg.AllowCIDRs, BlockCIDRs: cfg.BlockCIDRs, Timeout: cfg.Timeout}.withDefaults()
	if err := shared.validate(); err != nil {
		return nil, err
	}
	if rule := httpclient.BrokenTLSRule("https:", cfg.TLS); rule != "" {
		return nil, invalid("TLS", rule)
	}

	shared.TLS = cfg.TLS
	transport := newTransport(shared, newDialer(shared))
	transport.MaxIdleConns = maxSharedIdle
	transport.MaxIdleConnsPerHost = maxSharedIdlePerHost

	key := registration.Key{Name: "TENANT_WEBHOOK_ALLOW_CIDRS", Field: "SenderConfig.AllowCIDRs"}
	allowed := registration.Unordered(key, cfg.AllowCIDRs...)

	return &Sender{
		guard:     shared.guard(),
		timeout:   shared.Timeout,
		transport: transport,
		settings:  registration.NewSlot(func() registration.Setting { return allowed }),
	}, nil
}

// CheckURL implements [notifyq.WebhookSender].
func (s *Sender) CheckURL(url string) error {
	_, err := s.target(url)
	return err
}

// target words its errors for a tenant, who cannot see the sender's configuration.
func (s *Sender) target(rawURL string) (*url.URL, error) {
	target, rule := s.guard.Target(rawURL)
	if rule == httpclient.RuleNotPublic {
		rule = "must point to the public internet, or to a private range that is allowed"
	}
	if rule != "" {
		return nil, &notifyq.InvalidError{Field: "URL", Rule: rule}
	}
	return target, nil
}

// Send implements [notifyq.WebhookSender]. It reads up to 4 KB of a failure's body. Its errors never include the URL.
func (s *Sender) Send(ctx context.Context, r notifyq.WebhookRequest) (notifyq.WebhookResponse, error) {
	target, err := s.target(r.Endpoint.URL)
	if err != nil {
		return notifyq.WebhookResponse{}, notifyq.NotSent(err)
	}

	ctx, cancel := context.WithTimeout(ctx, s.timeout)
	defer cancel()
	return post(ctx, s.transport, target, r.Header, r.Body)
}

// CloseIdleConnections closes idle connections, which otherwise time out after 90 s.
func (s *Sender) CloseIdleConnections() { s.transport.CloseIdleConnections() }
