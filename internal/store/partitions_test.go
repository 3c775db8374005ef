package store

import (
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
)

// enqueue adds n jobs. tenant and due are SQL expressions over the job's number i.
func (b *testStore) enqueue(n int, tenant, due string) {
	b.exec(`with n as (
		insert into @notifications (id, tenant, idempotency_key, request_fingerprint, recipient, recipient_key, channel, payload, priority, scheduled_at, max_attempts)
		select gen_random_uuid(), `+tenant+`, gen_random_uuid(), '', 'r', 'r', 'EMAIL', '{}', 2, `+due+`, 9 from generate_series(1, $1) i returning *)
	insert into @notification_queue (id, tenant, channel, priority, next_attempt_at, max_attempts, updated_at)
	select id, tenant, channel, priority, scheduled_at, max_attempts, now() from n`, n)
}

func (b *testStore) claimRanges(limit int, ranges ...Range) ([]Claimed, uuid.UUID) {
	by := Claimant{Worker: "w", Token: uuid.New(), Lease: time.Hour}
	jobs, _, err := b.store.Claim(b.t.Context(), b.Pool, by, Lane{Channel: "EMAIL", Limit: limit, Ranges: ranges})
	require.NoError(b.t, err)
	return jobs, by.Token
}

func TestPartitionScanFindsDuePartitionsBehindABacklog(t *testing.T) {
	t.Parallel()
	checkPartitionScan(t, 100, 1)
}

// checkPartitionScan adds the given number of tenants that have no due job.
func checkPartitionScan(t *testing.T, idleTenants, wantPages int) {
	b := newTestStore(t)
	b.enqueue(200, `'big'`, `now()`)
	b.enqueue(2, `''`, `now() + (i - 1.5) * interval '1 day'`)
	b.enqueue(1, `'z'`, `now() - interval '1 hour'`)
	b.enqueue(idleTenants, `'later' || i`, `now() + interval '1 day'`)
	tenants, pages := make(map[string]bool), 0
	for from := (*Partition)(nil); pages == 0 || from != nil; pages++ {
		found, err := b.store.ScanPartitions(t.Context(), b.Pool, "EMAIL", 2, time.Time{}, from)
		require.NoError(t, err)
		for _, f := range found.Partitions {
			tenants[f.Tenant] = true
		}
		from = found.Next
	}
	require.Equal(t, map[string]bool{"": true, "big": true, "z": true}, tenants)
	require.Equal(t, wantPages, pages)
}

func TestReleasedJobKeepsItsPlaceAndMovesToItsSubqueue(t *testing.T) {
	t.Parallel()
	b := newTestStore(t)
	b.enqueue(3, `'a'`, `now() - i * interval '1 minute'`)
	first, token := b.claimRanges(1, Range{Priority: 2, Limit: 1})
	_, err := b.store.Record(t.Context(), b.Pool, &Batch{Released: []Released{{ID: first[0].ID, Token: token, Subqueue: "example.test"}}})
	require.NoError(t, err)
	rest, _ := b.claimRanges(9, Range{Priority: 2, Limit: 9, Partition: &Partition{Tenant: "a"}})
	require.Len(t, rest, 2)
	candidates, err := b.store.Candidates(t.Context(), b.Pool, "EMAIL", []Range{{Priority: 2, Limit: 9, Partition: &Partition{"a", "example.test"}}})
	require.NoError(t, err)
	again, _ := b.claimRanges(9, candidates[0].Range())
	require.Equal(t, first[0].NextAttemptAt, again[0].NextAttemptAt)
	require.Equal(t, "example.test", again[0].Subqueue)
	require.EqualValues(t, 1, again[0].AttemptCount)
}

func TestOnlyALaterSuccessInItsScopeResumesAJob(t *testing.T) {
	t.Parallel()
	b := newTestStore(t)
	b.enqueue(1, `''`, `now()`)
	timeOut := func(resumeOn string) Claimed {
		jobs, token := b.claimRanges(1, Range{Priority: 2, Limit: 1})
		_, err := b.store.Record(t.Context(), b.Pool, &Batch{Retried: []Retried{
			{ID: jobs[0].ID, Token: token, Class: "timeout", Delay: time.Hour, Unanswered: true, ResumeOn: resumeOn},
		}})
		require.NoError(t, err)
		return jobs[0]
	}
	resume := func(s Success) int {
		n, err := b.store.ResumeJobs(t.Context(), b.Pool, "EMAIL", []Success{s})
		require.NoError(t, err)
		return n
	}
	timeOut("x")
	require.Zero(t, resume(Success{Scope: "y"}))
	require.Zero(t, resume(Success{Scope: "x", StartedAgo: time.Hour}))
	require.Equal(t, 1, resume(Success{Scope: "x"}))
	again := timeOut(Settled + "x")
	require.True(t, again.Resumed)
	require.Equal(t, 1, again.Unanswered)
	require.Zero(t, resume(Success{Scope: "x"}))
}

// A provider that forgets idempotency keys relies on the time of the first attempt.
func TestRefundedCallKeepsTheTimeOfTheFirstAttempt(t *testing.T) {
	t.Parallel()
	m := newMarking(t)
	ctx := t.Context()
	m.due(1)
	m.due(2)
	jobs, _, err := m.claimThrough(Range{Priority: 2, Limit: 2})
	require.NoError(t, err)
	require.Len(t, jobs, 2)
	var token uuid.UUID
	require.NoError(t, m.Pool.QueryRow(ctx, "select claim_token from "+m.Schema+".notification_queue limit 1").Scan(&token))
	written, err := m.store.Record(ctx, m.Pool, &Batch{Worker: "w", Released: []Released{
		{ID: jobs[0].ID, Token: token, Error: "401", Delay: time.Minute}, {ID: jobs[1].ID, Token: token},
	}})
	require.NoError(t, err)
	require.Len(t, written, 2)
	for i, called := range []bool{true, false} {
		var first *time.Time
		var waits bool
		var attempts int
		require.NoError(t, m.Pool.QueryRow(ctx, "select first_attempt_at, next_attempt_at > now() + interval '30 seconds', attempt_count from "+
			m.Schema+".notification_queue where id = $1", jobs[i].ID).Scan(&first, &waits, &attempts))
		require.Equal(t, called, first != nil)
		require.Equal(t, called, waits)
		require.Zero(t, attempts)
	}
}
