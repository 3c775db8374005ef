package notifyq

import (
	"bytes"
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/engine"
	"github.com/notifyq/notifyq/internal/store"
)

// warningsAfter returns what a worker logs when its provider returns err three times.
func warningsAfter(ctx context.Context, t *testing.T, cfg WorkerConfig, p ProviderConfig, err error) string {
	t.Helper()
	var log bytes.Buffer
	cfg.Providers, cfg.Logger = map[Channel]ProviderConfig{ChannelEmail: p}, slog.New(slog.NewTextHandler(&log, nil))
	w, invalid := NewWorker(new(pgxpool.Pool), cfg)
	require.NoError(t, invalid)
	for range 3 {
		w.resultOf(ctx, &engine.Job{Claimed: &store.Claimed{Channel: "EMAIL", Recipient: "ann@example.test"}}, Receipt{}, err)
	}
	return log.String()
}

type slowProvider struct{ ProviderFunc }

func (slowProvider) DefaultTimeout() time.Duration { return time.Minute }

func TestDeadAddressWithoutAutoSuppressIsLoggedOnce(t *testing.T) {
	t.Parallel()
	p, refused := ProviderConfig{Provider: slowProvider{}}, errors.New("no such user")
	dead := Suppress(refused, SuppressionBounce)
	require.Equal(t, 1, strings.Count(warningsAfter(t.Context(), t, WorkerConfig{}, p, dead), "AUTO_SUPPRESS"))
	require.Empty(t, warningsAfter(t.Context(), t, WorkerConfig{AutoSuppress: true}, p, dead))
	require.Empty(t, warningsAfter(t.Context(), t, WorkerConfig{}, p, Permanent(refused)))
}

func TestTimeoutThatNobodyChoseIsLoggedOnce(t *testing.T) {
	t.Parallel()
	late, cancel := context.WithDeadline(t.Context(), time.Now())
	defer cancel()
	wrapper, lost := struct{ Provider }{slowProvider{}}, Ambiguous(errors.New("no response"))
	require.Equal(t, 1, strings.Count(warningsAfter(late, t, WorkerConfig{}, ProviderConfig{Provider: wrapper}, lost), "DefaultTimeout"))
	require.Empty(t, warningsAfter(late, t, WorkerConfig{}, ProviderConfig{Provider: wrapper, Timeout: 10 * time.Second}, lost))
	require.Empty(t, warningsAfter(late, t, WorkerConfig{}, ProviderConfig{Provider: slowProvider{}}, lost))
	require.Empty(t, warningsAfter(t.Context(), t, WorkerConfig{}, ProviderConfig{Provider: wrapper}, lost))
}
