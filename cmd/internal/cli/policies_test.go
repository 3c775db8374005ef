package cli

import (
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	testlevel "github.com/notifyq/notifyq/internal/test/level"
)

func TestPoliciesShowPrintsWhatSetReads(t *testing.T) {
	testlevel.Slow(t)
	t.Parallel()
	l := newLive(t)
	const policy = `{"unsubscribe":true,"limits":[{"max":2,"windowSeconds":60}],"quietHours":[{"from":"21:00","until":"08:00"}],"timeZone":"UTC",
		"fallbackOnUndeliveredSeconds":90,"expireAfterSeconds":600}`
	l.ok(t, "policies", "set", "news", "-policy", "\ufeff\r\n "+policy+"\r\n", "-reason", "r")
	l.ok(t, "policies", "set", "news", "-policy", "{ }", "-tenant", "acme", "-reason", "r")
	require.Contains(t, l.ok(t, "policies"), `override of "acme"`)
	l.ok(t, "policies", "delete", "news", "-tenant", "acme", "-reason", "r")
	for _, bad := range []string{"", "null", "[]", `{"limit":[]}`, `{"limits":[],"limits":[]}`} {
		require.NotEqual(t, exitDone, l.run(t, "policies", "set", "news", "-policy", bad, "-reason", "r").code, bad)
	}
	require.Equal(t, exitUsage, l.run(t, "policies", "delete", "news", "-tenant", "", "-reason", "r").code)
	require.JSONEq(t, policy, l.ok(t, "policies", "show", "news", "-tenant", "acme"))
	require.Equal(t, exitNotFound, l.run(t, "policies", "show", "other").code)
}

func TestStaleJobsAreCountedAndCancelled(t *testing.T) {
	testlevel.Slow(t)
	t.Parallel()
	l := newLive(t)
	for _, key := range []string{"stale", "fresh"} {
		l.ok(t, "send", "ann@example.com", "-payload", `{"subject":"Hi","text":"Hi"}`, "-category", "news", "-key", key)
	}
	l.exec(t, `update @notifications set created_at = now() - interval '2 h', scheduled_at = now() - interval '2 h' where idempotency_key = 'stale'`)
	require.JSONEq(t, `{"expired":1}`, l.ok(t, "policies", "set", "news", "-policy", `{"expireAfterSeconds":3600}`, "-dry-run", "-o", "json"))
	require.Contains(t, l.ok(t, "policies", "set", "News", "-policy", `{"expireAfterSeconds":3600}`, "-dry-run"), `Did you mean "news"?`)
	require.NotContains(t, l.ok(t, "policies", "set", "news", "-policy", `{"expireAfterSeconds":86400}`, "-dry-run"), "Did you mean")
	require.Equal(t, exitNotFound, l.run(t, "policies", "show", "news").code)
	require.Equal(t, exitUsage, l.run(t, "policies", "delete", "news", "-dry-run", "-reason", "r").code)
	require.Equal(t, exitUsage, l.run(t, "cancel", "-category", "news", "-scheduled-until", "", "-yes", "-reason", "r").code)
	hourAgo := time.Now().Add(-time.Hour).Format(time.RFC3339)
	require.NotContains(t, l.ok(t, "list", "-scheduled-until", hourAgo, "-o", "json"), "fresh")
	require.Contains(t, l.ok(t, "cancel", "-scheduled-until", hourAgo, "-yes", "-reason", "r"), "1 job")
}

func TestOverrideKeepsInheritingItsExpiry(t *testing.T) {
	testlevel.Slow(t)
	t.Parallel()
	l := newLive(t)
	require.Contains(t, l.ok(t, "policies", "set", "news", "-policy", `{"expireAfterSeconds":600}`, "-reason", "r"), "expire after 10m0s")
	l.ok(t, "policies", "set", "news", "-policy", "{}", "-tenant", "acme", "-reason", "r")
	for _, format := range []string{"table", "json"} {
		shown := l.run(t, "policies", "show", "news", "-tenant", "acme", "-o", format).out
		l.ok(t, "policies", "set", "news", "-policy", shown, "-tenant", "acme", "-reason", "r")
	}
	l.ok(t, "policies", "set", "news", "-policy", `{"expireAfterSeconds":900}`, "-reason", "r")
	require.Contains(t, l.ok(t, "policies", "show", "news", "-tenant", "acme"), "900 seconds")
}

