package store

import (
	"context"
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/migrate"
)

// marking is a queue that two workers claim from.
type marking struct {
	*dbtest.DB
	t     *testing.T
	store *Store
	start time.Time
}

func newMarking(t *testing.T) *marking {
	t.Helper()
	db := dbtest.New(t)
	return &marking{DB: db, t: t, store: newStore(db.Schema, Guards{}), start: time.Now().Add(-time.Hour).UTC().Truncate(time.Second)}
}

// keepMarks makes claims follow a mark for an hour instead of a second, so that none expires between two steps of a test.
func (m *marking) keepMarks() {
	m.t.Helper()

	const lifetime = "statement_timestamp() - interval '1 second'"
	text := m.store.sql(claimSQL)
	require.Equal(m.t, 1, strings.Count(text, lifetime))
	text = strings.Replace(text, lifetime, "statement_timestamp() - interval '1 hour'", 1)
	m.store.texts[claimSQL].Store(&text)

	cfg := m.Pool.Config()
	cfg.ConnConfig.Tracer = nil // it would report the changed statement
	pool, err := pgxpool.NewWithConfig(m.t.Context(), cfg)
	require.NoError(m.t, err)
	m.Pool.Close()
	m.Pool = pool
}

// due schedules a job that became due the given number of seconds after the start.
func (m *marking) due(second int) {
	m.t.Helper()
	job := aJob()
	job.SendAt = m.at(second)
	_, err := m.store.InsertCommitted(m.t.Context(), m.Pool, []NewJob{job}, []int{0}, Handoff{}, 0)
	require.NoError(m.t, err)
	_, err = m.Pool.Exec(m.t.Context(), "update "+m.Schema+".notification_queue set next_attempt_at = $1 where next_attempt_at > $2",
		m.at(second), time.Now().Add(-time.Minute)) // the insert sets a past due time to the current time
	require.NoError(m.t, err)
}

func (m *marking) at(second int) time.Time { return m.start.Add(time.Duration(second) * time.Second) }

// claim takes up to limit jobs, starting at an old cursor (0 for none), and returns their due seconds.
func (m *marking) claim(from, limit int) (seconds []int) {
	m.t.Helper()
	return m.claimFrom(from, time.Hour, limit)
}

func (m *marking) claimFrom(from int, age time.Duration, limit int) (seconds []int) {
	m.t.Helper()
	var low Cursor
	if from > 0 {
		low = Cursor{At: m.at(from)}
	}
	jobs, _, err := m.claimThrough(Range{Priority: 2, Low: low, LowSince: time.Now().Add(-age), Limit: limit})
	require.NoError(m.t, err)
	return m.seconds(jobs)
}

func (m *marking) claimThrough(p Range) ([]Claimed, ClaimLock, error) {
	return m.store.ClaimWithLock(m.t.Context(), m.Pool, Claimant{"w", uuid.New(), time.Minute}, Lane{Channel: "EMAIL", Limit: p.Limit, Ranges: []Range{p}})
}

func (m *marking) seconds(jobs []Claimed) (seconds []int) {
	for _, j := range jobs {
		seconds = append(seconds, int(j.NextAttemptAt.Sub(m.start)/time.Second))
	}
	return seconds
}

// A claim skips the range that other workers have claimed. A job inserted into that range shows it.
func TestClaimResumesWhereLastOneEnded(t *testing.T) {
	t.Parallel()
	m := newMarking(t)
	m.keepMarks()
	for second := 10; second <= 15; second++ {
		m.due(second)
	}
	require.ElementsMatch(t, []int{10, 11, 12}, m.claim(0, 3))
	m.due(5)
	require.ElementsMatch(t, []int{13}, m.claim(1, 1), "the claim rescanned the range of the previous one")
	require.ElementsMatch(t, []int{5, 14}, m.claim(0, 2), "a full scan skips nothing")
}

// A worker's own newer cursor takes precedence over the cursors that others stored earlier.
func TestWorkersOwnNewerMarkTakesPrecedence(t *testing.T) {
	t.Parallel()
	m := newMarking(t)
	m.keepMarks()
	for second := 10; second <= 13; second++ {
		m.due(second)
	}
	require.ElementsMatch(t, []int{10}, m.claim(0, 1))
	require.ElementsMatch(t, []int{12}, m.claimFrom(12, 0, 1))
}

