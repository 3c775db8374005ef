package tenants

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/notifyq/notifyq/internal/base/guard"
	"github.com/notifyq/notifyq/internal/base/spawn"
	"github.com/notifyq/notifyq/internal/relay"
	"github.com/notifyq/notifyq/internal/wire/eventheader"
	"github.com/notifyq/notifyq/internal/wire/signature"
	"github.com/notifyq/notifyq/internal/wire/webhookhttp"
	"github.com/notifyq/notifyq/notifyqtype"
)

// HeadersFunc is notifyq.TenantWebhooks.Headers.
type HeadersFunc = func(ctx context.Context, m notifyqtype.WebhookMessage) (map[string]string, error)

const (
	maxHookTime       = 5 * time.Second
	maxHookErrorBytes = 512
)

var (
	errHookTimeout = errors.New("the hook did not return in time")
	errHookStuck   = errors.New("too many of the tenant's calls of the hook have not returned")
)

// hook calls the application's function on another goroutine. If the function blocked or ended the sending goroutine, the relay
// would count a failure against the endpoint.
type hook struct {
	headers HeadersFunc
	guard   guard.Hook
	timeout time.Duration // leaves most of the attempt's time to the endpoint

	stuck stuckCalls
}

// stuckCalls counts the calls that have timed out and not returned. Their goroutines cannot be stopped.
type stuckCalls struct {
	limit int

	mu       sync.Mutex
	total    int
	byTenant map[string]int
}

func (s *stuckCalls) add(tenant string, n int) {
	s.mu.Lock()
	defer s.mu.Unlock()

	s.total += n
	s.byTenant[tenant] += n
	if s.byTenant[tenant] == 0 {
		delete(s.byTenant, tenant)
	}
}

// allows applies the limit only to the tenants that have filled an endpoint's slots, so that they do not stop the others.
func (s *stuckCalls) allows(tenant string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.total < s.limit || s.byTenant[tenant] < min(endpointConcurrency, s.limit)
}

func newHook(headers HeadersFunc, log *slog.Logger, cfg *relay.Config, done <-chan struct{}) *hook {
	return &hook{
		headers: headers,
		guard:   guard.Hook{Name: "TenantWebhooks.Headers", Log: log, Goroutines: spawn.NewPool(done)},
		timeout: min(maxHookTime+cfg.Margin, cfg.Timeout/4),
		stuck:   stuckCalls{limit: 2 * cfg.Concurrency, byTenant: map[string]int{}},
	}
}

// addHeaders adds the application's headers to r. It logs a failure and returns false.
func (h *hook) addHeaders(ctx context.Context, r *request) bool {
	headers, err := h.call(ctx, r.message())
	if err == nil {
		webhookhttp.Replace(r.header, headers)
		return true
	}

	if ctx.Err() == nil { // otherwise, the shutdown has cancelled the call
		text := r.private(true).Redact([]byte(err.Error()), maxHookErrorBytes)
		h.guard.Log.Error("webhook.headers_failed", "endpoint", r.delivery.EndpointID, "error", text)
	}
	return false
}

func (r *request) message() notifyqtype.WebhookMessage {
	return notifyqtype.WebhookMessage{
		Endpoint:  r.delivery.Endpoint.WebhookEndpoint,
		EventID:   r.delivery.EventID,
		Topic:     r.Topic,
		Time:      r.At,
		Secret:    r.secrets[len(r.secrets)-1],
		Secrets:   slices.Clone(r.secrets),
		Signature: strings.Join(r.header[signature.HeaderSignature], " "), //nolint:staticcheck // the name keeps the standard's case
		Body:      r.Body,
	}
}

func (h *hook) call(ctx context.Context, m notifyqtype.WebhookMessage) (map[string]string, error) {
	tenant := m.Endpoint.Tenant
	if !h.stuck.allows(tenant) {
		return nil, errHookStuck
	}

	ctx, cancel := context.WithTimeout(ctx, h.timeout)
	defer cancel()

	var ended atomic.Bool // the call or the wait for it
	headers, err := guard.Go(h.guard, func() (map[string]string, error) {
		defer func() {
			if ended.Swap(true) {
				h.stuck.add(tenant, -1)
			}
		}()

		headers, err := h.headers(ctx, m)
		if err != nil {
			return nil, errors.New(err.Error()) // that method is the application's code too
		}
		return checkHeaders(headers)
	}).Wait(ctx)
	if !ended.Swap(true) {
		h.stuck.add(tenant, 1)
	}

	if errors.Is(err, context.DeadlineExceeded) {
		return nil, errHookTimeout
	}
	return headers, err
}

// checkHeaders returns a copy of a hook's headers without the empty ones, or the rule that they break.
func checkHeaders(headers map[string]string) (map[string]string, error) {
	if rule := eventheader.CheckHook(headers); rule != "" {
		return nil, errors.New("the headers " + rule)
	}

	headers = maps.Clone(headers)
	maps.DeleteFunc(headers, func(_, value string) bool { return value == "" })
	return headers, nil
}
