package webhook

import (
	"crypto/tls"
	"net/http"
	"net/netip"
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
	cfg       Config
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
		cfg:       shared,
		transport: transport,
		settings:  registration.NewSlot(func() registration.Setting { return allowed }),
	}, nil
}

// Publisher implements [notifyq.WebhookSender].
func (s *Sender) Publisher(url string, secrets []string) (notifyq.Publisher, error) {
	cfg := s.cfg
	cfg.URL = url
	cfg.Secrets = secrets
	p, err := parseEndpoint(cfg)
	if err != nil {
		return nil, err
	}

	p.transport = s.transport
	p.sharesTransport = true
	return p, nil
}

// CloseIdleConnections closes idle connections, which otherwise time out after 90 s.
func (s *Sender) CloseIdleConnections() { s.transport.CloseIdleConnections() }
