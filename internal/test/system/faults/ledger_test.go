//go:build linux

package main

import (
	"maps"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// ledgerOf returns a system with the given calls for jobs 0, 1, 2, …, which all have the same hot recipient.
func ledgerOf(t *testing.T, calls ...[]call) (*system, map[uuid.UUID]entry) {
	t.Helper()
	s := newSystem(config{})
	s.callers = &callers{requests: requests{seed: 1, rate: 500}}
	s.gateway = &gateway{callers: []string{"worker-1", "worker-2"}, calls: map[uuid.UUID][]call{}}
	s.rogue = &rogue{journal: &journal{said: map[string]int{"job.rate_limited": 1}}}
	jobs := map[uuid.UUID]entry{}
	hot := ""
	i := 0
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

// at returns a call at an offset in milliseconds from a fixed time.
func at(milliseconds int64, who uint8) call {
	return call{at: time.Unix(1e9, 0).UnixMicro() + milliseconds*1000, who: who, attempt: 1, ending: accepted}
}

func TestLedgerChecksTheBoundOnUnansweredCalls(t *testing.T) {
	t.Parallel()
	for n, want := range map[int16][]string{4: {"lost"}, 5: nil, 6: {"duplicated"}} {
		e := entry{Status: statusDead, Reason: "ambiguous", Attempts: n, Asked: 1000}
		var calls []call
		recorded, r := attempts{}, &report{}
		for i := range n {
			c := call{attempt: uint8(i + 1), ending: unheard}
			calls = append(calls, c)
			recorded[e.ID] = append(recorded[e.ID], attempt{Number: i + 1, Ended: c.time(), Class: "timeout"})
		}
		checkUnanswered(r, e, calls, recorded)
		require.Equal(t, want, slices.Collect(maps.Keys(r.Violations)), "%d calls", n)
	}
}

func TestLedgerDetectsRateLimitViolations(t *testing.T) {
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

func TestLedgerDetectsMissingDeferrals(t *testing.T) {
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

func TestLedgerExcusesWorkersThatCouldNotRecord(t *testing.T) {
	t.Parallel()
	moment := func(ms int) time.Time { return at(int64(ms), 0).time() }
	for name, c := range map[string]struct {
		past   []*disturbance
		losses []loss
		barred bool
	}{
		"nothing":                      {nil, nil, false},
		"a moment without a database":  {[]*disturbance{{database, databaseRestarted, moment(0), moment(300)}}, nil, false},
		"no database for long":         {[]*disturbance{{database, databaseStopped, moment(100), moment(3000)}}, nil, true},
		"frozen since":                 {[]*disturbance{{"worker-1", workerFrozen, moment(100), time.Time{}}}, nil, true},
		"another one frozen":           {[]*disturbance{{"worker-2", workerFrozen, moment(100), time.Time{}}}, nil, false},
		"told to stop":                 {[]*disturbance{{"worker-1", workerStopped, moment(100), time.Time{}}}, nil, false},
		"without a processor":          {[]*disturbance{{machine, machineBusy, moment(100), moment(5000)}}, nil, true},
		"killed at once":               {nil, []loss{{"worker-1", moment(500), moment(900)}}, true},
		"killed much later":            {nil, []loss{{"worker-1", moment(5000), moment(5400)}}, false},
		"killed with a request unread": {nil, []loss{{"worker-1", moment(-30), moment(700)}}, true},
		"killed and replaced before":   {nil, []loss{{"worker-1", moment(-900), moment(-100)}}, false},
		"another one absent":           {nil, []loss{{"worker-2", moment(-30), moment(700)}}, false},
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
		freed  int64  // ms after the worker died
		who    string // had a fault that ended 2.7 s after the worker died
		broken bool
	}{{6400, "", false}, {9000, "", true}, {9000, "worker-2", true}, {9000, database, false}, {11500, database, true}} {
		s, _ := ledgerOf(t, []call{at(0, 0)})
		s.cfg.Timed, s.history.losses = true, []loss{{who: "worker-1", at: at(100, 0).time()}}
		if c.who != "" {
			s.history.past = []*disturbance{{who: c.who, from: at(2400, 0).time(), to: at(2800, 0).time()}}
		}
		r := &report{}
		s.checkRelease(r, uuid.UUID{}, at(0, 0), attempt{Class: "lease_expired", Ended: at(100+c.freed, 0).time()})
		require.Equal(t, c.broken, len(r.Violations["recovery"]) > 0, "%+v", c)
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
		newSystem(config{Timed: true}).checkResumption(r, c.starts, back, resumption+lateness)
		require.Equal(t, c.broken, len(r.Violations["recovery"]) > 0, "%v", c.starts)
	}
}

func TestLedgerFindsComponentsThatMissAFailover(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		timed     bool
		took      time.Duration
		disturbed []kind
		violated  bool
	}{
		"in time":                     {true, takeover, nil, false},
		"late":                        {true, 2 * takeover, nil, true},
		"late without a limit":        {false, 2 * takeover, nil, false},
		"late on a busy machine":      {true, 2 * takeover, []kind{machineBusy}, false},
		"never, on a busy machine":    {false, comebackPatience, []kind{machineBusy}, true},
		"never, during another fault": {false, comebackPatience, []kind{workerFrozen}, false},
	} {
		s, r := newSystem(config{Timed: c.timed}), &report{}
		s.comebacks = []resumed{{took: c.took, disturbed: c.disturbed}}
		s.accountForComebacks(r)
		require.Equal(t, c.violated, len(r.Violations) > 0, name)
	}
}

func TestCancelledJobIsBillableOnlyAfterAReport(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		status              int16
		attempted, reported bool
		billable            int64
	}{
		"sent":                          {status: statusSent, billable: 1},
		"sent, and proven by a report":  {status: statusSent, attempted: true, reported: true, billable: 1},
		"cancelled before an attempt":   {status: statusCancelled},
		"cancelled after an attempt":    {status: statusCancelled, attempted: true},
		"cancelled, and then delivered": {status: statusCancelled, attempted: true, reported: true, billable: 1},
		"failed":                        {status: statusFailed, attempted: true},
	} {
		id := uuid.UUID{1}
		s := &system{tenancy: &tenancy{recorded: map[uuid.UUID]notifyq.ReportKind{}}}
		l := tenantLedger{s, &report{}, map[uuid.UUID]entry{id: {Tenant: cappedTenant, Status: c.status}}, attempts{}}
		if c.attempted {
			l.attempts[id] = []attempt{{Number: 1, Class: "ambiguous"}}
		}
		if c.reported {
			s.tenancy.recorded[id] = notifyq.ReportDelivered
		}
		require.Equal(t, c.billable, l.billable()[cappedTenant], name)
	}
}
