package integration

import (
	"context"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// Runs the script that docs/guides/restore.md uses to split a schema.
func TestTenantCanBeMovedOutOfASchema(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	of := func(tenant string) func(*notifyq.Notification) {
		return func(n *notifyq.Notification) { n.Tenant = tenant }
	}
	stays, goes := b.scheduleMany(5, of("acme")), b.scheduleMany(5, of("bolt"))
	none := b.schedule()
	c := newCourier(nil)
	c.respond = func(_ context.Context, d notifyq.Delivery) error {
		if d.Attempt == 1 {
			return errNo // which leaves a row in notification_attempts
		}
		return nil
	}
	cfg := b.config(c)
	cfg.RateLimits, cfg.RecordEvents = []notifyq.RateLimit{{Max: 1000, Window: time.Hour}}, true
	b.start(cfg)
	b.awaitCount(notifyq.StatusSent, 11)
	b.publish(1)
	for _, id := range slices.Concat(stays, goes, []uuid.UUID{none}) {
		_, err := b.client.RecordReports(t.Context(), []notifyq.Report{{Kind: notifyq.ReportDelivered, Provider: "ses", JobID: id}})
		require.NoError(t, err)
	}
	for _, tenant := range []string{"acme", "bolt"} {
		require.NoError(t, b.client.ForTenant(tenant).Group("may").Pause(t.Context(), operator))
	}

	file, err := os.ReadFile("../../../examples/shards/divide.sql")
	require.NoError(t, err)
	text := strings.NewReplacer(":schema", b.Schema, ":gone", "tenant = any ('{bolt}')", `\set ON_ERROR_STOP on`, "").Replace(string(file))
	_, err = b.Pool.Exec(t.Context(), text, pgx.QueryExecModeSimpleProtocol)
	require.NoError(t, err)

	for table, id := range map[string]string{
		"notifications": "id", "notification_outcomes": "id", "notification_attempts": "id", "outbox_events": "job_id", "rate_limit_reservations": "job_id",
		"delivery_reports": "job_id",
	} {
		require.Zero(t, b.count("@"+table+" where "+id+" = any($1)", goes), table)
		require.Equal(t, 6, b.count("@"+table+" where "+id+" = any($1)", append(stays, none)), table)
	}
	require.Equal(t, []string{"acme"}, one[[]string](b, `select array_agg(tenant) from @groups`))
	require.Equal(t, 1, b.count("@outbox_events where job_id is null"), "the application event")
}
