package diagnosis

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestProblemsAreOrderedBySeverityThenBacklog(t *testing.T) {
	t.Parallel()
	now := time.Now()
	s := Snapshot{
		Now: now, WorkersKnown: true, Workers: []Worker{{Alive: false}},
		Channels: []Channel{
			0: {Workers: 1, Due: 9, Lag: time.Minute - 1},
			1: {Workers: 1, Due: 5, Lag: time.Minute},
			2: {Workers: 1, Due: 1, Lag: 10 * time.Minute},
			3: {Workers: 1, Due: 6, Lag: time.Hour, SharedCircuitOpen: true},
			4: {Due: 2, Lag: time.Hour, SharedCircuitOpen: true},
			5: {Due: 7, Lag: time.Hour, SharedCircuitOpen: true, Paused: true},
			6: {},
		},
		Failures:  []FailureGroup{{now.Add(-time.Hour)}, {now.Add(-time.Hour + 1)}},
		Endpoints: []Endpoint{{Failures: 2}, {Failures: 3}, {Failures: 3, Disabled: true}},
	}
	require.Equal(t, []Problem{
		{Kind: NoWorkers, Level: Critical},
		{Kind: ChannelUnserved, Level: Critical, Index: 4},
		{Kind: ChannelLagging, Level: Critical, Index: 2},
		{Kind: ChannelPaused, Level: Warning, Index: 5},
		{Kind: CircuitOpen, Level: Warning, Index: 3},
		{Kind: ChannelLagging, Level: Warning, Index: 1},
		{Kind: RecentFailures, Level: Warning, Index: 1},
		{Kind: EndpointFailing, Level: Warning, Index: 1},
		{Kind: EndpointDisabled, Level: Warning, Index: 2},
		{Kind: WorkersOffline, Level: Warning},
	}, DefaultRules().Problems(&s))
}

func TestUnloadedWorkersAreNotReportedAsMissing(t *testing.T) {
	t.Parallel()
	require.Empty(t, DefaultRules().Problems(&Snapshot{}))
}

func TestSuppressedPauseAlsoSuppressesItsLag(t *testing.T) {
	t.Parallel()
	rules := DefaultRules()
	rules.Paused = OK
	require.Empty(t, rules.Problems(&Snapshot{Channels: []Channel{{Paused: true, Due: 1, Lag: time.Hour}}}))
}

func TestCircuitIsOpenWhenEveryRunningWorkerReportsIt(t *testing.T) {
	t.Parallel()
	sms := []string{"SMS"}
	s := Snapshot{Channels: []Channel{{Name: "SMS", Workers: 2}}, Workers: []Worker{
		{Channels: sms, OpenCircuits: map[string]string{"SMS": "stale"}},
		{Alive: true, Channels: sms, OpenCircuits: map[string]string{"SMS": ""}},
		{Alive: true, Channels: sms, OpenCircuits: map[string]string{"SMS": "job"}},
		{Alive: true, Channels: sms, Draining: true},
		{Alive: true, Channels: []string{"EMAIL"}},
	}}
	require.Equal(t, []Problem{{Kind: CircuitOpen, Level: Warning, JobID: "job"}}, DefaultRules().ChannelProblems(&s))

	s.Workers = append(s.Workers, Worker{Alive: true, Channels: sms})
	require.Empty(t, DefaultRules().ChannelProblems(&s))
}

func TestHoldDoesNotRepeatItsChannelsProblem(t *testing.T) {
	t.Parallel()
	s := Snapshot{
		Channels: []Channel{{Name: "SMS", Workers: 1, SharedCircuitOpen: true}},
		Holds: []Hold{
			{Channel: "SMS", Scope: "provider", AllTenants: true, CircuitOpen: true},
			{Channel: "SMS", Scope: "tenant", Tenant: "acme", CircuitOpen: true},
		},
	}
	require.Equal(t, []Problem{{Kind: CircuitOpen, Level: Warning}, {Kind: ScopeHeld, Level: Warning, Index: 1}}, DefaultRules().Problems(&s))
}
