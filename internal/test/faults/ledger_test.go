//go:build linux

package main

import (
	"context"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
)

// A ledger that can't find anything proves nothing: after a run in which all went well, each kind of loss is made by hand,
// found, and mended again.
func TestLedgerFindsWhatIsMissingAndWhatIsThereTwice(t *testing.T) {
	begin(t)
	s := assembled(t, config{Seed: 1, Jobs: 600, For: time.Second, Settle: patience})
	s.callers.work(t.Context())
	require.True(t, s.settle(t.Context()), s.standing(t.Context()))
	s.stopAll()
	account := func() map[string][]string {
		r := &report{}
		require.NoError(t, s.account(t.Context(), r))
		return r.Violations
	}
	require.Empty(t, account())

	exec := func(sql string, args ...any) {
		t.Helper()
		_, err := s.server.admin.Exec(t.Context(), sql, args...)
		require.NoError(t, err)
	}
	victim := s.sent(t)
	calls := s.gateway.calls[victim]
	last, subjectOf := calls[len(calls)-1], s.gateway.subjects[victim]
	for name, c := range map[string]struct {
		kind         string
		break_, mend func()
	}{
		"a job that is gone": {
			"lost",
			func() {
				exec(`create table notifyq.aside as select * from notifyq.notifications where id = $1::uuid`, victim)
				exec(`delete from notifyq.notifications where id = $1`, victim)
			},
			func() {
				exec(`insert into notifyq.notifications select * from notifyq.aside`)
				exec(`drop table notifyq.aside`)
			},
		},
		"an acceptance that is gone": {
			"lost",
			func() { s.gateway.calls[victim] = []call{{at: last.at, attempt: 1, ending: failedOnce}} },
			func() { s.gateway.calls[victim] = calls },
		},
		"a second acceptance": {
			"doubled",
			func() {
				again := last
				again.at, again.attempt = last.at+1, last.attempt+1
				s.gateway.calls[victim] = append([]call{}, append(calls, again)...)
			},
			func() { s.gateway.calls[victim] = calls },
		},
		"a call that nothing explains": {
			"repeated",
			func() {
				again := last
				again.at, again.attempt, again.ending = last.at+1, last.attempt+1, recognized
				s.gateway.calls[victim] = append([]call{}, append(calls, again)...)
			},
			func() { s.gateway.calls[victim] = calls },
		},
		"an event that is gone": {
			"events",
			func() {
				exec(`create table notifyq.aside as select * from notifyq.outbox_events where job_id = $1::uuid`, victim)
				exec(`delete from notifyq.outbox_events where job_id = $1`, victim)
			},
			func() {
				exec(`insert into notifyq.outbox_events select * from notifyq.aside`)
				exec(`drop table notifyq.aside`)
			},
		},
		"an event that nobody received": {
			"lost",
			func() { s.receiver.events[s.eventOf(t, victim)].taken = false },
			func() { s.receiver.events[s.eventOf(t, victim)].taken = true },
		},
		"another payload, or another recipient": {
			"content",
			func() { s.gateway.subjects[victim] = subject{wish: subjectOf.wish, content: subjectOf.content + 1} },
			func() { s.gateway.subjects[victim] = subjectOf },
		},
		"an event with another body": {
			"content",
			func() { s.receiver.events[s.eventOf(t, victim)].body[0]++ },
			func() { s.receiver.events[s.eventOf(t, victim)].body[0]-- },
		},
		// The database was away for a moment, and its worker should have written the outcome when it was back.
		"an acceptance that nobody wrote down": {
			"lost",
			func() {
				s.history.past = append(s.history.past, &disturbance{database, databaseRestarted, last.time(), last.time().Add(writing / 10)})
				exec(`update notifyq.notification_outcomes set status = 4, reason = 'exhausted' where id = $1`, victim)
				exec(`insert into notifyq.notification_attempts select id, 0, 1, first_attempt_at, first_attempt_at + interval '6 s', 'lease_expired', '', ''
				        from notifyq.notification_outcomes where id = $1`, victim)
			},
			func() {
				s.history.past = nil
				exec(`update notifyq.notification_outcomes set status = 2, reason = null where id = $1`, victim)
				exec(`delete from notifyq.notification_attempts where id = $1`, victim)
			},
		},
		"an acceptance that was written down as a refusal": {
			"lost",
			func() {
				s.history.past = append(s.history.past, &disturbance{rogueName, workerFrozen, last.time(), last.time().Add(2 * lease)})
				exec(`update notifyq.notification_outcomes set status = 3, reason = 'refused' where id = $1`, victim)
			},
			func() {
				s.history.past = nil
				exec(`update notifyq.notification_outcomes set status = 2, reason = null where id = $1`, victim)
			},
		},
		"a job that was called for before it was due": {
			"early",
			func() { s.gateway.calls[victim] = []call{{at: 1, attempt: 1, ending: accepted}} },
			func() { s.gateway.calls[victim] = calls },
		},
	} {
		c.break_()
		require.Contains(t, account(), c.kind, name)
		c.mend()
		require.Empty(t, account(), name)
	}
}