// Cursors are ordered by the channel lock, however long a claim waited for a connection.
func TestOnlyMarksSinceLastLockAreFollowed(t *testing.T) {
	t.Parallel()
	m := newMarking(t)
	m.keepMarks()
	for second := 10; second <= 14; second++ {
		m.due(second)
	}
	probe := Range{Priority: 2, Limit: 1}
	jobs, before, err := m.claimThrough(probe)
	require.NoError(t, err)
	require.Equal(t, []int{10}, m.seconds(jobs))
	require.Equal(t, []int{11, 12}, m.claim(0, 2))
	_, after, err := m.claimThrough(Range{Priority: 1, Limit: 1})
	require.NoError(t, err)
	m.due(5)
	probe.Low, probe.LowSince = Cursor{At: m.at(1)}, before.At
	jobs, _, err = m.claimThrough(probe)
	require.NoError(t, err)
	require.Equal(t, []int{13}, m.seconds(jobs), "a mark was left since")
	m.due(6)
	probe.LowSince = after.At
	_, err = m.Pool.Exec(t.Context(), "delete from "+m.Schema+".claim_marks where next_attempt_at = $1", m.at(13)) // its own
	require.NoError(t, err)
	jobs, _, err = m.claimThrough(probe)
	require.NoError(t, err)
	require.Equal(t, []int{5}, m.seconds(jobs), "the mark is from before")
}

func TestOldMarksAreNotFollowed(t *testing.T) {
	t.Parallel()
	m := newMarking(t)
	for second := 10; second <= 13; second++ {
		m.due(second)
	}
	require.ElementsMatch(t, []int{10, 11}, m.claim(0, 2))
	m.due(5)
	_, err := m.Fixture(t.Context(), "update "+m.Schema+".claim_marks set marked_at = marked_at - interval '1 second'")
	require.NoError(t, err)
	require.ElementsMatch(t, []int{5}, m.claim(1, 1))

	_, err = m.Fixture(t.Context(), "update "+m.Schema+".claim_marks set marked_at = marked_at + interval '1 hour'")
	require.NoError(t, err)
	m.due(6)
	require.ElementsMatch(t, []int{6}, m.claim(1, 1), "the server's clock went back")
}

// A queue that stays empty writes no marks, and old cursors are deleted.
func TestMarksAreBoundedAndPruned(t *testing.T) {
	t.Parallel()
	m := newMarking(t)
	count := func() (n int) {
		require.NoError(t, m.Pool.QueryRow(t.Context(), "select count(*) from "+m.Schema+".claim_marks").Scan(&n))
		return n
	}
	m.due(10)
	m.due(11)
	require.Len(t, m.claim(0, 3), 2)
	require.Zero(t, count(), "a claim below its limit stores no mark")
	m.due(12)
	require.Len(t, m.claim(0, 1), 1)
	prune := func() int {
		deleted, err := m.store.PruneCursors(t.Context(), m.Pool, 10)
		require.NoError(t, err)
		return deleted
	}
	require.Zero(t, prune())
	_, err := m.Fixture(t.Context(), "update "+m.Schema+".claim_marks set marked_at = marked_at - interval '1 minute'")
	require.NoError(t, err)
	require.Equal(t, 1, prune())
	require.Zero(t, count())
}

// Concurrent claims would lock each other's rows, which blocks the recording of outcomes.
func TestClaimsOfOneChannelAreSerialized(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	s, pool := newStore(db.Schema, Guards{}), db.Pool
	before := holdClaimLock(t, s, pool, "EMAIL")
	done := make(chan error, 1)
	var locked ClaimLock
	go func() {
		var err error
		_, locked, err = s.ClaimWithLock(t.Context(), pool, claimant(), oneJobLane("EMAIL"), oneJobLane("PUSH"))
		done <- err
	}()
	key := s.claimLockKey("EMAIL")
	require.Eventually(t, func() (waits bool) {
		err := pool.QueryRow(t.Context(), `select exists (select from pg_locks where locktype = 'advisory' and not granted
			and classid = ($1::bigint >> 32 & 4294967295)::oid and objid = ($1::bigint & 4294967295)::oid)`, key).Scan(&waits)
		require.NoError(t, err)
		return waits
	}, 10*time.Second, time.Millisecond)
	since := time.Now()
	_, _, err := s.ClaimWithLock(t.Context(), pool, claimant(), oneJobLane("SMS"))
	require.NoError(t, err, "another channel's claim waited, too")
	longer := time.Since(since)
	require.NoError(t, before.Rollback(t.Context()))
	require.NoError(t, <-done)
	require.Greater(t, locked.Waited, longer)
}

// timeLeft is a context whose deadline is always the same time away. A claim derives its lock timeout from it.
type timeLeft struct {
	context.Context
	left time.Duration
}

