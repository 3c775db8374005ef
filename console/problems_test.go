package console

import (
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/notifyqtype"
)

func TestProblemsLinkToPagesThatTheViewerMayOpen(t *testing.T) {
	t.Parallel()
	job := uuid.New()
	pending, failed := "activity?channel=SMS&status=PENDING", "activity?channel=SMS&like="+failureToken(job, "")+"&status=FAILED"
	for code, want := range map[notifyq.ProblemCode]struct{ operator, tenant string }{
		notifyqtype.ProblemUnchecked:      {},
		notifyqtype.ProblemNoWorker:       {"channels", pending},
		notifyqtype.ProblemChannelPaused:  {"channels", pending},
		notifyqtype.ProblemCircuitOpen:    {"jobs/" + job.String(), pending},
		notifyqtype.ProblemChannelLagging: {pending, pending},
		notifyqtype.ProblemJobsFailed:     {failed, failed},
	} {
		p := &notifyq.Problem{Code: code, Channel: "SMS", Status: notifyq.StatusFailed, JobID: job}
		require.Equal(t, want.operator, problemLink(p, Viewer{}), code)
		require.Equal(t, want.tenant, problemLink(p, Viewer{Tenant: new("acme")}), code)
	}
	own := &notifyq.Problem{Code: notifyqtype.ProblemEndpointDisabled, Tenant: "acme", Endpoint: "crm"}
	require.Equal(t, "webhooks/crm?tenant=acme", problemLink(own, Viewer{Tenant: new("acme")}))
}

func TestChannelIsActiveOnlyIfEveryCheckPassed(t *testing.T) {
	t.Parallel()
	for want, health := range map[badge]notifyq.Health{
		{"active", "good"}: {},
		{"unknown", "off"}: {Unchecked: []string{"holds"}},
		{"blocked", "bad"}: {Problems: []notifyq.Problem{{Code: notifyqtype.ProblemWritesBlocked, Level: notifyq.HealthCritical}}},
		{"failing", "bad"}: {Problems: []notifyq.Problem{
			{Code: notifyqtype.ProblemChannelFailing, Level: notifyq.HealthCritical, Channel: "SMS"},
			{Code: notifyqtype.ProblemJobsHeld, Level: notifyq.HealthWarning, Channel: "SMS"},
		}},
	} {
		health.Channels = []notifyq.ChannelState{{Channel: "SMS", Workers: 1}}
		require.Equal(t, want, (&overview{Health: health}).channelRows(Viewer{})[0].State)
	}
}

func TestPausedTenantDoesNotSeeActiveChannels(t *testing.T) {
	t.Parallel()
	o := &overview{Health: notifyq.Health{
		Problems: []notifyq.Problem{{Code: notifyqtype.ProblemTenantPaused, Level: notifyq.HealthWarning, Tenant: "acme"}},
		Channels: []notifyq.ChannelState{{Channel: "SMS", Workers: 1}},
	}}
	require.Equal(t, "paused", o.channelRows(Viewer{Tenant: new("acme")})[0].State.Text)
	require.Equal(t, "active", o.channelRows(Viewer{})[0].State.Text)
	require.Equal(t, "tenants?name=acme", problemLink(&o.Health.Problems[0], Viewer{}))
}