// sent is a job that a provider who honours keys accepted at once.
func (s *system) sent(t *testing.T) (id uuid.UUID) {
	t.Helper()
	err := s.server.admin.QueryRow(context.WithoutCancel(t.Context()), `
		select o.id from notifyq.notification_outcomes o join notifyq.notifications n on n.id = o.id
		 where status = 2 and attempt_count = 1 and redrive_count = 0 and channel <> $1 limit 1`, keysIgnored).Scan(&id)
	require.NoError(t, err)
	return id
}

func (s *system) eventOf(t *testing.T, job uuid.UUID) (id uuid.UUID) {
	t.Helper()
	err := s.server.admin.QueryRow(context.WithoutCancel(t.Context()), `
		select id from notifyq.outbox_events where job_id = $1`, job).Scan(&id)
	require.NoError(t, err)
	return id
}

// ledgerOf is one over calls for wishes, which are the jobs 0, 1, 2, …, and all of one hot recipient.
func ledgerOf(t *testing.T, calls ...[]call) (*system, map[uuid.UUID]entry) {
	t.Helper()
	s := newSystem(config{})
	s.callers = &callers{requests: requests{seed: 1, rate: 500}}
	s.gateway = &gateway{callers: []string{"worker-1", "worker-2"}, calls: map[uuid.UUID][]call{}}
	s.rogue = &rogue{journal: &journal{said: map[string]int{"job.rate_limited": 1}}}
	jobs, hot, i := map[uuid.UUID]entry{}, "", 0
	for _, c := range calls {
		for ; ; i++ {
			recipient := s.callers.at(i).Recipient
			if strings.HasPrefix(recipient, hotPrefix) && (hot == "" || hot == recipient) {
				hot = recipient
				break
			}
		}
		id := uuid.UUID{byte(len(jobs))}
		jobs[id] = entry{ID: id, Key: key(i)}
		s.gateway.calls[id] = c
		i++
	}
	return s, jobs
}

// at is a call, so many milliseconds after the first.
func at(milliseconds int64, who uint8) call {
	return call{at: time.Unix(1e9, 0).UnixMicro() + milliseconds*1000, who: who, attempt: 1, ending: accepted}
}

func TestLedgerFindsFullWindows(t *testing.T) {
	t.Parallel()
	five := [][]call{{at(0, 0)}, {at(10, 0)}, {at(20, 1)}, {at(30, 0)}, {at(40, 0)}}
	frozen := func(who string) *disturbance {
		return &disturbance{who, workerFrozen, at(1000, 0).time(), at(1990, 0).time()}
	}
	for name, c := range map[string]struct {
		more   []call
		frozen []*disturbance
		broken bool
	}{
		"as many as there may be":                 {[]call{at(3100, 1)}, nil, false},
		"one too many":                            {[]call{at(2000, 1)}, nil, true},
		"by one who was frozen":                   {[]call{at(2000, 1)}, []*disturbance{frozen("worker-2")}, false},
		"while another one was frozen":            {[]call{at(2000, 1)}, []*disturbance{frozen("worker-1")}, true},
		"a repetition that keeps its slot":        {[]call{at(-3300, 1), at(-100, 0)}, nil, false},
		"the slot of a repetition that took one":  {[]call{at(-6400, 1), at(-3300, 1), at(-200, 0)}, nil, false},
		"a repetition that has to take a new one": {[]call{at(-9000, 1), at(2000, 0)}, nil, true},
	} {
		s, jobs := ledgerOf(t, append(slices.Clone(five), c.more)...)
		s.history.past = c.frozen
		r := &report{}
		s.accountForLimits(r, jobs)
		require.Equal(t, c.broken, len(r.Violations["limit"]) > 0, "%s: %v", name, r.Violations)
	}
}

