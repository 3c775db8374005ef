package cli

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// newLiveRequests has a request of the category news in the tenant acme, and one in the default tenant.
func newLiveRequests(t *testing.T) *live {
	l := newLive(t)
	l.exec(t, `
		insert into @user_categories (name, definition) values ('news', '{"Via": [{"Channel": "EMAIL"}]}');
		select @notify_json('{"idempotencyKey": "k", "category": "news", "to": ["ann"], "tenant": "acme", "group": "sale"}');
		select @notify_json('{"idempotencyKey": "k", "category": "news", "to": ["bob"], "newUsers": [{"id": "bob"}]}')`)
	return l
}

func TestRefusedRequestsAreListedRetriedAndDiscarded(t *testing.T) {
	t.Parallel()
	l := newLiveRequests(t)
	l.exec(t, `update @notice_requests set outcome = 'refused', ended_at = now(), last_error = 'data: is wrong'`)

	require.Regexp(t, `acme +news +sale +ann +data: is wrong`, l.ok(t, "requests", "-group", "sale", "-tenant", "acme"))
	require.NotContains(t, l.ok(t, "requests", "-no-tenant"), "acme")

	const retry = "notifyq requests retry -category news -tenant acme"
	require.Contains(t, l.run(t, "status").out, retry)
	l.paste(t, retry)
	require.Equal(t, exitNotFound, l.run(t, strings.Fields(retry)[1:]...).code)

	require.Equal(t, "1 refused request would be discarded. 1 new user would be lost.\n", l.ok(t, "requests", "discard", "-dry-run"))
	require.Contains(t, l.run(t, "requests", "discard", "-reason", "r").err, "Discard 1 refused request? 1 new user will be lost.")
	require.Equal(t, "1 refused request discarded. 1 new user lost.\n", l.ok(t, "requests", "discard", "-yes", "-reason", "r"))
	require.Contains(t, l.ok(t, "requests"), "No refused request matches.")
	require.Regexp(t, `discard_requests .*1 request`, l.ok(t, "audit"))
}

func TestWarningOfACancellationHasTheCommandThatStopsItsRequests(t *testing.T) {
	t.Parallel()
	l := newLiveRequests(t)

	warning := l.ok(t, "cancel", "-category", "news", "-tenant", "acme", "-dry-run")
	l.paste(t, regexp.MustCompile(`notifyq requests stop .*`).FindString(warning))

	got := l.ok(t, "requests", "stop", "-category", "news", "-dry-run")
	require.Equal(t, "1 waiting request would be stopped. 0 pending jobs would be cancelled.\n", got)
}

func TestGuidesCommandsForRequestsWork(t *testing.T) {
	t.Parallel()
	guide, err := os.ReadFile("../../../docs/guides/run-service.md")
	require.NoError(t, err)
	lines := regexp.MustCompile(`(?m)^notifyq requests.*`).FindAllString(string(guide), -1)
	require.NotEmpty(t, lines)

	l := newLiveRequests(t)
	for _, line := range lines {
		l.exec(t, `update @notice_requests set category = 'welcome', outcome = 'refused', ended_at = now() where tenant = ''`)
		l.ok(t, append(strings.Fields(line)[1:], "-yes")...)
	}
}

func TestRequestsRefusesAmbiguousArguments(t *testing.T) {
	t.Parallel()
	l := newLiveRequests(t)
	l.ok(t, "limits", "set", "acme", "-rate", "5", "-reason", "r") // tenants now exist

	for line, want := range map[string]string{
		"stop -tenant acme":  "category",
		"stop -group sale":   "tenant",
		"discard -category=": "-category must not be empty",
		"discard 17":         "unexpected argument",
		"delete":             "unknown action",
		"-dry-run":           "-dry-run applies only",
	} {
		got := l.run(t, strings.Fields("requests -yes -reason r "+line)...)
		require.Equal(t, exitUsage, got.code, "%s: %+v", line, got)
		require.Contains(t, got.err, want, line)
	}
}
