package console_test

import (
	"net/url"
	"regexp"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
)

func TestWarningsNameTheConsolesOwnControls(t *testing.T) {
	t.Parallel()
	b, _, _ := openWithUsers(t)
	check := func(page, want string) {
		t.Helper()
		warning := regexp.MustCompile(`<strong>Warning:</strong> .*`).FindString(page)
		assert.Contains(t, warning, want)
		assert.NotRegexp(t, `\b(Go|HTTP|CLI|POST|notifyq|package|ScheduledUntil)\b`, warning)
	}

	job := b.schedule(notifyq.Notification{Tenant: "acme", IdempotencyKey: "k", Group: "sale", Category: "ads", SendAt: time.Now().Add(48 * time.Hour)})
	_, page := b.post("groups/pause?name=sale", nil)
	check(page, "on the Groups page")

	_, page = b.post("erase", url.Values{"Recipient": {"wlee@example.com"}})
	check(page, "“Erase user”")

	b.exec(`with moved as (update @notification_queue set id = $2 where id = $1) update @notifications set id = $2 where id = $1`,
		job.ID, store.FirstIDAt(time.Now().Add(-2*time.Hour))) // an ID holds the creation time
	until := time.Now().UTC().Add(-time.Hour).Format("2006-01-02T15:04")
	check(b.get("activity/cancel?status=PENDING&until="+until), "“Scheduled before”")

	quiet := notifyq.Policy{TimeZone: "UTC", QuietHours: []notifyq.QuietHours{{From: "21:00", Until: "08:00"}}}
	require.NoError(t, b.client.Policies().Set(t.Context(), "ads", quiet, notifyq.Operation{}))
	_, page = b.post("tenants/limits?name=acme", hiddenFields(b.get("tenants?name=acme"), "Backlog", "100"))
	check(page, "“Backlog reserve”")
	assert.Regexp(t, `(?s)Reminders.*“Backlog reserve”`, b.get(""))
}

func TestCancellationsNameTheRequestsThatWait(t *testing.T) {
	t.Parallel()
	b, _, _ := openWithUsers(t)
	b.exec(`select @notify_json('{"tenant": "acme", "idempotencyKey": "k", "category": "news", "to": ["u42"], "group": "sale"}')`)

	const action, want = "activity/cancel?status=PENDING&category=news", "1 request of notify_json still waits."
	preview := b.get(action)
	require.Contains(t, preview, want)
	_, page := b.post(action, hiddenFields(preview))
	require.Contains(t, page, "1 job cancelled")
	require.Contains(t, page, want)

	page = b.get("groups?name=sale&tenant=acme")
	require.Contains(t, page, "In progress")
	_, page = b.post(b.target(page, "groups/cancel"), nil)
	require.Contains(t, page, "Group cancelled: 1 waiting request.")
	require.NotContains(t, b.get(action), "notify_json")
}

func TestGroupCancellationDoesNotTakeAFailedCountForZero(t *testing.T) {
	t.Parallel()
	b, _, _ := openWithUsers(t)
	b.exec(`select @notify_json('{"tenant": "acme", "idempotencyKey": "k", "category": "news", "to": ["u42"], "group": "sale"}')`)
	target := b.target(b.get("groups?name=sale&tenant=acme"), "groups/cancel")

	// The count fails without this column.
	b.exec(`alter table @notice_requests rename inherits_priority to renamed`)
	_, page := b.post(target, nil)
	require.Contains(t, page, "Group cancelled: any waiting requests.")
}
