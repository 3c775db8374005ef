package tenants

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"sync/atomic"
	"time"

	"github.com/notifyq/notifyq/internal/base/guard"
	"github.com/notifyq/notifyq/internal/base/spawn"
	"github.com/notifyq/notifyq/internal/relay"
	"github.com/notifyq/notifyq/internal/wire/eventheader"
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
	errHookStuck   = errors.New("too many calls of the hook have not returned")
)

// hook calls the application's function on another goroutine. If the function blocked or ended the sending goroutine, the relay
// would count a failure against the endpoint.
type hook struct {
	headers HeadersFunc
	guard   guard.Hook
	timeout time.Duration // leaves most of the attempt's time to the endpoint

	running    atomic.Int64 // includes the calls that have timed out
	maxRunning int64
}

func newHook(headers HeadersFunc, log *slog.Logger, cfg *relay.Config, done <-chan struct{}) *hook {
	return &hook{
		headers:    headers,
		guard:      guard.Hook{Name: "TenantWebhooks.Headers", Log: log, Goroutines: spawn.NewPool(done)},
		timeout:    min(maxHookTime+cfg.Margin, cfg.Timeout/4),
		maxRunning: 2 * int64(cfg.Concurrency),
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
		Endpoint: r.delivery.Endpoint.WebhookEndpoint,
		EventID:  r.delivery.EventID,
		Topic:    r.Topic,
		Time:     r.At,
		Secret:   r.secrets[len(r.secrets)-1],
		Secrets:  slices.Clone(r.secrets),
		Body:     r.Body,
	}
}

func (h *hook) call(ctx context.Context, m notifyqtype.WebhookMessage) (map[string]string, error) {
	if h.running.Add(1) > h.maxRunning {
		h.running.Add(-1)
		return nil, errHookStuck
	}

	ctx, cancel := context.WithTimeout(ctx, h.timeout)
	defer cancel()

	headers, err := guard.Go(h.guard, func() (map[string]string, error) {
		defer h.running.Add(-1)

		headers, err := h.headers(ctx, m)
		if err != nil {
			return nil, errors.New(err.Error()) // that method is the application's code too
		}
		return checkHeaders(headers)
	}).Wait(ctx)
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
