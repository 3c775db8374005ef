package console_test

import (
	"errors"
	"fmt"
	"html"
	"net/http"
	"net/url"
	"regexp"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/console"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/notifyqtest"
)

// target returns the first link or form action that starts with prefix, relative to the console's root.
func (b *browser) target(page, prefix string) string {
	b.t.Helper()
	found := regexp.MustCompile(`(?:href|action)="[./]*(` + regexp.QuoteMeta(prefix) + `[^"]*)"`).FindStringSubmatch(page)
	require.NotNil(b.t, found, "no %s in %s", prefix, page)
	return html.UnescapeString(found[1])
}

func acmeViewer(mayOperate bool) console.Options {
	return console.Options{Viewer: func(*http.Request) (console.Viewer, error) {
		return console.Viewer{Actor: "sue", MayOperate: mayOperate, Tenant: new("acme")}, nil
	}}
}

func TestChangesOfAMovedTenantAreRefused(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	require.NoError(t, b.db.Divide(t.Context(), "..", "tenant = 'bolt'"))

	for _, action := range []string{"pause", "resume", "cancel"} {
		status, page := b.post("groups/"+action+"?name=news&tenant=bolt", nil)
		require.Equal(t, http.StatusConflict, status, action)
		require.Contains(t, page, "The tenant has moved", action)
	}
}

func TestLeftoversOfAMovedTenantCanBeErased(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	require.NoError(t, b.db.Divide(t.Context(), "..", "tenant = 'bolt'"))

	late := notifyq.Report{Provider: "ses", Kind: notifyq.ReportComplained, Channel: "EMAIL", Address: "ann@example.com"}
	_, err := b.client.ForTenant("bolt").RecordReports(t.Context(), []notifyq.Report{late})
	require.NoError(t, err)

	status, page := b.post("erase", url.Values{"Recipient": {late.Address}, "Tenant": {"bolt"}})
	require.Equal(t, http.StatusOK, status)
	require.Contains(t, page, "The tenant has moved")

	status, page = b.post("erase", hiddenFields(page, "confirmed", "yes"))
	require.Equal(t, http.StatusOK, status)
	require.Contains(t, page, "The erasure is incomplete")

	tables, err := b.db.TablesWith(t.Context(), late.Address)
	require.NoError(t, err)
	require.Empty(t, tables)
}

func TestGroupPagePausesResumesAndCancels(t *testing.T) {
	t.Parallel()
	b := open(t, console.Options{})
	for name, tenant := range map[string]string{"..": "", "a/b &tenant=é+%41#" + hostile: "a&b"} {
		job := "jobs/" + b.schedule(notifyq.Notification{IdempotencyKey: name, Tenant: tenant, Group: name}).ID.String()
		page := b.get(b.target(b.get(job), "groups?"))
		require.Contains(t, page, "0 of 1 job finished")
		require.NotContains(t, page, hostile)
		require.Contains(t, b.get(b.target(page, "groups/cancel")), "In progress", "GET changes nothing")

		_, page = b.post(b.target(page, "groups/pause"), nil)
		require.Contains(t, page, ">Paused</span>")
		b.deliver(nil)
		require.Contains(t, b.get(job), "When the group is resumed")
		require.NotContains(t, b.get(job), "Send now")
		require.Contains(t, b.get("activity"), "Group paused")

		_, page = b.post(b.target(page, "groups/resume"), nil)
		require.Contains(t, page, "In progress")
		_, page = b.post(b.target(page, "groups/cancel"), nil)
		require.Contains(t, page, "1 of 1 job finished")
		require.NotContains(t, page, "Cancel group")
	}
	require.NotContains(t, b.get("groups"), "has no jobs")
	for _, query := range []string{"name=unknown", "name=%00", "name=..&tenant=%ff"} {
		require.Contains(t, b.get("groups?"+query), "has no jobs")
	}
}

func TestGroupPageRespectsTheViewer(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	for mayOperate, want := range map[bool]int{true: http.StatusOK, false: http.StatusForbidden} {
		b := open(t, acmeViewer(mayOperate))
		other := b.schedule(notifyq.Notification{IdempotencyKey: "k", Group: "news"})
		require.Contains(t, b.get("groups?name=news"), "has no jobs")
		status, _ := b.send(http.MethodGet, "groups?name=news&tenant=other", nil)
		require.Equal(t, http.StatusForbidden, status)
		for _, action := range []string{"pause", "resume", "cancel"} {
			status, _ = b.post("groups/"+action+"?name=news&tenant=other", nil)
			require.Equal(t, http.StatusForbidden, status)
			status, _ = b.post("groups/"+action+"?name=news", nil)
			require.Equal(t, want, status)
		}
		other, err := b.client.Get(t.Context(), other.ID)
		require.NoError(t, err)
		require.Equal(t, notifyq.StatusPending, other.Status)
	}
}