func (c timeLeft) Deadline() (time.Time, bool) { return time.Now().Add(c.left), true }

func TestClaimReportsChannelLockTimeout(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	s, pool := newStore(db.Schema, Guards{}), db.Pool
	holdClaimLock(t, s, pool, "EMAIL")
	ctx := timeLeft{Context: t.Context(), left: 2 * time.Second} // shorter than the lock wait
	require.Less(t, s.claimLockTimeout(ctx), ctx.left/2, "time remains for a claim without the lock")

	_, _, err := s.ClaimWithLock(ctx, pool, claimant(), oneJobLane("EMAIL"))
	require.True(t, IsBusy(err), err)
	_, _, err = s.Claim(ctx, pool, claimant(), oneJobLane("EMAIL"))
	require.NoError(t, err)
}

// lock_timeout applies to each lock separately. A claim on six channels must not wait six times as long.
func TestLockTimeoutCoversAllChannelsTogether(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	s, pool := newStore(db.Schema, Guards{}), db.Pool
	var lanes []Lane
	held := make(map[int64]pgx.Tx)
	for _, channel := range []string{"A", "B", "C", "D", "E", "F"} {
		lanes = append(lanes, oneJobLane(channel))
		held[s.claimLockKey(channel)] = holdClaimLock(t, s, pool, channel)
	}
	keys := slices.Sorted(maps.Keys(held))
	const most = 3 * time.Second // a claim waits a third of this
	ctx := timeLeft{Context: t.Context(), left: most}
	done := make(chan error, 1)
	go func() {
		_, _, err := s.ClaimWithLock(ctx, pool, claimant(), lanes...)
		done <- err
	}()
	for { // release each lock after a wait that is shorter than the timeout
		select {
		case err := <-done:
			require.True(t, IsBusy(err), err)
			return
		case <-time.After(most / 5):
			require.NotEmpty(t, keys, "the claim acquired all locks one by one")
			require.NoError(t, held[keys[0]].Rollback(t.Context()))
			keys = keys[1:]
		}
	}
}

func holdClaimLock(t *testing.T, s *Store, pool *pgxpool.Pool, channel string) pgx.Tx {
	t.Helper()
	tx, err := pool.Begin(t.Context())
	require.NoError(t, err)
	t.Cleanup(func() { _ = tx.Rollback(context.Background()) })
	_, err = tx.Exec(t.Context(), `select pg_advisory_xact_lock($1)`, s.claimLockKey(channel))
	require.NoError(t, err)
	return tx
}

func claimant() Claimant { return Claimant{Worker: "w", Token: uuid.New(), Lease: time.Minute} }

func oneJobLane(channel string) Lane {
	return Lane{Channel: channel, Limit: 1, Ranges: []Range{{Priority: 2, Limit: 1}}}
}

// Only the name of its table access method distinguishes an engine such as OrioleDB from PostgreSQL.
func TestClaimsOmitRowLocationsOnOtherStorageEngines(t *testing.T) {
	t.Parallel()
	url := dbtest.NewDatabase(t)
	admin, err := pgxpool.New(t.Context(), url)
	require.NoError(t, err)
	_, err = admin.Exec(t.Context(), `create access method other type table handler heap_tableam_handler`)
	admin.Close()
	require.NoError(t, err)
	cfg, err := pgxpool.ParseConfig(url)
	require.NoError(t, err)
	cfg.ConnConfig.RuntimeParams["default_table_access_method"] = "other"
	pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
	require.NoError(t, err)
	defer pool.Close()
	sql, err := migrate.SQL("notifyq")
	require.NoError(t, err)
	_, err = pool.Exec(t.Context(), sql)
	require.NoError(t, err)

	s := newStore("notifyq", Guards{})
	job := claimOne(t, s, pool)
	require.False(t, job.Location.Valid)
	engine, err := s.Engine(t.Context(), pool)
	require.NoError(t, err)
	require.NotEmpty(t, engine)
}

func TestCTIDFastPathCanBeForced(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	for ctidMode, located := range map[CTIDMode]bool{CTIDOn: true, CTIDOff: false} {
		s := newStore(db.Schema, Guards{})
		s.SetCTIDMode(ctidMode)
		_, err := s.Engine(t.Context(), db.Pool) // must not override the setting
		require.NoError(t, err)
		require.Equal(t, located, claimOne(t, s, db.Pool).Location.Valid)
	}
}

