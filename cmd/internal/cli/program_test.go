package cli

import (
	"flag"
	"os"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestErrorsSayWhatToDo(t *testing.T) {
	t.Parallel()
	responses := func(response string) *fake {
		return newFake(t, map[string]string{"GET /status": response, "GET /workers": response, "POST /channels/SMS/pause": response, "POST /notifications/" + jobID + "/retry": response})
	}
	for _, c := range []struct {
		response, args, want string
		code                 int
	}{
		{`{"status":403,"code":"missing_scope","detail":"The API key lacks the scope operate."}`, "pause SMS -reason x", "The API key lacks the scope operate: use a key with that scope (the current key is in NOTIFYQ_API_KEY)", 1},
		{`{"status":403,"code":"tenant_key","detail":"…"}`, "workers", "the key in NOTIFYQ_API_KEY is limited to one tenant: this command needs a key for all tenants (*)", 1},
		{`{"status":404,"code":"not_found"}`, "pause SMS -reason x", "unknown channel SMS", 3},
		{`{"status":409,"code":"not_redrivable","detail":"Only a failed one.","currentStatus":"SENT"}`, "redrive -reason x " + jobID, "the job is SENT. Only a failed one.", 4},
		{`{"status":400,"code":"invalid_request","errors":[{"field":"reason","rule":"must be at most 255 bytes"}]}`, "pause SMS -reason x", "reason must be at most 255 bytes", 2},
		{`{"status":503,"code":"database_unavailable","detail":"The database is unavailable."}`, "status", "The database is unavailable.", 1},
		{`<html>`, "status", "check that the URL points to notifyq-api", 1},
	} {
		got := responses(c.response).run(t, splitArgs(c.args)...)
		require.Equal(t, c.code, got.code, got.err)
		require.Contains(t, got.err, c.want)
	}
}

func TestRejectedKeyErrorNamesItsSource(t *testing.T) {
	t.Parallel()
	file := filepath.Join(t.TempDir(), "key")
	require.NoError(t, os.WriteFile(file, []byte("wrong-0123456789abcdef\n"), 0o600))
	api := newFake(t, map[string]string{"GET /status": healthy})
	got := api.run(t, "status", "-key-file", file)
	require.Equal(t, exitFailed, got.code)
	require.Contains(t, got.err, "the API rejected the key in the file "+file)
	require.NotContains(t, got.err, "wrong-")
	got = api.call(t, Program{Args: []string{"status"}, Environ: []string{"NOTIFYQ_API_KEY="}})
	require.Contains(t, got.err, "an API key is required: set NOTIFYQ_API_KEY")
	require.NoError(t, os.WriteFile(file, []byte(testKey+"\n"), 0o600))
	require.Equal(t, exitDone, api.run(t, "check", "-key-file", file).code)
	require.Equal(t, exitDone, api.call(t, Program{Args: []string{"check"}, Environ: []string{"NOTIFYQ_API_KEY=", "NOTIFYQ_KEY_FILE=" + file}}).code)
	require.NoError(t, os.WriteFile(file, []byte("wrong key\n"), 0o600))
	got = api.run(t, "status", "-key-file", file)
	require.Equal(t, exitUsage, got.code)
	require.NotContains(t, got.err, "wrong key")
}

// A redirect could leak the key.
func TestRedirectsAreNotFollowed(t *testing.T) {
	t.Parallel()
	c, err := newClient("http://127.0.0.1:1", "", func(string) string { return "" })
	require.NoError(t, err)
	require.Error(t, c.http.CheckRedirect(nil, nil))
}

func TestInvalidURLsAreRejected(t *testing.T) {
	t.Parallel()
	for _, address := range []string{"example.com", "ftp://example.com", "http://", "http://ann:secret@example.com", "http://example.com?x=1"} {
		_, err := newClient(address, "", func(string) string { return "" })
		require.ErrorContains(t, err, "-url must be a URL such as http://")
		require.NotContains(t, err.Error(), "secret")
	}
	c, err := newClient("", "", func(string) string { return "" })
	require.NoError(t, err)
	require.Equal(t, defaultURL, c.base.String())
}

func TestFlagsMayFollowArguments(t *testing.T) {
	t.Parallel()
	for _, args := range []string{"-o json pause SMS -reason x", "pause -reason x SMS -o json", "pause SMS -reason x -o=json"} {
		api := newFake(t, map[string]string{"POST /channels/SMS/pause": `{"channel":"SMS","paused":true}`})
		require.Equal(t, output{"{\"channel\":\"SMS\",\"paused\":true}\n", "", 0}, api.run(t, strings.Fields(args)...))
	}
	api := newFake(t, map[string]string{"POST /notifications/search": page()})
	api.run(t, "explain", "--", "-17")
	require.Contains(t, api.requests()[0], `"query":"-17"`)
}

func TestEveryCommandHasHelpWithAnExampleThatWorks(t *testing.T) {
	t.Parallel()
	for _, c := range commands() {
		api := explained(t, aJob(jobID, "PENDING"), `{"code":"next","text":"It is due."}`)
		for route, response := range map[string]string{
			"POST /notifications/search": page(aJob(jobID, "PENDING")), "GET /notifications/" + jobID + "/attempts": `{"items":[]}`,
			"GET /status": healthy, "GET /workers": `{"items":[]}`, "GET /webhook-endpoints": `{"items":[]}`,
			"GET /deliverability": `{"items":[]}`, "GET /tenants": `{"items":[{"tenant":"acme"}]}`, "GET /audit-log": `{"items":[]}`,
			"GET /usage": `{"items":[]}`, "GET /failures": `{"items":[]}`, "GET /redrives": `{"items":[]}`, "POST /redrives": `{"total":1}`,
			"POST /notifications/cancel": `{}`, "POST /recipients/erase": `{}`, "GET /groups/news-12": `{}`,
			"POST /notifications/" + jobID + "/send-now": `{}`, "POST /notifications/" + jobID + "/reveal": `{"payload":{}}`,
			"POST /channels/SMS/pause": `{}`, "POST /channels/SMS/resume": `{}`, "GET /policies/marketing": `{}`,
			"POST /webhook-endpoints/default/enable": `{}`, "POST /reports/smtp": `{}`, "POST /webhook-endpoints": `{}`,
			"POST /tenants/acme/purge": `{}`, "GET /tenants/acme/purge": `{"state":"done"}`,
			"POST /replay": `{"sent":{"applied":1}}`, "POST /copy/release": `{"released":true}`,
			"PUT /tenants/acme/senders": `{}`, "PUT /channels/SMS/budget": `{}`, "GET /users": `{"items":[]}`,
			"PATCH /tenants/acme/limits": `{}`, "POST /suppressions/search": `{"items":[]}`,
			"POST /notice-requests/discard": `{"count":1}`,
			"POST /notifications":           `{}`, "POST /events/retry": `{}`, "GET /notifications/" + jobID + "/history": `{}`,
		} {
			api.then(route, response)
		}
		help := api.run(t, c.name, "-help")
		require.Equal(t, exitDone, help.code)
		require.Contains(t, help.out, "Example:\n  "+c.example+"\n")
		require.Equal(t, help, api.run(t, "help", c.name))
		require.Empty(t, api.requests())
		line, _, _ := strings.Cut(c.example, " < ") // the shell handles a redirection
		args := splitArgs(line)
		require.Equal(t, []string{"notifyq", c.name}, args[:2])
		if c.name == "tail" { // has no end
			_, err := parseFlags(flagsOf(&c), args[2:], true)
			require.NoError(t, err)
			continue
		}
		input := map[string]string{"replay": "01890000-0000-7000-8000-000000000001"}[c.name]
		got := api.call(t, Program{Args: args[1:], Stdin: strings.NewReader(input), Environ: []string{"TEMPLATES_DIR=../../../examples/tracker/templates"}})
		require.Equal(t, exitDone, got.code, "%s: %s", c.example, got.err)
	}
	for _, args := range []string{"", "x", "status -x", "status x", "explain", "explain a b", "-o xml status"} {
		got := newFake(t, nil).run(t, strings.Fields(args)...)
		require.Equal(t, exitUsage, got.code, args)
		require.Regexp(t, `^notifyq.*: .+\nTry notifyq.* -help.\n$`, got.err)
	}
}

func flagsOf(c *command) *flag.FlagSet {
	flags := flag.NewFlagSet(c.name, flag.ContinueOnError)
	c.prepare(flags)
	return flags
}

// splitArgs handles double quotes.
func splitArgs(line string) (args []string) {
	for i, part := range strings.Split(line, `"`) {
		if i%2 == 1 {
			args = append(args, part)
		} else {
			args = append(args, strings.Fields(part)...)
		}
	}
	return args
}

func TestKeyFileMayHaveAByteOrderMark(t *testing.T) {
	t.Parallel()
	path := filepath.Join(t.TempDir(), "key")
	require.NoError(t, os.WriteFile(path, []byte("\ufeffkey-0123456789abcdef\r\n"), 0o600))
	for _, variable := range []string{"NOTIFYQ_KEY_FILE", "NOTIFYQ_API_KEY_FILE"} {
		key, _, err := readKey("", func(name string) string { return map[string]string{variable: path}[name] })
		require.NoError(t, err)
		require.Equal(t, "key-0123456789abcdef", key)
	}
}
