package console_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/console"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/notifyqtest"
)

// refused creates n jobs that the provider has permanently rejected.
func (b *browser) refused(tenant string, n int) (ids []uuid.UUID) {
	b.t.Helper()
	for i := range n {
		made, err := b.client.Schedule(b.t.Context(), notifyq.Notification{
			IdempotencyKey: fmt.Sprint("order-", i), Tenant: tenant, Recipient: fmt.Sprintf("ann%d@example.com", i), Channel: notifyq.ChannelEmail, Payload: []byte(`{}`),
		})
		require.NoError(b.t, err)
		ids = append(ids, made.ID)
	}
	require.NoError(b.t, notifyqtest.RunDue(b.t.Context(), b.db.Pool, dbtest.WithMargins(notifyq.WorkerConfig{
		Schema: b.db.Schema, Client: b.client, Providers: map[notifyq.Channel]notifyq.ProviderConfig{notifyq.ChannelEmail: {
			Provider: notifyq.ProviderFunc(func(_ context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
				return notifyq.Receipt{}, notifyq.Permanent(fmt.Errorf("550 5.1.1 <%s>: unknown", d.Recipient))
			}),
		}},
	})))
	return ids
}

// readOnly authenticates a viewer who cannot make changes.
func readOnly(*http.Request) (console.Viewer, error) {
	return console.Viewer{Actor: "bob", AllTenants: true}, nil
}

// of authenticates an operator who is limited to one tenant.
func of(tenant string) func(*http.Request) (console.Viewer, error) {
	return func(*http.Request) (console.Viewer, error) {
		return console.Viewer{Actor: "carl", MayOperate: true, Tenant: &tenant}, nil
	}
}

func TestFailuresAreGroupedAndMasked(t *testing.T) {
	t.Parallel()
	b := open(t, console.Options{})
	require.Contains(t, b.get("failures"), "No failures found.")
	b = open(t, console.Options{})
	ids := b.refused("", 3)
	body := b.get("failures")
	require.Contains(t, body, ">550 5.1.1 &lt;•••&gt;: unknown<")
	require.Contains(t, body, "<strong>3</strong> of 3")
	require.Contains(t, body, `href="./jobs/`+ids[2].String())
	require.Regexp(t, `href="./redrives/new\?like=`+ids[2].String()+`\.\w+&amp;status=FAILED&amp;channel=EMAIL"`, body)
	require.NotContains(t, body, "ann2")
}

func TestReadOnlyViewerCannotRedrive(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{Viewer: readOnly})
	b.refused("", 1)
	require.NotContains(t, b.get("failures"), "redrives/new")
	require.NotContains(t, b.get("redrives"), "redrives/new")
	for _, path := range []string{"redrives/new", "redrives"} {
		status, body := b.post(path, nil)
		require.Equal(t, http.StatusForbidden, status)
		require.Contains(t, body, "You have read-only access")
	}
}

func TestTenantSeesItsOwnFailures(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{Viewer: of("acme")})
	b.refused("", 2)
	require.Contains(t, b.get("failures"), "No failures found.")
	b.refused("acme", 1)
	require.Contains(t, b.get("failures"), "<strong>1</strong> of 1")
	status, _ := b.send(http.MethodGet, "receivers", nil)
	require.Equal(t, http.StatusForbidden, status)
}

// Without an error to filter by, the redrive would match every failure on the channel.
func TestFailuresWithoutErrorOfferNoBulkRedrive(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	b.scheduleEmail("k", "ann@example.com")
	b.deliver(notifyq.Permanent(errors.New("")))
	page := b.get("failures")
	require.Contains(t, page, "The provider rejected the job without an error message.")
	require.NotContains(t, page, "redrives/new?like=")
}

func TestFailedSectionIsLogged(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	var log bytes.Buffer
	b := open(t, console.Options{Logger: slog.New(slog.NewTextHandler(&log, nil))})
	_, err := b.db.Pool.Exec(t.Context(), "drop table "+b.db.Schema+".outcome_minutes")
	require.NoError(t, err)
	require.Contains(t, b.get(""), "This section could not be loaded")
	require.Contains(t, log.String(), "console.part_missing")
	require.Contains(t, log.String(), "42P01")
}
