package webhook

import (
	"context"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/url"
	"slices"
	"sync/atomic"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/registration"
	"github.com/notifyq/notifyq/internal/base/topics"
	"github.com/notifyq/notifyq/internal/wire/signature"
	"github.com/notifyq/notifyq/internal/wire/webhookhttp"
)

// Publisher sends events to one endpoint. It is safe for concurrent use.
type Publisher struct {
	cfg         Config // with defaults filled in, without URL and secrets
	displayName string // what it prints as
	url         *url.URL
	keys        []signature.Key
	secrets     []string // to redact from responses
	endpoint    notifyq.Endpoint
	dialer      *net.Dialer
	transport   *http.Transport
	inFlight    atomic.Int64 // requests
	settings
	defaultTopics //nolint:unused // topics.DefaultFor looks for its method
}

// defaultTopics leaves the application's events to a broker's relay, which may not be running now.
type defaultTopics = topics.OwnByDefault //nolint:unused // as its field

// settings holds what the health report compares between processes.
type settings = registration.Slot

var _ notifyq.EndpointPublisher = (*Publisher)(nil)

// New validates cfg and returns a Publisher without connecting. If a field is invalid, it returns a
// *notifyq.InvalidError that names the field but omits its value. A URL with a non-public address or a local name
// such as localhost is invalid unless AllowCIDRs permits it.
func New(cfg Config) (*Publisher, error) {
	p, err := parseEndpoint(cfg.withDefaults())
	if err != nil {
		return nil, err
	}
	if err := cfg.validate(); err != nil {
		return nil, err
	}

	p.settings = secretSettings(p.keys)
	p.dialer = newDialer(p.cfg)
	p.transport = newTransport(p.cfg, p.dialer)
	return p, nil
}

// secretSettings identifies each key by a signature, because the same key can be written in several ways.
func secretSettings(keys []signature.Key) settings {
	signatures := make([]string, len(keys))
	for i := range keys {
		signatures[i] = signature.Sign(keys[i:i+1], "settings", time.Unix(0, 0), nil)
	}

	key := registration.Key{
		Name:  "WEBHOOK_SECRET",
		Field: "webhook.Config.Secrets",
		Rule:  registration.Overlap,
	}
	return registration.NewSlot(registration.Secret(key, signatures...))
}

// parseEndpoint validates the URL and secrets, and returns a Publisher without a transport. cfg has its defaults applied.
func parseEndpoint(cfg Config) (*Publisher, error) {
	target, rule := cfg.guard().Target(cfg.URL)
	if rule != "" {
		return nil, invalid("URL", rule)
	}

	keys, err := signature.ParseSecrets(cfg.Secrets)
	if err != nil {
		return nil, invalid("Secrets", err.Error())
	}

	p := &Publisher{
		displayName: cfg.String(),
		url:         target,
		keys:        keys,
		endpoint: notifyq.Endpoint{
			Name:         cfg.Name,
			Target:       targetID(target),
			Concurrency:  cfg.Concurrency,
			MaxAttempts:  cfg.MaxAttempts,
			DisableAfter: cfg.DisableAfter,
			Schedule:     notifyq.ScheduleWebhooks,
		},
		secrets: slices.Clone(cfg.Secrets),
	}

	p.cfg = cfg
	p.cfg.URL = ""
	p.cfg.Secrets = nil
	return p, nil
}

// Endpoint returns the same endpoint for every event. Its Target is a hash of the URL.
func (p *Publisher) Endpoint(notifyq.Event) notifyq.Endpoint { return p.endpoint }

// Start sends the request in the background. The request is cancelled when ctx or the context passed to Wait is done,
// or after Config.Timeout. See the package documentation for the outcomes.
func (p *Publisher) Start(ctx context.Context, e notifyq.Event) (notifyq.Pending, error) {
	if err := ctx.Err(); err != nil {
		return nil, notifyq.NotSent(fmt.Errorf("webhook: %w", err))
	}

	// A relay sets AttemptedAt, but a direct caller may not.
	if e.AttemptedAt.IsZero() {
		e.AttemptedAt = time.Now()
	}

	req, err := p.buildRequest(e)
	if err != nil {
		return nil, notifyq.Permanent(err)
	}

	ctx, cancel := context.WithTimeout(ctx, p.cfg.Timeout)
	a := &attempt{cancel: cancel, done: make(chan error, 1)}
	go func() {
		defer cancel()
		a.done <- p.send(ctx, req)
	}()
	return a, nil
}

// CloseIdleConnections closes idle connections, which otherwise time out after 90 s. No other cleanup is needed.
func (p *Publisher) CloseIdleConnections() { p.transport.CloseIdleConnections() }

// String returns the endpoint's name and the scheme and host of its URL.
func (p *Publisher) String() string { return p.displayName }

// Format implements fmt.Formatter. It prints String for every verb, so that %+v and %#v do not reveal secrets.
func (p *Publisher) Format(f fmt.State, _ rune) { _, _ = f.Write([]byte(p.displayName)) }

// LogValue implements slog.LogValuer and returns the same text as String.
func (p *Publisher) LogValue() slog.Value { return slog.StringValue(p.displayName) }

// send makes one attempt and classifies its result.
func (p *Publisher) send(ctx context.Context, req *signedRequest) error {
	p.inFlight.Add(1)
	defer p.inFlight.Add(-1)

	response, err := post(ctx, p.transport, p.url, req.Header, req.Body)
	if err != nil {
		return err
	}
	if webhookhttp.Status(response.Status).IsAccepted() {
		return nil
	}

	// The connection is idle by now, if reusable. Closing it directly could break a request that has just
	// taken it, and closing all idle connections can also break requests in flight.
	if p.inFlight.Load() == 1 {
		p.transport.CloseIdleConnections()
	}
	return p.classifyRefusal(req, response)
}

// attempt is one request in flight.
type attempt struct {
	cancel context.CancelFunc
	done   chan error
}

// Wait returns the request's result. If ctx is done first, it cancels the request, which may still have been
// acknowledged.
func (a *attempt) Wait(ctx context.Context) error {
	select {
	case err := <-a.done:
		return err
	case <-ctx.Done():
		a.cancel()
		return <-a.done
	}
}