func TestLedgerMissesDeferrals(t *testing.T) {
	t.Parallel()
	var calls [][]call
	for i := range int64(2*limitMax + 1) {
		calls = append(calls, []call{at(i*limitWindow.Milliseconds()/limitMax, 0)})
	}
	s, jobs := ledgerOf(t, calls...)
	r := &report{}
	s.accountForLimits(r, jobs)
	require.Empty(t, r.Violations)
	s.rogue.journal.said = nil
	s.accountForLimits(r, jobs)
	require.Len(t, r.Violations["limit"], 1)
}

func TestLedgerKnowsWhoHadNoTimeToWrite(t *testing.T) {
	t.Parallel()
	moment := func(ms int) time.Time { return at(int64(ms), 0).time() }
	for name, c := range map[string]struct {
		past   []*disturbance
		losses []loss
		barred bool
	}{
		"nothing":                     {nil, nil, false},
		"a moment without a database": {[]*disturbance{{database, databaseRestarted, moment(0), moment(300)}}, nil, false},
		"no database for long":        {[]*disturbance{{database, databaseStopped, moment(100), moment(3000)}}, nil, true},
		"frozen since":                {[]*disturbance{{"worker-1", workerFrozen, moment(100), time.Time{}}}, nil, true},
		"another one frozen":          {[]*disturbance{{"worker-2", workerFrozen, moment(100), time.Time{}}}, nil, false},
		"told to stop":                {[]*disturbance{{"worker-1", workerStopped, moment(100), time.Time{}}}, nil, false},
		"without a processor":         {[]*disturbance{{machine, machineBusy, moment(100), moment(5000)}}, nil, true},
		"killed at once":              {nil, []loss{{"worker-1", moment(500)}}, true},
		"killed much later":           {nil, []loss{{"worker-1", moment(5000)}}, false},
		"one after the other": {
			[]*disturbance{{database, databaseFull, moment(100), moment(1000)}, {"worker-1", linkDark, moment(3500), moment(5000)}}, nil, true,
		},
		"one, and much later the other": {
			[]*disturbance{{database, databaseFull, moment(100), moment(200)}, {"worker-1", linkDark, moment(3500), moment(5000)}}, nil, false,
		},
	} {
		h := history{past: c.past, losses: c.losses}
		require.Equal(t, c.barred, h.barred("worker-1", moment(0), moment(6000)) != "", name)
	}
}

func TestLedgerFindsSlowRecoveries(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		freed  int64 // ms after the death
		broken bool
	}{{6400, false}, {9000, true}} {
		s, _ := ledgerOf(t, []call{at(0, 0)})
		s.history.losses = []loss{{"worker-1", at(100, 0).time()}}
		r := &report{}
		s.checkRelease(r, uuid.UUID{}, at(0, 0), attempt{Class: "lease_expired", Ended: at(100+c.freed, 0).time()})
		require.Equal(t, c.broken, len(r.Violations["recovery"]) > 0)
	}
	back := at(0, 0).time()
	for _, c := range []struct {
		starts []start
		broken bool
	}{
		{[]start{{back.Add(-time.Second), back.Add(time.Second)}, {back.Add(time.Second), back.Add(2 * time.Second)}}, false},
		{[]start{{back.Add(-time.Second), back.Add(time.Second)}, {back.Add(time.Second), back.Add(8 * time.Second)}}, true},
		{nil, true},
	} {
		r := &report{}
		newSystem(config{}).checkResumption(r, c.starts, back, resumption+lateness)
		require.Equal(t, c.broken, len(r.Violations["recovery"]) > 0, "%v", c.starts)
	}
}
