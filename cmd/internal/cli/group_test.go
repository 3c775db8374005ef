package cli

import (
	"regexp"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	testlevel "github.com/notifyq/notifyq/internal/test/level"
)

func TestGroupIsPausedResumedAndCancelled(t *testing.T) {
	testlevel.Slow(t)
	t.Parallel()
	l := newLive(t)
	for _, name := range []string{"news", "a/b c?%", "gid://shop/1", "-x"} {
		group := func(action string) string {
			return l.ok(t, "group", action, "-tenant", "shop", "-reason", "typo", "-yes", "--", name)
		}
		require.Contains(t, group("pause"), "has no jobs")
		n := notifyq.Notification{Tenant: "shop", Group: name, IdempotencyKey: name, Recipient: "a@example.com", Channel: "EMAIL", Payload: []byte(`{}`)}
		second := n
		second.IdempotencyKey += "2"
		jobs, err := l.client.ScheduleMany(t.Context(), []notifyq.Notification{n, second})
		require.NoError(t, err)
		require.Contains(t, group("show"), "0 of 2 jobs finished. Paused")
		require.Equal(t, exitNotFound, l.run(t, "group", "show", "--", name).code)

		why, err := l.client.Explain(t.Context(), jobs[0].ID)
		require.NoError(t, err)
		l.paste(t, why.Causes[0].Command)
		require.NotContains(t, group("show"), "Paused")

		require.Contains(t, l.ok(t, "cancel", "-key", name, "-tenant", "shop", "-reason", "paid"), "is CANCELLED")
		require.Contains(t, group("cancel"), "1 job cancelled")
	}
}

func TestGroupCommandsReachAllTenants(t *testing.T) {
	testlevel.Slow(t)
	t.Parallel()
	l := newLive(t)
	var job notifyq.Scheduled
	for _, tenant := range []string{"acme", "bolt"} {
		var err error
		job, err = l.client.Schedule(t.Context(), notifyq.Notification{
			Tenant: tenant, Group: "news", IdempotencyKey: "k", Recipient: "a@example.com", Channel: "EMAIL", Payload: []byte(`{}`),
		})
		require.NoError(t, err)
	}
	for action, code := range map[string]int{"show": exitNotFound, "resume": exitDone, "cancel": exitDone} {
		missed := l.run(t, "group", action, "news", "-no-tenant", "-yes", "-reason", "r")
		require.Equal(t, code, missed.code)
		require.Regexp(t, `Nothing matched.*"acme", "bolt".*-all-tenants`, missed.err)
	}
	require.Equal(t, exitUsage, l.run(t, "group", "show", "news", "-all-tenants", "-tenant", "acme").code)

	require.Contains(t, l.ok(t, "group", "pause", "news", "-all-tenants", "-reason", "r"), "paused in all tenants.\nIt has jobs in 2 tenants.")
	require.Contains(t, l.ok(t, "group", "resume", "news", "-tenant", "acme", "-reason", "r"), "still paused")
	require.Contains(t, l.ok(t, "group", "show", "news", "-all-tenants"), "0 of 2 jobs finished in 2 tenants. Paused in all tenants")
	first := l.run(t, "group", "list", "-limit", "1")
	require.Regexp(t, `PAUSED SINCE\n.*news +acme`, first.out)
	require.Regexp(t, `news +bolt`, l.ok(t, "group", "list", "ne", regexp.MustCompile(`-cursor=\S+`).FindString(first.err)))

	why, err := l.client.Explain(t.Context(), job.ID)
	require.NoError(t, err)
	l.paste(t, why.Causes[0].Command)
	require.NotContains(t, l.ok(t, "group", "list"), "PAUSED")
	require.Contains(t, l.ok(t, "group", "cancel", "news", "-all-tenants", "-yes", "-reason", "r"), "2 jobs cancelled")
}

func TestGroupShowsDigestedJobs(t *testing.T) {
	t.Parallel()
	api := newFake(t, map[string]string{"GET /groups/news": `{"total":6,"sent":1,"cancelled":5,"digested":4}`})
	require.Regexp(t, `In digests +4\n +Cancelled +1\n`, api.run(t, "group", "show", "news").out)
}