// claimOne schedules a job, claims it and records that it was sent.
func claimOne(t *testing.T, s *Store, pool *pgxpool.Pool) Claimed {
	t.Helper()
	_, err := s.InsertCommitted(t.Context(), pool, []NewJob{aJob()}, []int{0}, Handoff{}, 0)
	require.NoError(t, err)
	by := Claimant{Worker: "w", Token: uuid.New(), Lease: time.Minute}
	jobs, _, err := s.Claim(t.Context(), pool, by, Lane{Channel: "EMAIL", Limit: 1, Ranges: []Range{{Priority: 2, Limit: 1}}})
	require.NoError(t, err)
	require.Len(t, jobs, 1)
	done, err := s.Record(t.Context(), pool, &Batch{Sent: []Sent{{ID: jobs[0].ID, Token: by.Token, Location: jobs[0].Location}}})
	require.NoError(t, err)
	require.Equal(t, []uuid.UUID{jobs[0].ID}, done)
	return jobs[0]
}

// Each case sets one fact, so two swapped positions would set the wrong field.
func TestClaimReturnsEachFactInItsField(t *testing.T) {
	t.Parallel()
	b := newTestStore(t)
	const (
		queue   = `update @notification_queue set `
		retried = queue + `attempt_count = 5, first_attempt_at = now(), `
		attempt = `; insert into @notification_attempts (id, redrive_count, number, started_at, ended_at, worker, class)
			select id, 0, i, now(), now(), 'w', `
		redriven = queue + `redrive_count = 3, last_redriven_at = now()`
	)
	cases := [factCount + 1]struct {
		change string
		want   Claimed
	}{
		factRedriveCount:    {redriven, Claimed{RedriveCount: 3}},
		factOnAmbiguous:     {`update @notifications set on_ambiguous = 1`, Claimed{Park: true}},
		factExpiresIn:       {queue + `expires_at = now() + interval '2 hours'`, Claimed{ExpiresIn: 2 * time.Hour}},
		factTriedFor:        {queue + `tried_since = now() - interval '3 hours'`, Claimed{TriedFor: 3 * time.Hour}},
		factRecovered:       {queue + `last_error = ` + leaseExpired, Claimed{Recovered: true}},
		factDoubt:           {retried + `last_error = 'x'` + attempt + `'timeout' from @notifications, generate_series(1, 2) i`, Claimed{Provable: true, InDoubt: true, MayBeDelivered: true}},
		factBlamed:          {retried + `last_error = 'x'` + attempt + `'permanent' from @notifications, generate_series(1, 4) i`, Claimed{Blamed: 4}},
		factUnanswered:      {retried + `unanswered = 2`, Claimed{Unanswered: 2}},
		factResumed:         {retried + `resume_on = ''`, Claimed{Resumed: true}},
		factRefusedFor:      {retried + `refused_at = now() - interval '4 hours'`, Claimed{RefusedFor: 4 * time.Hour}},
		factLegacy:          {`update @notifications set legacy = true`, Claimed{Legacy: true}},
		factCancelRequested: {queue + `cancel_reason = 'replaced'`, Claimed{CancelRequested: true}},
		factPaced:           {redriven + `, paced_by = id`, Claimed{RedriveCount: 3, RedriveLimited: true}},
		factOverdue:         {retried + `refunded_until = now() - interval '5 hours'`, Claimed{Overdue: 5 * time.Hour}},
		factCount:           {`update @notifications set on_ambiguous = 4`, Claimed{Packed: true}}, // the other flag in factOnAmbiguous
	}
	for fact, c := range cases {
		require.NotEmpty(t, c.change, "fact %d has no case", fact)
		b.insert(aJob())
		b.exec(c.change)
		jobs, _ := b.claimRanges(1, Range{Priority: 2, Limit: 1})
		got, want := jobs[0], c.want
		got.ExpiresIn = got.ExpiresIn.Round(time.Hour)
		got.TriedFor = got.TriedFor.Round(time.Hour)
		got.RefusedFor = got.RefusedFor.Round(time.Hour)
		got.Overdue = got.Overdue.Round(time.Hour)
		want.Channel = "EMAIL"
		want.Recipient = "r"
		want.RecipientKey = "r"
		want.Payload = []byte("{}")
		want.Priority = 2
		want.MaxAttempts = 9
		want.ID = got.ID
		want.Location = got.Location
		want.AttemptCount = got.AttemptCount
		want.NextAttemptAt, want.FirstAttemptAt = got.NextAttemptAt, got.FirstAttemptAt
		require.Equal(t, want, got, c.change)
		b.deleteJobs()
	}
}
