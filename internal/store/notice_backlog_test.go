package store

import (
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
)

// A backlog and many refusals must hide neither another tenant's requests nor a postponed one.
func TestNoticeGroupsReadOnlyASample(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := newTestStore(t)

	add := func(count int, tenant string, age, dueIn time.Duration, outcome, lastError string) {
		b.exec(`insert into @notice_requests (id, created_at, next_attempt_at, ended_at, priority, replaces, tenant, idempotency_key,
			        category, template, user_ids, options, outcome, last_error, postponed)
			select gen_random_uuid(), now() - $3::interval, now() + $4::interval, case when $5 <> '' then now() - $3::interval end, 2, false,
			       $2, n, 'news', 'news', '{u}', '{}', nullif($5, ''), nullif($6, ''), $4::interval > '0'
			  from generate_series(1, $1::int) n`, count, tenant, age, dueIn, outcome, lastError)
	}
	rows := level.Size(40_000, 500_000)
	add(rows, "acme", time.Second, 0, "", "")
	add(rows, "acme", time.Minute, 0, NoticeRefused, "to: wrong")
	add(1, "acme", time.Hour, time.Hour, "", "template: is missing")
	add(1, "bolt", 2*time.Hour, 0, "", "")
	add(1, "bolt", 3*time.Hour, 0, NoticeRefused, "data: wrong")

	for tenant, want := range map[*string][]string{
		nil:         {"bolt ", "acme template: is missing", "acme to: wrong", "acme "},
		new("acme"): {"acme template: is missing", "acme to: wrong", "acme "},
		new("bolt"): {"bolt data: wrong", "bolt "},
	} {
		groups, err := b.store.NoticeGroups(t.Context(), b.Pool, tenant)
		require.NoError(t, err)

		var got []string
		for _, g := range groups {
			got = append(got, g.Tenant+" "+g.Error)
		}
		require.Equal(t, want, got)

		read := dbtest.CountPages(t, b.Pool, func(tx pgx.Tx) int { return noticeRowsRead(t, b, tx, tenant) })
		require.LessOrEqual(t, read, 5*maxNoticeSample)
	}
}

func noticeRowsRead(t *testing.T, b *testStore, tx pgx.Tx, tenant *string) int {
	t.Helper()
	var before, after int
	count := b.sql(`select seq_tup_read + idx_tup_fetch from pg_stat_xact_user_tables where relid = '@notice_requests'::regclass`)

	var groups []NoticeGroup
	batch := &pgx.Batch{}
	queueSettings(batch, tx.Conn(), readPrelude)
	batch.Queue(count).QueryRow(scanInto(&before))
	b.store.queueNoticeGroups(batch, tenant, &groups)
	batch.Queue(count).QueryRow(scanInto(&after))
	require.NoError(t, tx.SendBatch(t.Context(), batch).Close())
	require.Greater(t, after, before)
	return after - before
}
