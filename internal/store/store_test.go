package store

import (
	"context"
	"regexp"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// The view notification_jobs maps stored numbers to names. The test reads one job in each state.
func TestEnumNamesMatchSchema(t *testing.T) {
	t.Parallel()
	const (
		request = `
			insert into @notifications (id, tenant, idempotency_key, request_fingerprint, recipient, recipient_key, channel, payload,
			                            priority, scheduled_at, max_attempts, on_ambiguous, created_at)
			values ($1, '', gen_random_uuid()::text, 'f', 'r', 'r', 'EMAIL', '{}', $2, now(), 1, $3, now())`
		pending = `
			insert into @notification_queue (id, tenant, channel, priority, next_attempt_at, max_attempts, updated_at, status)
			values ($1, '', 'EMAIL', 2, now(), 1, now(), $2)`
		processing = `
			insert into @notification_queue (id, tenant, channel, priority, next_attempt_at, max_attempts, updated_at, status,
			                                 claim_token, locked_by, locked_at, leased_until)
			values ($1, '', 'EMAIL', 2, now(), 1, now(), $2, $1, 'w', now(), now())`
		ended = `
			insert into @notification_outcomes (id, tenant, status, finished_at, attempt_count, max_attempts, first_attempt_at, reason)
			values ($1, '', $2, now(), 1, 1, now(), 'r')`
	)
	numbers := map[string]int16{}
	for _, n := range namedNumbers {
		numbers[n.name] = n.number
	}
	db := dbtest.New(t)
	s := newStore(db.Schema, Guards{})
	tx, err := db.Pool.Begin(t.Context())
	require.NoError(t, err)
	defer func() { _ = tx.Rollback(t.Context()) }()
	for _, job := range []struct{ row, status, policy, priority string }{
		{pending, "pending", "retry", "low"},
		{processing, "processing", "park", "normal"},
		{ended, "sent", "retry", "high"},
		{ended, "failed", "park", "low"},
		{ended, "dead_lettered", "retry", "normal"},
		{ended, "cancelled", "park", "high"},
	} {
		id := uuid.New()
		_, err = tx.Exec(t.Context(), s.expand(request), id, numbers[job.priority], numbers[job.policy])
		require.NoError(t, err)
		_, err = tx.Exec(t.Context(), s.expand(job.row), id, numbers[job.status])
		require.NoError(t, err)
		var status, policy, priority string
		row := tx.QueryRow(t.Context(), s.expand(`select status, on_ambiguous, priority from @notification_jobs where id = $1`), id)
		require.NoError(t, row.Scan(&status, &policy, &priority))
		require.Equal(t, job.status+" "+job.policy+" "+job.priority, strings.ToLower(status+" "+policy+" "+priority))
	}
}

func TestEveryNameInAStatementIsKnown(t *testing.T) {
	t.Parallel()
	s := newStore("notifyq", Guards{Cancel: []int16{StatusPending}, Redrive: []int16{StatusFailed, StatusDeadLettered}})
	repetition := regexp.MustCompile(`\{\d+,\d+\}`) // in a regular expression
	for name, sql := range textsOf(s) {
		sql = strings.ReplaceAll(sql, `'{}'`, "") // an empty array
		sql = repetition.ReplaceAllString(sql, "")
		require.False(t, strings.ContainsAny(sql, "{}@"), "%s: %s", name, sql)
	}
}

func TestCommitWarningsSurviveAHookThatReplacesTheConfiguration(t *testing.T) {
	t.Parallel()
	cfg := newTestStore(t).Pool.Config()
	replacement := cfg.ConnConfig.Copy()
	replacement.OnNotice = nil
	cfg.BeforeConnect = func(_ context.Context, conn *pgx.ConnConfig) error {
		*conn = *replacement
		return nil
	}
	MonitorPool(cfg)

	require.NoError(t, cfg.BeforeConnect(t.Context(), cfg.ConnConfig))
	require.NotNil(t, cfg.ConnConfig.OnNotice)
}
