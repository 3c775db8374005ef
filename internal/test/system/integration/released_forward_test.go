package integration

import (
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"

	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/forward"
)

const (
	movedTenant    = "bolt"
	storedRequests = `@outbox_events where topic like 'notifyq.forward.north.%' and published_at is null`
)

// schema66Rows are the additional cases that a fixture of schema version 66 or later must contain. See also schema66Jobs.
var schema66Rows = map[string]string{
	"a waiting request":          storedRequests + ` and parked_at is null and claim_token is null`,
	"a parked request":           storedRequests + ` and parked_at is not null`,
	"a request being stored":     storedRequests + ` and claim_token is not null`,
	"a job's time in transit":    `@notifications where transit_us > 0`,
	"a repeated request":         `@notification_outcomes where repeated_at is not null`,
	"a moved tenant":             `@tenant_limits where moved_at is not null`,
	"a moved job's provider ID":  `@job_owners where provider_id_hash is not null`,
	"an operation on a topic":    `@operations where topic is not null`,
	"a worker after a failure":   `@workers where resumed_at is not null`,
	"a header that was a number": `@outbox_events where headers ->> 'Parcels' = '2'`,
	"an account's delivery":      `@report_counts where account_delivered > 0`,
	"an account's bounce":        `@report_counts where account_bounced > 0`,
	"an account's complaint":     `@report_counts where account_complained > 0`,
	"an account's bounce rate":   `@bounce_counts where account_bounced > 0`,
	"an account's spam rate":     `@bounce_counts where account_complained > 0`,
}

// schema66Jobs are the jobs that a fixture of schema version 66 or later has besides schema61Jobs. Those without a stored state
// are still requests.
var schema66Jobs = map[string]jobStates{
	"forwarded-sent":      {"SENT", "", ""},
	"forwarded-arrived":   {"PENDING", "SENT", ""},
	"forwarded-late":      {"PENDING", "FAILED expired", ""}, // only its time in transit makes it expire within the hour
	"forwarded-in-flight": {"PENDING", "SENT", ""},
	"forwarded-waiting":   {"", "SENT", ""},
	"forwarded-high":      {"", "SENT", ""},
	"forwarded-parked":    {"", "SENT", ""},

	"account-delivered":  {"SENT delivered", "", ""},
	"account-bounced":    {"SENT bounced", "", ""},
	"account-complained": {"SENT complained", "", ""},
}

// readSchema66 uses what schema versions 62 to 66 added, before any worker runs.
func (f *releasedFeatures) readSchema66() {
	f.t.Helper()
	f.requireMovedTenantRefused()
	f.complainAfterMove() // before a relay's retention can delete the moved jobs' owners
	f.confirmDiscard()
	f.receiveRequests()
}

// confirmDiscard finishes the discard that the release has counted.
func (f *releasedFeatures) confirmDiscard() {
	f.t.Helper()
	ctx := f.t.Context()
	topic, _ := forward.Topics("nrth")
	params := notifyq.DiscardEventsParams{Topic: topic, Confirmation: f.kept.Confirmation, Operation: operator}

	if f.age == tenYears {
		_, err := f.client.DiscardEvents(ctx, params)
		require.ErrorContains(f.t, err, "in the last hour")

		counted, err := f.client.DiscardEvents(ctx, notifyq.DiscardEventsParams{Topic: topic, DryRun: true, Operation: operator})
		require.NoError(f.t, err)
		params.Confirmation = counted.Confirmation
	}

	result, err := f.client.DiscardEvents(ctx, params)
	require.NoError(f.t, err)
	require.Equal(f.t, 1, result.Discarded)
}

// receiveRequests checks that each stored request becomes one job, except that of the moved tenant. The worker later checks them
// like any other job.
func (f *releasedFeatures) receiveRequests() {
	f.t.Helper()
	ctx := f.t.Context()
	jobsBefore := f.count(`@notifications`)
	parked := one[uuid.UUID](f.bundle, `select id from `+storedRequests+` and parked_at is not null`)

	listed := f.failingEvents(one[string](f.bundle, `select topic from @outbox_events where id = $1`, parked))
	require.True(f.t, slices.ContainsFunc(listed, func(e notifyq.ParkedEvent) bool { return e.IdempotencyKey == "forwarded-parked" }))

	receiver, err := forward.NewReceiver(f.client, forward.Config{MaxAge: 2 * tenYears})
	require.NoError(f.t, err)
	relay, err := receiver.NewRelay(f.Pool, "north", f.relayConfig(nil))
	require.NoError(f.t, err)
	running := f.startRun(relay.Run)

	f.awaitRowCount(storedRequests+` and parked_at is null`, 0)
	require.Zero(f.t, f.count(`@notifications where idempotency_key = 'forwarded-parked'`))

	require.NoError(f.t, f.client.RedriveEvent(ctx, parked, operator))
	f.awaitRowCount(storedRequests+` and parked_at is null`, 0)
	require.NoError(f.t, running.drain())

	require.Equal(f.t, f.kept.MovedRequest, one[uuid.UUID](f.bundle, `select id from `+storedRequests))
	require.Contains(f.t, one[string](f.bundle, `select last_error from `+storedRequests), "has moved")
	require.NoError(f.t, f.client.DiscardEvent(ctx, f.kept.MovedRequest, operator))

	require.Equal(f.t, jobsBefore+len(f.kept.InTransit), f.count(`@notifications`))
	for _, n := range f.kept.InTransit {
		require.Contains(f.t, f.jobs, n.IdempotencyKey)

		again := f.scheduled(n)
		require.True(f.t, again.Replayed, n.IdempotencyKey)
		f.ids[n.IdempotencyKey] = again.ID
	}
	f.kept.Requests = append(f.kept.Requests, f.kept.InTransit...)
}

func (f *releasedFeatures) requireMovedTenantRefused() {
	f.t.Helper()
	ctx := f.t.Context()

	n := email("after-move")
	n.Tenant = movedTenant
	_, err := f.client.Schedule(ctx, n)
	require.ErrorIs(f.t, err, notifyq.ErrTenantMoved)
	require.Equal(f.t, "tenant_moved", f.schedulingPaths()["schedule_json"](n))

	_, err = f.client.Suppressions().Unsubscribe(ctx, f.kept.MovedToken)
	require.ErrorIs(f.t, err, notifyq.ErrTenantMoved)

	click := httptest.NewRequestWithContext(ctx, http.MethodPost, f.kept.MovedUserLink, strings.NewReader("List-Unsubscribe=One-Click"))
	click.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	response := httptest.NewRecorder()
	f.people.Handler().ServeHTTP(response, click)
	require.Equal(f.t, http.StatusGone, response.Code)
}

// complainAfterMove checks that a late complaint about a moved job does not affect the tenants that stayed.
func (f *releasedFeatures) complainAfterMove() {
	f.t.Helper()
	const address = "bo@features.test"

	_, err := f.client.RecordReports(f.t.Context(), []notifyq.Report{{
		Provider:   "gateway",
		Kind:       notifyq.ReportComplained,
		ProviderID: f.kept.MovedProviderID,
		Channel:    notifyq.ChannelEmail,
		Address:    address,
	}})
	require.NoError(f.t, err)
	assert.Equal(f.t, []string{movedTenant}, column[string](f.released, `select tenant from @suppressions where address = $1`, address))
}
