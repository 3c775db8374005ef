package diagnose

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

func holdCausesOf(job store.Job, situation store.Situation) []jobCause {
	situation.Job = job
	return (&jobState{Situation: situation}).holdCauses()
}

func TestHoldCauses(t *testing.T) {
	t.Parallel()
	circuit := store.HoldRow{
		Scope: store.Scope{Kind: store.ScopeTenant, Tenant: "acme"}, Channel: "SMS", Cause: "failing", Open: true,
		ProbeAt: now.Add(time.Second), RetryAt: now.Add(20 * time.Second),
	}
	rate := store.HoldRow{Scope: store.Scope{Kind: store.ScopeProvider}, Channel: "SMS", Cause: "throttled"}
	outage := rate
	outage.Open = true
	for name, c := range map[string]struct {
		job   store.Job
		holds []store.HoldRow
		code  notifyqtype.CauseCode
		text  string
		until time.Time
	}{
		"untried":  {store.Job{Job: notifyqtype.Job{Status: notifyqtype.StatusPending}}, []store.HoldRow{rate, circuit}, notifyqtype.CauseCircuitOpen, `SMS jobs of tenant "acme" because`, circuit.ProbeAt},
		"retrying": {store.Job{Job: notifyqtype.Job{Status: notifyqtype.StatusPending, LastError: "503"}}, []store.HoldRow{circuit}, notifyqtype.CauseCircuitOpen, "03:14:20", circuit.RetryAt},
		"high":     {store.Job{Job: notifyqtype.Job{Status: notifyqtype.StatusPending, Priority: store.HighPriority}}, []store.HoldRow{circuit}, notifyqtype.CauseCircuitOpen, "bypasses the circuit unless", circuit.ProbeAt},
		"rate":     {store.Job{Job: notifyqtype.Job{Status: notifyqtype.StatusPending}}, []store.HoldRow{rate}, notifyqtype.CauseThrottled, "The rate is lowered for all SMS jobs", time.Time{}},
		"provider": {store.Job{Job: notifyqtype.Job{Status: notifyqtype.StatusPending}}, []store.HoldRow{outage}, notifyqtype.CauseProviderLeftAlone, "The SMS provider is failing.", time.Time{}},
	} {
		causes := holdCausesOf(c.job, store.Situation{Now: now, Holds: c.holds})
		require.Len(t, causes, 1, name)
		require.Equal(t, c.code, causes[0].Code, name)
		require.Contains(t, causes[0].Text, c.text, name)
		require.Equal(t, c.until, causes[0].Until, name)
	}
	scheduled := store.Job{Job: notifyqtype.Job{Status: notifyqtype.StatusPending, NextAttemptAt: now.Add(time.Hour)}}
	require.Empty(t, holdCausesOf(scheduled, store.Situation{Now: now, Holds: []store.HoldRow{rate, circuit}}))
}

func TestWorkerReportWithoutAHoldIsNoCause(t *testing.T) {
	t.Parallel()
	w := store.KnownWorker{Alive: true}
	w.Channels, w.OpenCircuits = []string{"SMS"}, []store.OpenCircuit{{Channel: "SMS"}}
	require.Empty(t, holdCausesOf(store.Job{Job: notifyqtype.Job{Status: notifyqtype.StatusPending, Channel: "SMS"}}, store.Situation{Workers: []store.KnownWorker{w}}))
}

func TestSharedHoldTellsATenantNothingAboutOthers(t *testing.T) {
	t.Parallel()
	shared := store.HoldRow{
		Scope: store.Scope{Kind: store.ScopeDestination, Destination: "example.com"}, Channel: "SMS", Cause: "misconfigured", Open: true, Job: otherID,
	}
	s := dueJob()
	s.Holds = []store.HoldRow{shared}
	require.Equal(t, "The circuit is open for SMS jobs to example.com because of an account or configuration error.", s.explain()[0].Text)
	s.ForTenant = true
	require.Equal(t, []notifyqtype.Cause{{Code: notifyqtype.CauseCircuitOpen, Text: `The circuit is open for SMS jobs of tenant "acme" to example.com.`, Do: contactOperator.Do}}, s.explain())

	outage, others := shared, shared
	outage.Scope, outage.Provider = store.Scope{Kind: store.ScopeProvider}, "twilio"
	others.Scope = store.Scope{Kind: store.ScopeTenant, Tenant: "bolt"}
	queue := healthyQueue()
	queue.tenant, queue.holds = new("acme"), []store.HoldRow{outage, shared, others}
	require.Equal(t, []notifyqtype.Problem{{
		Code: notifyqtype.ProblemJobsHeld, Level: notifyqtype.HealthWarning, Channel: "SMS", Count: 1, Text: "The circuit is open for all SMS jobs.", Do: contactOperator.Do,
	}}, queue.report().Problems)
}
