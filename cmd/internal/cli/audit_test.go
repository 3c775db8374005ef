package cli

import (
	"testing"

	"github.com/stretchr/testify/require"

	testlevel "github.com/notifyq/notifyq/internal/test/level"
)

func TestAuditAndTenantsCommands(t *testing.T) {
	testlevel.Slow(t)
	t.Parallel()
	l := newLive(t)
	require.Contains(t, l.ok(t, "tenants"), "No active tenants found.")
	l.ok(t, "limits", "set", "acme", "-daily", "EMAIL=10", "-backlog", "5", "-reason", "upgrade")
	l.ok(t, "limits", "pause", "acme", "-reason", "unpaid")
	l.ok(t, "pause", "EMAIL", "-reason", "outage")
	require.Regexp(t, `acme +paused +0 of 5 +EMAIL 0 of 10 +0`, l.ok(t, "tenants"))
	require.Regexp(t, `(?s)pause +\(all\) +EMAIL .*outage.*pause_tenant +acme .*unpaid.*set_limits`, l.ok(t, "audit"))
	require.Regexp(t, `(?s)unpaid.*More entries match`, l.ok(t, "audit", "-tenant", "acme", "-limit", "1"))
	require.NotContains(t, l.ok(t, "audit", "-action", "set_limits"), "unpaid")
	require.Contains(t, l.ok(t, "audit", "-actor", "nobody"), "No entries found.")
	require.Equal(t, exitUsage, l.run(t, "audit", "-action", "Set Limits").code)
}

func TestAuditCommandContinuesAfterAnEmptyPage(t *testing.T) {
	t.Parallel()
	api := newFake(t, map[string]string{"GET /audit-log": `{"items":[],"nextCursor":"c"}`}).
		then("GET /audit-log", `{"items":[{"at":"2028-02-01T00:00:00Z","action":"future_action","affected":1200}]}`)
	require.Regexp(t, `future_action +1,200 affected`, api.run(t, "audit", "-actor", "ann").out)
}
