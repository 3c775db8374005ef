package tenants

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"runtime"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/relay"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/wire/webhookhttp"
	"github.com/notifyq/notifyq/notifyqtype"
)

const secret = "canary-secret"

// callHook returns what is logged for a number of attempts, which must all fail.
func callHook(t *testing.T, attempts int, do func() (map[string]string, error)) string {
	t.Helper()
	var logged strings.Builder
	headers := func(context.Context, notifyqtype.WebhookMessage) (map[string]string, error) { return do() }
	cfg := &relay.Config{Timeout: time.Minute, Concurrency: 1}
	h := newHook(headers, slog.New(slog.NewTextHandler(&logged, nil)), cfg, t.Context().Done())

	for range attempts {
		r := &request{
			Attempt:  webhookhttp.Attempt{Body: []byte(`{"to":"canary@example.test"}`)},
			delivery: &store.ClaimedDelivery{Endpoint: &store.TenantEndpoint{}},
			secrets:  []string{secret},
			header:   http.Header{},
		}
		require.False(t, h.addHeaders(t.Context(), r))
		require.Empty(t, r.header)
	}

	require.Equal(t, attempts, strings.Count(logged.String(), "level=ERROR msg=webhook.headers_failed"))
	require.NotContains(t, logged.String(), "canary")
	return logged.String()
}

type brokenError struct{ text string }

func (e *brokenError) Error() string { return e.text }

func TestHookFaultsAreLoggedWithoutSecrets(t *testing.T) {
	t.Parallel()
	for want, err := range map[string]error{
		"no key for […] or […]": errors.New("no key for " + secret + " or canary@example.test"),
		"panic in":              (*brokenError)(nil),
	} {
		require.Contains(t, callHook(t, 1, func() (map[string]string, error) { return nil, err }), want)
	}

	require.Contains(t, callHook(t, 1, func() (map[string]string, error) { panic(secret) }), "panic in TenantWebhooks.Headers")
	require.Contains(t, callHook(t, 1, func() (map[string]string, error) {
		runtime.Goexit()
		return nil, nil
	}), "ended its goroutine")
}

func TestHookCannotSetTransportHeaders(t *testing.T) {
	t.Parallel()
	for _, headers := range []map[string]string{
		{"host": "canary"},
		{"Content-Length": "1"},
		{"Transfer_Encoding": "chunked"},
		{"Connection": "close"},
		{"Metadata-Flavor": "canary"},
		{"X-Forwarded-For": "canary"},
		{"A": "canary\r\nB: c"},
		{"canary b": "c"},
		{"A": "canary", "a": "canary"},
		{"A": strings.Repeat("canary", 2000)},
	} {
		require.Contains(t, callHook(t, 1, func() (map[string]string, error) { return headers, nil }), "the headers must")
	}
}

func TestHookThatHangsTakesALimitedNumberOfGoroutines(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		defer close(release)

		logged := callHook(t, 5, func() (map[string]string, error) {
			<-release
			return nil, nil
		})
		require.Equal(t, 2, strings.Count(logged, errHookTimeout.Error()))
		require.Equal(t, 3, strings.Count(logged, errHookStuck.Error()))
	})
}

func TestHookThatHangsForOneTenantStopsNoOther(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		headers := func(_ context.Context, m notifyqtype.WebhookMessage) (map[string]string, error) {
			if m.Topic == "hangs" {
				<-release
			}
			return nil, nil
		}
		h := newHook(headers, slog.New(slog.DiscardHandler), &relay.Config{Timeout: time.Minute, Concurrency: 10}, t.Context().Done())
		call := func(tenant, topic string) error {
			_, err := h.call(t.Context(), notifyqtype.WebhookMessage{Endpoint: notifyqtype.WebhookEndpoint{Tenant: tenant}, Topic: topic})
			return err
		}

		for range 20 {
			require.ErrorIs(t, call("acme", "hangs"), errHookTimeout)
		}
		require.ErrorIs(t, call("acme", "works"), errHookStuck)
		require.ErrorIs(t, call("bolt", "hangs"), errHookTimeout)
		require.NoError(t, call("bolt", "works"))

		close(release)
		synctest.Wait()
		require.NoError(t, call("acme", "works"))
		require.Empty(t, h.stuck.byTenant)
	})
}
