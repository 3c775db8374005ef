//go:build linux

package main

import (
	"fmt"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func TestSystemBookingDayAccountsForEveryItem(t *testing.T) {
	begin(t)
	s := assembled(t, config{Seed: seedOf(t), Calm: true, Day: booking, Jobs: 400, For: 5 * time.Second, Settle: patience, Workers: 2})
	s.work(t.Context())
	// A killed worker's event leases would last another minute.
	_, err := s.server.admin.Exec(t.Context(), `
		update notifyq.outbox_events set next_attempt_at = now()
		 where id in (select id from notifyq.outbox_events where claim_token is not null for update skip locked)`)
	require.NoError(t, err)
	require.True(t, s.settle(t.Context()), s.standing(t.Context()))
	s.stopAll()
	r := &report{}
	require.NoError(t, s.account(t.Context(), r))
	t.Logf("\n%s", r)
	require.Empty(t, r.Violations)
	require.Equal(t, 8, r.Figures["groups"]["with one live job after replacements"])
	require.Equal(t, 8, r.Figures["digest items"]["in one digest after a late commit"])
	require.NotEmpty(t, r.Figures["fallbacks"])

	t.Run("planted violations", func(t *testing.T) { plantViolations(t, s) })
}

// plantViolations corrupts the results of a clean run step by step. Each step must add its own violation.
func plantViolations(t *testing.T, s *system) {
	var before report
	detects := func(kind, text string) {
		t.Helper()
		var r report
		require.NoError(t, s.account(t.Context(), &r))
		require.NotContains(t, fmt.Sprint(before.Violations[kind]), text)
		require.Contains(t, fmt.Sprint(r.Violations[kind]), text)
		before = r
	}
	exec := func(sql string, args ...any) {
		t.Helper()
		tag, err := s.server.admin.Exec(t.Context(), sql, args...)
		require.NoError(t, err)
		require.Positive(t, tag.RowsAffected())
	}
	jobs, err := s.accountForJobs(t.Context(), &report{})
	require.NoError(t, err)
	find := func(kind scenario, match func(entry) bool) entry {
		t.Helper()
		for i, w := range s.callers.wishes[:s.cfg.Jobs] {
			if scenarioOf(i) == kind && inSecondWave(i) && match(jobs[w.id]) {
				return jobs[w.id]
			}
		}
		t.Fatal("the run has no such job")
		return entry{}
	}
	accept := func(id uuid.UUID, at time.Time) {
		s.gateway.calls[id] = []call{{at: at.UnixMicro(), attempt: 1, ending: accepted}}
	}
	anyJob := func(entry) bool { return true }

	live := find(movedReminder, func(e entry) bool { return e.Status == statusPending })
	replaced := find(movedReminder, func(e entry) bool { return e.Reason == notifyq.ReasonReplaced })
	exec(`with gone as (delete from notifyq.notification_outcomes where id = $2 returning id)
	      insert into notifyq.notification_queue
	      select (jsonb_populate_record(q, to_jsonb(gone))).* from notifyq.notification_queue q, gone where q.id = $1`, live.ID, replaced.ID)
	detects("replace", "has 2 live jobs")
	exec(`select notifyq.cancel_jobs(array[$1, $2]::uuid[], 'replaced')`, live.ID, replaced.ID)
	detects("replace", "has 0 live jobs")

	paused, cancelled := find(resumedCampaign, anyJob), find(cancelledCampaign, anyJob)
	accept(paused.ID, paused.Scheduled)
	detects("group", paused.ID.String())
	accept(cancelled.ID, time.Now())
	detects("group", cancelled.ID.String())

	twice := find(commentDigest, anyJob)
	missing := find(commentDigest, func(e entry) bool { return e.Digest != twice.Digest })
	exec(`update notifyq.notifications set payload = '{}' where id = $1`, missing.Digest)
	detects("digest", "is in []")
	exec(`update notifyq.notifications m set payload = n.payload, recipient = n.recipient
	        from notifyq.notifications n where m.id = $1 and n.id = $2`, missing.Digest, twice.Digest)
	detects("digest", "item "+twice.Key+" ")

	sent := find(loginCodes, func(e entry) bool { return e.Status == statusSent && !e.Park })
	exec(`update notifyq.notification_outcomes set status = 3, reason = 'refused' where id = $1`, sent.ID)
	detects("fallback", "its fallback was not used")
	accept(sent.ID, time.Now().Add(time.Hour)) // no fault explains a call at that time
	accept(sent.Fallback, time.Now())
	detects("both", "without an unknown outcome")

	exec(`update notifyq.notification_outcomes set last_error = $2 where id = $1`, sent.ID, secretMark)
	detects("sensitive", "notification_outcomes")
	s.rogue.log.Info(secretMark)
	detects("sensitive", rogueName+".log")
}
