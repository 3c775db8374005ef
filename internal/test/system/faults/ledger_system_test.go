//go:build linux

package main

import (
	"context"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
)

// This test shows that the ledger can fail: after a clean run, each kind of violation is planted, detected and undone.
func TestSystemLedgerDetectsLossesAndDuplicates(t *testing.T) {
	begin(t)
	s := assembled(t, config{Seed: 1, Jobs: 600, For: time.Second, Settle: patience})
	s.callers.work(t.Context())
	require.True(t, s.settle(t.Context()), s.standing(t.Context()))
	s.unwatch()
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
		break_, undo func()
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
			"duplicated",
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
				again.at = last.at + 1
				again.attempt = last.attempt + 1
				again.ending = recognized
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
		"an event with a different body": {
			"content",
			func() { s.receiver.events[s.eventOf(t, victim)].body[0]++ },
			func() { s.receiver.events[s.eventOf(t, victim)].body[0]-- },
		},
		// The database was briefly unavailable, and the worker should have recorded the outcome when it recovered.
		"an acceptance that nobody wrote down": {
			"lost",
			func() {
				s.history.past = append(s.history.past, &disturbance{database, databaseRestarted, last.time(), last.time().Add(writing / 10)})
				exec(`update notifyq.notification_outcomes set status = 4, reason = 'exhausted' where id = $1`, victim)
				exec(`insert into notifyq.notification_attempts select id, 0, 1, first_attempt_at, first_attempt_at + interval '6 s', 'lease_expired', '', ''
				        from notifyq.notification_outcomes where id = $1`, victim)
			},
			func() {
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
				exec(`update notifyq.notification_outcomes set status = 2, reason = null where id = $1`, victim)
			},
		},
		"a job that was called for before it was due": {
			"early",
			func() { s.gateway.calls[victim] = []call{{at: 1, attempt: 1, ending: accepted}} },
			func() { s.gateway.calls[victim] = calls },
		},
	} {
		stalls := s.history.past
		s.history.past = nil // a stall of the machine would excuse a planted violation
		c.break_()
		require.Contains(t, account(), c.kind, name)
		c.undo()
		s.history.past = stalls
		require.Empty(t, account(), name)
	}
}

// sent returns a job that was accepted on its first attempt by a provider that honors idempotency keys.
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
