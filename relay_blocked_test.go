package notifyq

import (
	"context"
	"fmt"
	"log/slog"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/relay"
	"github.com/notifyq/notifyq/internal/wire/httpclient"
)

func TestBlockedAddressIsLoggedOnceWithItsSetting(t *testing.T) {
	t.Parallel()
	blocked := NotSent(fmt.Errorf("http://canary.example: %w", httpclient.ErrAddress))
	for name, c := range map[string]struct {
		err        error
		forTenants bool
		warnings   int
	}{
		"the operator's webhook": {err: blocked, warnings: 1},
		"a tenant's endpoint":    {err: blocked, forTenants: true},
		"another failure":        {err: NotSent(context.DeadlineExceeded)},
	} {
		var logged strings.Builder
		r := &Relay{
			cfg:        RelayConfig{Publisher: PublisherFunc(func(context.Context, Event) error { return c.err })},
			log:        slog.New(slog.NewTextHandler(&logged, nil)),
			forTenants: c.forTenants,
		}

		for range 3 {
			require.Equal(t, relay.NotSent, r.publish(t.Context(), &relay.Event{}).Class, name)
		}

		require.Equal(t, c.warnings, strings.Count(logged.String(), "WEBHOOK_ALLOW_CIDRS"), name)
		require.NotContains(t, logged.String(), "canary", name)
	}
}
