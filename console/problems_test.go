package console

import (
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func TestOverviewDescribesAndLinksEachProblem(t *testing.T) {
	t.Parallel()
	now, job := time.Now(), uuid.New()
	earlier := now.Add(-5 * time.Minute)
	var o overview
	o.Channels.Value = []notifyq.ChannelState{
		{Channel: "SMS", Workers: 1, PausedAt: earlier, PausedBy: "ops"},
		{Channel: "PUSH", Workers: 1},
		{Channel: "CHAT", Workers: 1, DoubtedAt: earlier},
		{Channel: "EMAIL", Workers: 1, Due: 10_001, Lag: time.Minute},
		{Channel: "FAX", Due: 1, Lag: time.Second},
	}
	o.Workers.Value = []notifyq.KnownWorker{
		{Alive: true, Channels: []notifyq.Channel{"PUSH", "CHAT"}, LeftAlone: []notifyq.LeftAlone{{Channel: "PUSH", JobID: job}, {Channel: "CHAT"}}},
		{Alive: false},
	}
	o.Failures.Value.Kinds = []notifyq.FailureKind{{Status: notifyq.StatusDeadLettered, Channel: "SMS", Count: 2, Error: "busy", LatestAt: earlier}}
	o.Endpoints.Value = []notifyq.EndpointStatus{{Name: "shop", DisabledAt: earlier}, {Name: "billing", Failures: 3, FailingSince: earlier}}

	var got []string
	for _, p := range o.problems(now) {
		got = append(got, p.Class+" "+p.Link+": "+p.Text)
	}
	require.Equal(t, []string{
		"bad channels: No running worker is registered for FAX. 1 job has been due for 1 s.",
		"warn channels: EMAIL is lagging. More than 10,000 jobs are due, the oldest for 60 s.",
		"warn channels: SMS was paused 5 min ago by ops.",
		"warn jobs/" + job.String() + ": The PUSH provider is failing. Its circuit is open, so only probes are sent.",
		"warn channels: The CHAT provider has been failing for 5 min. Its circuit is open, so only probes are sent.",
		"warn failures: 2 dead-lettered jobs on SMS, most recently 5 min ago: “busy”",
		"warn receivers: Webhook endpoint shop is disabled. Its events are parked.",
		"warn receivers: Webhook endpoint billing has been failing for 5 min.",
		"warn channels: 1 worker went offline unexpectedly.",
	}, got)
	require.Equal(t, map[notifyq.Channel]bool{"SMS": false, "PUSH": true, "CHAT": true, "EMAIL": false, "FAX": false}, o.openCircuits())
}
