package cli

import (
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	testlevel "github.com/notifyq/notifyq/internal/test/level"
)

func TestLimitsSetChangesOnlyTheGivenLimits(t *testing.T) {
	testlevel.Slow(t)
	t.Parallel()
	l := newLive(t)
	for _, tenant := range []string{"acme", "a/b ü?"} {
		l.ok(t, "limits", "set", tenant, "-rate", "0.5", "-daily", "EMAIL=10", "-horizon", "730d", "-backlog", "5", "-reason", "r")
		l.ok(t, "limits", "pause", tenant, "-reason", "r")
		l.ok(t, "limits", "set", tenant, "-monthly", "EMAIL=90", "-backlog", "0", "-reason", "r")
		require.Regexp(t, `paused +0.5/s +unlimited +730d +1 +EMAIL 10/day, EMAIL 90/month`, l.ok(t, "limits"))
		l.ok(t, "limits", "resume", tenant, "-reason", "r")
		require.Contains(t, l.ok(t, "limits", "show", tenant), "active")
		l.ok(t, "limits", "delete", tenant, "-reason", "r")
	}
	for _, bad := range []string{"-reason=r", "-rate=NaN", "-horizon=1ms", "-horizon=730", "-horizon=-1d", "-daily=5", "-weight=101", "-backlog="} {
		require.Equal(t, exitUsage, l.run(t, "limits", "set", "acme", bad, "-reason", "r").code, bad)
	}
	require.Equal(t, exitUsage, l.run(t, "limits", "pause", "*", "-reason", "r").code)
	require.Contains(t, l.ok(t, "limits"), "No tenant has limits.")
}

func TestLimitsSetKeepsReserves(t *testing.T) {
	testlevel.Slow(t)
	t.Parallel()
	l := newLive(t)
	l.ok(t, "limits", "set", "acme", "-daily", "EMAIL=10", "-reserve", "EMAIL=2", "-backlog", "5", "-backlog-reserve", "1", "-reason", "r")
	l.ok(t, "limits", "set", "acme", "-daily", "EMAIL=20", "-backlog", "6", "-reason", "r")
	require.Regexp(t, `6 \(1 for HIGH\) .* EMAIL 20/day \(2 for HIGH\)`, l.ok(t, "limits"))
	refused := l.run(t, "limits", "set", "acme", "-backlog", "1", "-reason", "r")
	require.Equal(t, exitUsage, refused.code)
	require.Contains(t, refused.err, "must be less than the backlog limit")
}

func TestUsageCommandReadsEveryPageOfAMonth(t *testing.T) {
	t.Parallel()
	api := newFake(t, map[string]string{"GET /usage": `{"items":[{"day":"2028-02-01","tenant":"acme","channel":"SMS","sent":1250}],"nextCursor":"c"}`}).
		then("GET /usage", `{"items":[{"day":"2028-02-29","tenant":"bolt","channel":"SMS","sent":1}]}`)
	require.Regexp(t, `(?s)acme +SMS +1,250.*bolt`, api.run(t, "usage", "-month", "2028-02").out)
	require.Len(t, api.requests(), 2)
	require.Equal(t, "cursor=c&from=2028-02-01&to=2028-02-29", api.query)
	require.Contains(t, api.run(t, "usage", "-month", "May").err, "-month must be")
	require.Contains(t, api.run(t, "usage", "-month", "2028-02", "-to", "2028-02-03").err, "cannot be combined")
}

// copiesSQL gives acme one sent job with six copies.
const copiesSQL = `insert into @tenant_usage (tenant, channel, day, sent, copies) values ('acme', 'EMAIL', (now() at time zone 'UTC')::date, 1, 6)`

func TestLimitsSetsCapsDefaultsAndExemptions(t *testing.T) {
	testlevel.Slow(t)
	t.Parallel()
	l := newLive(t)
	l.ok(t, "limits", "set", "-defaults", "-backlog", "9", "-daily", "EMAIL=7", "-count-copies", "-content-bytes", "1", "-policies", "2",
		"-paused-groups", "3", "-redrives", "4", "-suppressions", "5", "-webhook-endpoints", "6", "-users", "7", "-inbox-items", "8", "-reason", "r")
	require.Contains(t, l.ok(t, "limits", "show", "-defaults"),
		"contentBytes 1, policies 2, pausedGroups 3, redrives 4, suppressions 5, webhookEndpoints 6, users 7, inboxItems 8")
	l.exec(t, copiesSQL)
	require.Regexp(t, `acme +active +0 of 9 +EMAIL 1 \(quota: 7 of 7\) +EMAIL 1\n`, l.ok(t, "tenants"))

	shown := l.ok(t, "limits", "set", "acme", "-policies", "8", "-exempt", "backlog, countCopies", "-reason", "r")
	require.Regexp(t, `(?s)contentBytes 1, policies 8.*Exempt from:? +backlog, countCopies`, shown)
	require.Regexp(t, `acme +active +0 +EMAIL 1 of 7 `, l.ok(t, "tenants"))
	require.NotContains(t, l.ok(t, "limits", "set", "acme", "-exempt", "", "-reason", "r"), "Exempt")
	require.NotContains(t, l.ok(t, "limits", "set", "-defaults", "-count-copies=false", "-reason", "r"), "counting copies")

	for _, bad := range []string{"acme -policies=-1", "acme -redrives=1.5", "acme -exempt=backlogs", "acme -count-copies=maybe", "-defaults -exempt=backlog", "acme -defaults -backlog=1"} {
		require.Equal(t, exitUsage, l.run(t, append([]string{"limits", "set", "-reason", "r"}, strings.Fields(bad)...)...).code, bad)
	}
	l.ok(t, "limits", "delete", "-defaults", "-reason", "r")
	require.Regexp(t, `Caps:? +policies 8\n`, l.ok(t, "limits", "show", "acme"))
}

