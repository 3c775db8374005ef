package cli

import (
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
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
		{"replay crm -state pending", "0 events queued"}, // only its ID resends a test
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
	require.Regexp(t, `State +parked \(failed\)\s+Reason +exhausted`, l.ok(t, args("delivery crm -event "+id)...))

	require.Contains(t, l.ok(t, args("replay crm -event "+id)...), "1 event queued")
	require.Regexp(t, id+` +invoice\.paid +pending`, l.ok(t, args("deliveries crm")...))
	require.Contains(t, l.ok(t, args("reveal crm -event "+id)...), `"data":{}`)
	require.Contains(t, l.ok(t, args("delivery crm -event "+id)...), "are hidden")

	for _, state := range []string{"pending", "unpublished"} {
		require.Contains(t, l.ok(t, args("replay crm -state "+state)...), "1 event queued")
	}
}

func TestWebhooksWildcardSelectsEveryOfferedTopic(t *testing.T) {
	testlevel.Slow(t)
	t.Parallel()
	l := newLive(t, "request.approved", "@notifyq")
	run := func(line string) string { return l.ok(t, strings.Fields("webhooks "+line+" -tenant acme")...) }

	require.NotContains(t, run("create crm -to https://example.test/a -reason r"), "will not receive")
	require.Contains(t, run("show crm"), "@notifyq, @application")

	require.Contains(t, run("update crm -events request.* -reason r"), "will not receive topics such as request.approved")

	run("update crm -events * -reason r")
	require.Contains(t, run("show crm"), "@notifyq, @application")
}

func TestWebhooksImportsAnEndpointWithoutShowingItsSecrets(t *testing.T) {
	testlevel.Slow(t)
	t.Parallel()
	l := newLive(t, "invoice.paid")
	headers := filepath.Join(t.TempDir(), "headers")
	require.NoError(t, os.WriteFile(headers, []byte("Authorization: Bearer private\r\n\r\nX-Shop:7\r\n"), 0o600))

	const name = "My CRM? 100%"
	create := "create -to https://example.test/a -events @application -body data -headers-file " + headers + " -secret-file "
	for _, step := range []struct {
		line, stdin string
		code        int
		want        string
	}{
		{create + "-", "\n", exitUsage, "is empty"},
		{create + "private", "", exitUsage, "cannot be read"},
		{create + "- -headers-file -", "private", exitUsage, "only one"},
		{create + "-", "private\r\n", exitDone, "created with the given secret"},
		{create + "-", "private", exitDone, "Nothing was changed"},
		{create + "-", "private\r\n\r\n", exitDone, "Nothing was changed"},
		{create + "-", "private2", exitForbidden, "already has"},
		{"show", "", exitDone, "Authorization, X-Shop"},
		{"update -to https://example.test/b", "", exitUsage, "headers"},
		{"update -headers-file -", "", exitUsage, "-no-headers"},
		{"update -headers-file -", "Bearer private", exitUsage, "line 1"},
		{"update -headers-file -", "A: private\na: private", exitUsage, "line 2"},
		{"update -secret-file -", "private", exitUsage, "only to create"},
		{"update -to https://example.test/b -headers-file -", "X-Key: private", exitDone, "updated"},
		{"show -o json", "", exitDone, `"headerNames":["X-Key"],"bodyFormat":"data"`},
		{"update -no-headers", "", exitDone, "updated"},
		{"show -o json", "", exitDone, `"headerNames":[]`},
		{"delivery", "", exitUsage, "needs -event"},
		{"delivery -event 019b0000-0000-7000-8000-000000000017", "", exitNotFound, "unknown"},
		{"reveal", "", exitUsage, "needs -event"},
		{"reveal -event 019b0000-0000-7000-8000-000000000017", "", exitNotFound, "unknown"},
	} {
		args := append(strings.Fields("webhooks "+step.line+" -tenant acme -reason r"), name)
		got := l.call(t, Program{Args: args, Stdin: strings.NewReader(step.stdin)})
		require.Equal(t, step.code, got.code, "%s: %+v", step.line, got)
		require.Contains(t, got.out+got.err, step.want)
		require.NotContains(t, got.out+got.err, "private")
	}
}

func TestWebhooksShowsADeliveryWithItsAttempts(t *testing.T) {
	t.Parallel()
	f := &fake{Server: httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = w.Write([]byte(`{"eventId":"e","requestBody":"{\"total\":1}","attempts":[
			{"at":"2026-01-01T00:00:00Z","status":null,"durationSeconds":10,"error":"timeout"},
			{"at":"2026-01-01T00:01:00Z","status":422,"durationSeconds":0.25,"response":"no title\r\n\u001b[2JAttempt"}]}`))
	}))}
	t.Cleanup(f.Close)

	out := f.run(t, "webhooks", "delivery", "crm", "-event", "e").out
	require.Contains(t, out, "Request body:\n  {\"total\":1}\n")
	require.Contains(t, out, "no response after 10.000 s\n  timeout\n")
	require.Contains(t, out, "422 after 0.250 s\n  no title\n  ")
	require.NotContains(t, out, "\x1b")
}

func FuzzParseHeaders(f *testing.F) {
	f.Add("Authorization: Basic a:b\r\n\nX-Shop:7")
	f.Add("a: 1\nA: 2")
	f.Fuzz(func(t *testing.T, text string) {
		headers, _ := parseHeaders(text)
		for name, value := range headers {
			again, err := parseHeaders(name + ": " + value)
			require.NoError(t, err)
			require.Equal(t, map[string]string{name: value}, again)
		}
	})
}
