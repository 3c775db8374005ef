package store

import (
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
)

func TestInsertValuesStoresTheSameRowsAsABatch(t *testing.T) {
	t.Parallel()
	b, ctx := newTestStore(t), t.Context()
	b.exec(`insert into @tenant_limits (tenant, backlog, updated_at) values ('limited', 5, now())`)
	const rowsSQL = `
		select (jsonb_build_array(to_jsonb(n) - $2::text[], to_jsonb(q) - $2::text[]) || to_jsonb(array[
		       n.scheduled_at = $4 and q.next_attempt_at = $5, n.created_at = $3 and q.updated_at = $3]))::text
		  from @notifications n join @notification_queue q using (id) where id = $1`
	times := []string{"id", "created_at", "updated_at", "scheduled_at", "next_attempt_at"}
	const twoYears = 2 * 365 * 24 * time.Hour
	now := time.Now().Truncate(time.Second)
	for name, c := range map[string]struct {
		stored bool
		change func(*NewJob)
	}{
		"plain": {true, func(*NewJob) {}},
		"options": {true, func(j *NewJob) {
			j.Options = everyOption
			j.Tenant = "acme"
			j.Park = true
		}},
		"delayed": {true, func(j *NewJob) { j.Delay, j.ExpiresAt = time.Hour, now.Add(2*time.Hour) }},
		"overdue": {true, func(j *NewJob) { j.SendAt = now.Add(-time.Hour) }},
		"own horizon": {true, func(j *NewJob) {
			j.Tenant = "limited"
			j.LimitsChecked = true
			j.Delay = twoYears
		}},
		"too far": {false, func(j *NewJob) { j.Delay = twoYears }},
		"expired": {false, func(j *NewJob) { j.Delay, j.ExpiresAt = 2*time.Hour, now.Add(time.Hour) }},
		"limited": {false, func(j *NewJob) { j.Tenant = "limited" }},
	} {
		job := aJob()
		c.change(&job)
		rows := func(in []Inserted, err error) (text string) {
			require.NoError(t, err, name)
			got := in[0]
			require.Equal(t, c.stored, got.ID != uuid.Nil, name)
			if c.stored {
				require.Equal(t, FirstIDAt(got.CreatedAt).String()[:18], got.ID.String()[:18], name)
				require.NoError(t, b.Pool.QueryRow(ctx, b.store.expand(rowsSQL), got.ID, times, got.CreatedAt, got.ScheduledAt, got.NextAttemptAt).Scan(&text))
			}
			again, err := b.store.insertValues(ctx, b.Pool, &job, 0)
			require.NoError(t, err, name)
			require.Zero(t, again[0], name)
			b.deleteJobs()
			return text
		}
		want := rows(b.store.InsertCommitted(ctx, b.Pool, []NewJob{job}, []int{0}, Handoff{}, 0))
		require.Equal(t, want, rows(b.store.insertValues(ctx, b.Pool, &job, 0)), name)
	}
}

func TestInsertValuesWithoutAGroupNeedsNoFunction(t *testing.T) {
	t.Parallel()
	b, ctx := newTestStore(t), t.Context()
	tx := must(b.Pool.Begin(ctx))
	defer tx.Rollback(ctx)
	must(tx.Exec(ctx, b.store.expand(`drop function @group_subqueue`)))
	job := aJob()
	inserted, err := b.store.insertValues(ctx, tx, &job, 0)
	require.NoError(t, err)
	require.NotZero(t, inserted[0].ID)
}

func TestEndedTransactionsTellsACommitFromARollback(t *testing.T) {
	t.Parallel()
	b, ctx := newTestStore(t), t.Context()
	for _, indexes := range [][]int{{0}, {0, 1}} {
		for _, commit := range []bool{false, true} {
			tx, err := b.Pool.Begin(ctx)
			require.NoError(t, err)
			t.Cleanup(func() { _ = tx.Rollback(ctx) })
			var in []Inserted
			require.NoError(t, pgx.BeginFunc(ctx, tx, func(savepoint pgx.Tx) error {
				in, err = b.store.Insert(ctx, savepoint, []NewJob{aJob(), aJob()}[:len(indexes)], indexes)
				return err
			}))
			ids := []int64{in[0].Transaction}
			ended, _, err := b.store.EndedTransactions(ctx, b.Pool, ids)
			require.NoError(t, err)
			require.Empty(t, ended)

			end := tx.Rollback
			if commit {
				end = tx.Commit
			}
			require.NoError(t, end(ctx))
			ended, committed, err := b.store.EndedTransactions(ctx, b.Pool, ids)
			require.NoError(t, err)
			require.Equal(t, ids, ended)
			require.Equal(t, commit, committed)
			b.deleteJobs()
		}
	}
}