func TestGroupPageReachesAllTenants(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	for _, tenant := range []string{"acme", "bolt"} {
		b.schedule(notifyq.Notification{IdempotencyKey: "k", Tenant: tenant, Group: "a&b"})
	}
	page := b.get("groups?name=a%26b")
	require.Contains(t, page, "Other tenants have this group")
	require.NotContains(t, page, "InAllTenants", "the page has links instead")
	page = b.follow(page, "Open this group in all tenants")
	require.Contains(t, page, `<button class="danger">Cancel group`)
	require.Contains(t, page, `<button>Pause group`)
	require.Contains(t, page, "0 of 2 jobs finished")
	_, page = b.post(b.target(page, "groups/pause"), nil)
	require.Contains(t, b.follow(page, "2 tenants with jobs"), ">Paused</span>")
	require.NotContains(t, b.get("groups?name=a%26b&tenant=acme"), "Resume group")
	_, own := b.post("groups/resume?name=a%26b&tenant=acme", nil)
	require.Contains(t, own, "Nothing was changed")
	require.Contains(t, own, "An operator paused this group in all tenants")
	_, page = b.post(b.target(page, "groups/cancel"), nil)
	require.Contains(t, page, "2 of 2 jobs finished")
}

func TestTenantsGroupsPageHasOnlyItsGroups(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, acmeViewer(true))
	jobs := []notifyq.Notification{{Tenant: "bolt", Group: "theirs"}}
	for i := range 51 {
		jobs = append(jobs, notifyq.Notification{Tenant: "acme", Group: fmt.Sprintf("own-%02d", i)})
	}
	for i := range jobs {
		n := &jobs[i]
		n.IdempotencyKey = n.Group
		n.Channel = notifyq.ChannelEmail
		n.Recipient = "a@example.com"
		n.Payload = []byte(`{}`)
	}
	_, err := b.client.ScheduleMany(t.Context(), jobs)
	require.NoError(t, err)
	last := b.follow(b.get("groups"), "Next page")
	require.Contains(t, last, "own-50")
	require.NotRegexp(t, "own-49|theirs|all tenants", last)
	require.NotContains(t, b.get("groups?name=theirs"), "bolt")
	status, _ := b.post("groups/cancel?name=theirs&all=true", nil)
	require.Equal(t, http.StatusForbidden, status)
}

func TestGroupCanBePausedWithoutCounts(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	_, err := b.db.Pool.Exec(t.Context(), "alter table "+b.db.Schema+".notification_outcomes rename to unavailable")
	require.NoError(t, err)
	page := b.get("groups?name=news")
	for _, want := range []string{"could not be loaded", "Pause group", "Resume group", "Cancel group"} {
		require.Contains(t, page, want)
	}
	_, err = b.db.Pool.Exec(t.Context(), "alter table "+b.db.Schema+".unavailable rename to notification_outcomes")
	require.NoError(t, err)
}

func TestGroupsAreListedAndTheirCountsLinkToTheirJobs(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	for key, n := range map[string]notifyq.Notification{
		"a": {Tenant: "acme", Group: "spring & sale"}, "b": {Tenant: "acme", Group: "spring & sale"},
		"other group": {Tenant: "acme", Group: "news"}, "other tenant": {Group: "news"}, "no group": {Tenant: "acme"},
	} {
		n.IdempotencyKey = key
		b.schedule(n)
	}
	list := b.follow(b.follow(b.get("groups"), "spring &amp; sale"), `<div class="dot open">Pending`)
	require.Equal(t, 2, listed(list))
	require.Contains(t, b.follow(list, "Cancel all"), "Cancel 2 jobs?")
	require.Equal(t, 1, listed(b.get("activity?group=news")), "only the default tenant's group")

	b.deliver(notifyq.Permanent(errors.New("refused")))
	failed := b.get("activity?status=FAILED&tenant=acme&group=news")
	require.Equal(t, 1, listed(failed))
	require.NotContains(t, failed, "Redrive all", "it would ignore the group")
}

func TestGroupPageCountsDigestedJobs(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	for _, key := range []string{"1", "2"} {
		b.schedule(notifyq.Notification{IdempotencyKey: key, Group: "news", Digest: &notifyq.Digest{Window: time.Minute}})
	}
	require.NoError(t, notifyqtest.Advance(t.Context(), b.db.Pool, b.db.Schema, time.Hour))
	b.deliver(nil)
	for _, query := range []string{"name=news", "name=news&all=true"} {
		require.Equal(t, "Dead-lettered 0, Cancelled 0, In digests 2", figures(b.get("groups?"+query)))
	}
}
