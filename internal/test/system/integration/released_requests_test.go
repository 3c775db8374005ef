package integration

import (
	"strings"

	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/notifyqtype"
)

// schema71Rows are the additional cases that a fixture of schema version 71 or later must contain.
var schema71Rows = map[string]string{
	"a waiting notice request":    `@notice_requests where outcome is null and not postponed and new_users is not null`,
	"a postponed notice request":  `@notice_requests where outcome is null and postponed`,
	"a refused notice request":    `@notice_requests where outcome = 'refused'`,
	"an unreached notice request": `@notice_requests where outcome = 'unreached'`,
	"a group's cancellation":      `@groups where cancelled_at is not null`,
	"a group that a job replaced": `@groups where replaced_at is not null`,
	"the time of a job's request": `@notifications where written_at is not null`,
	"an own webhook, waiting":     ownDeliveries + ` and published_at is null and parked_at is null and failure_count = 0`,
	"an own webhook, delivered":   ownDeliveries + ` and published_at is not null`,
	"an own webhook, retrying":    ownDeliveries + ` and published_at is null and parked_at is null and failure_count > 0`,
	"an own webhook, parked":      ownDeliveries + ` and parked_at is not null`,
}

// schema71Jobs are the jobs that a fixture of schema version 71 or later has besides schema66Jobs.
var schema71Jobs = map[string]jobStates{
	"json-sent/sue/EMAIL": {"SENT", "", ""},
	"json-replacement":    {"PENDING", "SENT", ""},
}

// mailsOfRequests has the mail that each waiting notice request must cause, by its key. The other requests of
// testdata/released/maker/requests.go must cause none.
var mailsOfRequests = map[string]struct{ user, subject string }{
	"json-waiting":   {"val", "Zoë hat Sie erwähnt"},
	"json-postponed": {"sue", "Welcome"},
}

// readSchema71 uses what schema versions 67 to 71 added, before any worker runs.
func (f *releasedFeatures) readSchema71() {
	f.t.Helper()
	f.repeatOwnWebhooks()

	health, err := f.client.Health(f.t.Context(), notifyq.HealthParams{Timeout: patience})
	require.NoError(f.t, err)

	var codes []notifyq.ProblemCode
	for _, problem := range health.Problems {
		codes = append(codes, problem.Code)
	}
	assert.Contains(f.t, codes, notifyqtype.ProblemNoticesWaiting)
	if f.age < day {
		assert.Contains(f.t, codes, notifyqtype.ProblemNoticesRefused)
	}

	// The worker must recognize this repeat, and neither refuse nor send it.
	require.Empty(f.t, one[string](f.bundle, `select coalesce(detail, '') from @notify_json($1)`, string(f.kept.AppliedRequest)))

	if f.age < day { // at the other age, a worker stores the user
		f.findWaitingUser()
	}
}

// findWaitingUser checks that a sign-up which the release has stored counts before any worker applies it, unless it is invalid.
func (f *releasedFeatures) findWaitingUser() {
	f.t.Helper()
	require.Zero(f.t, f.count(`@users where id = 'val'`))
	acme := f.people.ForTenant("acme")

	val, err := acme.Get(f.t.Context(), "val")
	require.NoError(f.t, err)
	assert.Equal(f.t, "Europe/Berlin", val.TimeZone)
	assert.Equal(f.t, map[notifyq.Channel]string{notifyq.ChannelEmail: "val@features.test"}, val.Addresses)

	_, err = acme.Get(f.t.Context(), "tom")
	assert.ErrorIs(f.t, err, notifyq.ErrNotFound)
}

// requireRequestsApplied checks the mails of the notice requests, and the requests that remain.
func (f *releasedFeatures) requireRequestsApplied(deliveries map[uuid.UUID]notifyq.Delivery, times map[uuid.UUID]int) {
	f.t.Helper()
	for key, want := range mailsOfRequests {
		id := f.noticeJob(key, want.user, "EMAIL")
		assert.Equal(f.t, 1, times[id], key)
		assert.Equal(f.t, want.user+"@features.test", deliveries[id].Recipient, key)
		assert.Contains(f.t, string(deliveries[id].Payload), want.subject, key)
		assert.Contains(f.t, string(deliveries[id].Payload), key)
	}

	ended := column[string](f.released, `select idempotency_key || ' ' || outcome || ' ' || last_error from @notice_requests order by 1`)
	want := []string{"json-expiring refused expiresAt: "}
	if f.age < day {
		want = append(want, "json-refused refused newUsers[0].timeZone: ", "json-unreached unreached to: ")
	} else { // retention may have deleted the release's rows by now
		ended = ended[:min(1, len(ended))]
	}

	require.Len(f.t, ended, len(want), "%q", ended)
	for i := range want {
		assert.True(f.t, strings.HasPrefix(ended[i], want[i]), ended[i])
	}
}
