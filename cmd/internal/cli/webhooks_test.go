package cli

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	testlevel "github.com/notifyq/notifyq/internal/test/level"
)

func TestWebhooksManagesATenantsEndpoint(t *testing.T) {
	testlevel.Slow(t)
	t.Parallel()
	l := newLive(t)
	args := func(line string) []string { return strings.Fields("webhooks " + line + " -tenant acme -reason r") }
	for _, step := range [][2]string{
		{"create crm -to https://example.test/a", "whsec_"},
		{"update crm -events notification.sent,notification.failed", "updated"},
		{"show crm", "notification.sent, notification.failed"},
		{"rotate crm -overlap 0", "whsec_"},
		{"disable crm", "disabled"},
		{"", "(manual)"},
		{"enable crm", "crm is enabled"},
		{"test crm", "queued"},
		{"deliveries crm -state pending", "webhook.test"},
		{"replay crm -state pending", "1 event queued"},
		{"replay crm -state unpublished", "1 event queued"},
	} {
		require.Contains(t, l.ok(t, args(step[0])...), step[1])
	}
	require.Contains(t, l.ok(t, "webhooks", "-all"), "acme")
	for _, bad := range []string{"create crm", "update crm", "replay crm", "replay crm -events x -since 1h", "show", "bogus crm"} {
		require.Equal(t, exitUsage, l.run(t, args(bad)...).code, bad)
	}
	l.ok(t, args("delete crm -yes")...)
	require.Equal(t, exitNotFound, l.run(t, args("show crm")...).code)
}

func TestWebhooksListsAndResendsTheApplicationsEvents(t *testing.T) {
	testlevel.Slow(t)
	t.Parallel()
	l := newLive(t, "invoice.paid")
	args := func(line string) []string { return strings.Fields("webhooks " + line + " -tenant acme -reason r") }

	const create = "create crm -to https://example.test/a"
	for _, filter := range []string{"", " -events notification.sent"} {
		refused := l.run(t, args(create+filter)...)
		require.NotEqual(t, exitDone, refused.code)
		require.Contains(t, refused.err, "invoice.paid")
	}
	l.ok(t, args(create+" -events invoice.*")...)

	const id = "019b0000-0000-7000-8000-000000000017"
	l.exec(t, `select @send_webhook('acme', 'invoice.paid', '{}', '`+id+`')`)
	l.exec(t, `update @webhook_deliveries set parked_at = now(), parked_reason = 'exhausted'`)
	require.Regexp(t, id+` +invoice\.paid +parked`, l.ok(t, args("deliveries crm")...))

	require.Contains(t, l.ok(t, args("replay crm -event "+id)...), "1 event queued")
	require.Regexp(t, id+` +invoice\.paid +pending`, l.ok(t, args("deliveries crm")...))
}

func TestWebhooksWarnsThatAWildcardOmitsTheApplicationsEvents(t *testing.T) {
	testlevel.Slow(t)
	t.Parallel()
	l := newLive(t, "invoice.paid", "@notifyq")

	for _, line := range []string{"create crm -to https://example.test/a", "update crm -events *"} {
		output := l.ok(t, strings.Fields("webhooks "+line+" -tenant acme -reason r")...)
		require.Contains(t, output, "will not receive topics such as invoice.paid")
	}
}