func TestBudgetsKeepTheirReserve(t *testing.T) {
	testlevel.Slow(t)
	t.Parallel()
	l := newLive(t)
	l.ok(t, "budgets", "set", "SMS", "-daily", "10", "-reserve", "2", "-reason", "r")
	l.ok(t, "budgets", "set", "SMS", "-daily", "20", "-reason", "r")
	for _, bad := range []string{"set SMS", "set SMS -daily 0", "set SMS -daily 2", "set SMS -daily 1000000001", "delete SMS -daily 1", "-daily 5"} {
		require.Equal(t, exitUsage, l.run(t, strings.Fields("budgets "+bad+" -reason r")...).code, bad)
	}
	require.Equal(t, "SMS: 20 a day, 2 reserved for HIGH jobs, 0 used today\n", l.ok(t, "budgets"))
	l.ok(t, "budgets", "delete", "SMS", "-reason", "r")
	require.Equal(t, exitNotFound, l.run(t, "budgets", "delete", "SMS", "-reason", "r").code)
}

func TestDefaultLimitsWarnAboutJobsWithoutATenant(t *testing.T) {
	testlevel.Slow(t)
	t.Parallel()
	l := newLive(t)
	for _, tenant := range []string{"acme", ""} {
		_, err := l.client.ForTenant(tenant).Schedule(t.Context(), notifyq.Notification{
			IdempotencyKey: "k", Channel: notifyq.ChannelSMS, Recipient: "+14155550123", Payload: []byte(`{}`),
		})
		require.NoError(t, err)
		warning := l.run(t, "limits", "set", "-defaults", "-daily", "SMS=10", "-reason", "r").err
		require.Equal(t, tenant == "", strings.Contains(warning, "Recent SMS jobs have no tenant"), warning)
	}
	require.Empty(t, l.run(t, "limits", "delete", "-defaults", "-reason", "r").err)
}

func TestBudgetAdviceCancelsOnlyTheExcess(t *testing.T) {
	testlevel.Slow(t)
	t.Parallel()
	l := newLive(t)
	l.ok(t, "budgets", "set", "EMAIL", "-daily", "10", "-reason", "r")
	l.exec(t, `insert into @tenant_usage_log (tenant, channel, day, sent, copies)
		select chr(10), 'EMAIL', (now() at time zone 'UTC')::date + d, 0, 10 from generate_series(0, 1) d`)
	for _, flags := range []string{"", "", "-tenant acme", "-category login", "-priority HIGH", "-delay 1h"} {
		l.ok(t, strings.Fields("send ann@example.com -subject Hi -text Hi "+flags)...)
	}
	advice := func() []string {
		return strings.Fields(regexp.MustCompile(`cancel -channel.*`).FindString(l.run(t, "status").out))
	}
	require.Equal(t, "2 jobs cancelled.\n", l.ok(t, append(advice(), "-yes", "-reason", "r")...))
	require.Empty(t, advice(), "the remaining jobs are no excess")
	for _, bad := range []string{"-no-tenant -tenant acme", "-no-category -category login", "-priority urgent", "-priority="} {
		require.Equal(t, exitUsage, l.run(t, strings.Fields("cancel -channel EMAIL -yes -reason r "+bad)...).code, bad)
	}
	_, err := l.client.ForTenant("acme").List(t.Context(), notifyq.ListParams{NoTenant: true})
	require.ErrorIs(t, err, notifyq.ErrInvalid)
}

func TestSendersReportsAMissingList(t *testing.T) {
	testlevel.Slow(t)
	t.Parallel()
	l := newLive(t)
	for _, action := range []string{"show", "delete"} {
		got := l.run(t, "senders", action, "acme", "-reason", "r")
		require.Equal(t, exitNotFound, got.code, got.err)
		require.Contains(t, got.err, "no stored list")
	}
}
