package ratelimit

import (
	"fmt"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store"
)

// admitFirst reports whether the fast path admits the job.
func (a *admission) admitFirst(t *testing.T, job uuid.UUID) bool {
	t.Helper()
	window, lead := a.limits.First(time.Millisecond)
	asked := []store.FirstAdmission{{JobID: job, Key: a.limits.Key("", "u@example.test"), Lock: 5, Channel: "EMAIL"}}
	ids, _, err := a.store.AdmitFirst(t.Context(), a.db.Pool, asked, window, lead)
	for store.IsBusy(err) {
		ids, _, err = a.store.AdmitFirst(t.Context(), a.db.Pool, asked, window, lead)
	}
	require.NoError(t, err)
	if len(ids) > 0 {
		require.Equal(t, []uuid.UUID{job}, ids)
	}
	return len(ids) > 0
}

// AdmitFirst admits only jobs that Decide would admit.
func TestFirstAdmissionsNeedAnEmptyLongestWindow(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		at     string // of the existing reservation, relative to now
		booked bool
		own    bool // it is the job's own
		want   bool
	}{
		"admitted within the long window":         {at: "-119 minutes", want: false},
		"admitted before all windows":             {at: "-121 minutes", want: true},
		"admitted for a little later":             {at: "500 milliseconds", want: false},
		"what is to come":                         {at: "5 hours", want: false},
		"booked, and its slot is past":            {at: "-1 minute", booked: true, want: false},
		"its own booking":                         {at: "-1 minute", booked: true, own: true, want: false},
		"its own, from before all windows":        {at: "-121 minutes", own: true, want: false},
		"its own booking, long out of date":       {at: "-3 hours", booked: true, own: true, want: false},
		"another channel, to be on the safe side": {at: "-1 minute", want: false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a := newAdmission(t, Limit{Max: 1000, Window: time.Minute, Channel: "SMS"}, Limit{Max: 1000, Window: 2 * time.Hour})
			job, other := uuid.New(), uuid.New()
			if c.own {
				other = job
			}
			_, err := a.db.Pool.Exec(t.Context(), "insert into "+a.db.Schema+`.rate_limit_reservations (job_id, limit_key, channel, reserved_at, booked)
				values ($1, $2, 'PUSH', now() + $3::interval, $4)`, other.String(), a.limits.Key("", "u@example.test").String(), c.at, c.booked)
			require.NoError(t, err)
			require.Equal(t, c.want, a.admitFirst(t, job))
			if !c.want {
				return
			}
			var stands bool
			require.NoError(t, a.db.Pool.QueryRow(t.Context(), "select not booked and reserved_at between now() - interval '1 minute' and now() and channel = 'EMAIL' from "+
				a.db.Schema+".rate_limit_reservations where job_id = $1", job.String()).Scan(&stands))
			require.True(t, stands)
			require.False(t, a.admitFirst(t, uuid.New()), "the second is not the first")
		})
	}
}

// Each job would be admitted on its own. A trigger blocks inserts until all five sessions wait: for the recipient's lock or,
// if that lock were missing, in their inserts.
func TestOneOfManyConcurrentFirstAdmissionsSucceeds(t *testing.T) {
	t.Parallel()
	a := newAdmission(t, Limit{Max: 3, Window: time.Hour})
	holder, err := a.db.Pool.Begin(t.Context())
	require.NoError(t, err)
	_, err = holder.Exec(t.Context(), "select pg_advisory_xact_lock(hashtext($1))", a.db.Schema)
	require.NoError(t, err)
	for _, sql := range []string{
		`create function %[1]s.block() returns trigger language plpgsql as
			$$begin perform pg_advisory_xact_lock_shared(hashtext(tg_table_schema)); return new; end$$`,
		`create trigger block before insert on %[1]s.rate_limit_reservations for each row execute function %[1]s.block()`,
	} {
		_, err = a.db.Pool.Exec(t.Context(), fmt.Sprintf(sql, a.db.Schema))
		require.NoError(t, err)
	}
	var wg sync.WaitGroup
	var admitted atomic.Int32
	for range 5 {
		wg.Go(func() {
			if a.admitFirst(t, uuid.New()) {
				admitted.Add(1)
			}
		})
	}
	require.Eventually(t, func() bool {
		var waiting int
		err := a.db.Pool.QueryRow(t.Context(), `with recursive waits (pid) as (
			select $1::int union select w.pid from pg_stat_activity w join waits on waits.pid = any(pg_blocking_pids(w.pid))
			where w.wait_event <> 'virtualxid')
			select count(*) - 1 from waits`, holder.Conn().PgConn().PID()).Scan(&waiting)
		return err == nil && waiting == 5
	}, 20*time.Second, 5*time.Millisecond)
	require.NoError(t, holder.Rollback(t.Context()))
	wg.Wait()
	require.EqualValues(t, 1, admitted.Load())
}

// No job of a recipient may be admitted between a full admission's read and its write.
func TestFirstAdmissionsWaitForFullAdmission(t *testing.T) {
	t.Parallel()
	a := newAdmission(t, Limit{Max: 1, Window: time.Hour})
	key := a.limits.Key("", "u@example.test")
	var meanwhile error
	_, err := a.store.Admit(t.Context(), a.db.Pool, []int64{5}, a.limits.Readings(key), nil, &store.UsageCheck{},
		func(time.Time, time.Time, []store.Reservation) ([]store.Reservation, []store.Deferral) {
			_, _, meanwhile = a.store.AdmitFirst(t.Context(), a.db.Pool, []store.FirstAdmission{{JobID: uuid.New(), Key: key, Lock: 5, Channel: "EMAIL"}}, time.Hour, 0)
			return nil, nil
		})
	require.NoError(t, err)
	require.True(t, store.IsBusy(meanwhile), "%v", meanwhile)
	require.True(t, a.admitFirst(t, uuid.New()))
}

func TestFirstAdmissionsUseTheRoomUnderAQuota(t *testing.T) {
	t.Parallel()
	a := newAdmission(t)
	quota := &Quota{Category: "news", Limits: []QuotaLimit{{Max: 5, Window: 24 * time.Hour}, {Max: 3, Window: time.Hour}}}
	admit := func(recipients map[byte]string) (admitted []byte) {
		var asked []store.FirstAdmission
		for n, recipient := range recipients {
			job, key := uuid.UUID{n}, a.limits.Key("", recipient)
			asked = append(asked, store.FirstAdmission{
				JobID: job, Key: key, Channel: "EMAIL", Usage: quota.Usage(job, key, "EMAIL"), UsageOnly: true, OthersAllowed: quota.OthersAllowed(),
			})
		}
		ids, _, err := a.store.AdmitFirst(t.Context(), a.db.Pool, asked, 0, 0)
		require.NoError(t, err)
		for _, id := range ids {
			admitted = append(admitted, id[0])
		}
		return admitted
	}
	require.ElementsMatch(t, []byte{2, 9}, admit(map[byte]string{2: "a", 9: "b"}))
	require.ElementsMatch(t, []byte{1, 3}, admit(map[byte]string{1: "c", 3: "a"}))
	require.ElementsMatch(t, []byte{4, 5}, admit(map[byte]string{1: "c", 4: "a", 5: "b"}), "job 1 already has a slot")
	require.Empty(t, admit(map[byte]string{6: "a", 9: "b"}), "a is at the lower limit, and job 9 already has a slot")
}