func TestMistakesWithStoredSafeguardsNameTheRemedy(t *testing.T) {
	testlevel.Slow(t)
	t.Parallel()
	l := newLive(t)
	for line, remedy := range map[string]string{
		"budgets set SMS -daily 1k":                        "must be a whole number, such as 1000",
		"budgets set SMS 1000":                             "expected set CHANNEL -daily NUMBER",
		"limits set acme -daily 1000":                      "must be CHANNEL=N, such as SMS=1000",
		"limits set acme -daily EMAIL=5,SMS=5":             "repeat the flag for each channel",
		"limits set acme -rate 100/m":                      "must be a number per second",
		"limits set acme -horizon 30":                      "must be a duration such as 12h or 730d",
		"limits set * -rate 1":                             "use -defaults",
		`policies set login -policy {"expireAfter":"10m"}`: `as in {"expireAfterSeconds": 600}`,
		`policies set login -policy {"ttl":600}`:           `as in {"expireAfterSeconds": 600}`,
	} {
		got := l.run(t, append(strings.Fields(line), "-reason", "r")...)
		require.Equal(t, exitUsage, got.code, line)
		require.Contains(t, got.err, remedy, line)
	}
	entry := &apiError{status: http.StatusUnauthorized, client: &client{key: "0123456789abcdef:*:read", keyFrom: envKey}}
	require.ErrorContains(t, entry, "use only the part before the first colon")
}

const nightsAndLimit = `"limits":[{"max":2,"windowSeconds":60}],"quietHours":[{"from":"21:00","until":"08:00"}],"timeZone":"UTC"`

func TestPoliciesUpdateChangesOnlyTheGivenMembers(t *testing.T) {
	testlevel.Slow(t)
	t.Parallel()
	l := newLive(t)
	update := func(policy string, flags ...string) string {
		t.Helper()
		return l.ok(t, append([]string{"policies", "update", "news", "-policy", policy, "-reason", "r"}, flags...)...)
	}
	update(`{` + nightsAndLimit + `}`)
	require.NotContains(t, update(`{"unsubscribe":true,"expireAfterSeconds":600}`), "Warning")
	const whole = `{"unsubscribe":true,"expireAfterSeconds":600,` + nightsAndLimit + `}`
	require.JSONEq(t, whole, l.ok(t, "policies", "show", "news"))

	require.Contains(t, update(`{"limits":[]}`, "-tenant", "acme"), "expire after 10m0s")
	require.JSONEq(t, `{"unsubscribe":true,"quietHours":[{"from":"21:00","until":"08:00"}],"timeZone":"UTC"}`,
		l.run(t, "policies", "show", "news", "-tenant", "acme").out)
	require.Contains(t, update(`{"unsubscribe":false}`, "-tenant", "acme"), "The unsubscribe links stay")

	require.Contains(t, update(`{"limits":null,"essential":null}`), "null does not change limits.")
	require.Contains(t, update(`{"quietHours":[{"from":"22:00","until":"07:00"}]}`, "-dry-run"), "was not stored", "it has the stored time zone")
	for bad, field := range map[string]string{`{"timeZone":""}`: "timeZone", `{"essential":true}`: "unsubscribe", `{"limit":[]}`: "limit"} {
		got := l.run(t, "policies", "update", "news", "-policy", bad, "-reason", "r")
		require.NotEqual(t, exitDone, got.code, bad)
		require.Contains(t, got.err, field)
	}
	require.JSONEq(t, whole, l.ok(t, "policies", "show", "news"))
	update(`{"unsubscribe":false,"expireAfterSeconds":0,"limits":[],"quietHours":[],"timeZone":""}`)
	require.JSONEq(t, `{}`, l.ok(t, "policies", "show", "news"))
}

func TestPoliciesSetNamesWhatItRemoved(t *testing.T) {
	testlevel.Slow(t)
	t.Parallel()
	l := newLive(t)
	l.ok(t, "policies", "set", "news", "-policy", `{`+nightsAndLimit+`}`, "-reason", "r")
	require.Contains(t, l.run(t, "policies", "set", "news", "-policy", `{"unsubscribe":true}`, "-reason", "r").err,
		"removed limits: {max: 2, window: 1m0s}; quietHours: 21:00 to 08:00; timeZone: UTC.")
}
