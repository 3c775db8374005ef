package e2e_test

import (
	"encoding/json"
	"io"
	"net"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/binaries"
	"github.com/notifyq/notifyq/internal/test/cloudtest"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// guideShell precedes the guides' commands. Its go installs a binary of this checkout, so that only installed ones can run.
const guideShell = `set -e
trap 'kill $(jobs -p); wait' EXIT
go() { [ "$1" = install ] && program=${2##*/} && ln -s "$BUILT/${program%@latest}" "$HOME/go/bin"; }
`

// commandsOf returns the shell blocks of a guide, from a heading on.
func commandsOf(t *testing.T, guide, heading string) (commands string) {
	t.Helper()
	page, err := os.ReadFile(filepath.Join("../../../..", "docs", "guides", guide))
	require.NoError(t, err)
	_, text, found := strings.Cut(string(page), heading)
	require.True(t, found, heading)
	for _, block := range regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(text, -1) {
		commands += block[1]
	}
	return commands
}

// unusedPorts returns two ports that were free a moment ago.
func unusedPorts(t *testing.T) (ports [2]string) {
	t.Helper()
	for i := range ports {
		listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
		require.NoError(t, err)
		defer listener.Close()
		ports[i] = strconv.Itoa(listener.Addr().(*net.TCPAddr).Port)
	}
	return ports
}

// beforeUsers writes the starter templates, which the processes read at startup.
const beforeUsers = `"$BUILT/notifyq" templates init templates
export TEMPLATES_DIR=templates
`

// betweenGuides adds a key for users. It waits until the API accepts the key, and the test has seen the first mail.
const betweenGuides = `USERS_KEY=$(notifyq-api keys create tracker -tenant '' -scopes schedule+read+users)
curl -s --fail --retry 30 --retry-delay 1 --retry-all-errors "$NOTIFYQ_URL/notifications" -H "Authorization: Bearer $USERS_KEY"
read -r
`

// followGuides runs the commands of the guides in one shell, whose processes run until the test ends. It returns the API's URL
// and a key.
func followGuides(t *testing.T, smtpURL string, log, mail *output) (base, key string) {
	t.Helper()
	home, ports := t.TempDir(), unusedPorts(t)
	require.NoError(t, os.MkdirAll(filepath.Join(home, "go", "bin"), 0o700))
	signUp := strings.Join(signUpBlocks(t, "sh"), "") // it has its own tests
	service := strings.Replace(commandsOf(t, "run-service.md", "## Start the API and a worker"), signUp, "", 1)
	service = regexp.MustCompile(`(?m)^notifyq requests stop .*\n`).ReplaceAllString(service, "") // the CLI's tests run it on waiting requests
	commands := strings.NewReplacer(
		"postgres://notifyq:password@db.example.com/notifyq", "'"+dbtest.NewDatabase(t)+"'", "smtp://user:password@mail.example.com:587", smtpURL,
		" notifyq-api &", " CATEGORIES_FILE=templates/categories.json notifyq-api &",
		"0.0.0.0", "127.0.0.1", ":3000", ":"+ports[0], "3001", ports[1],
	).Replace(service + betweenGuides + commandsOf(t, "go-live.md", "# Before you go live"))
	recipe := commandsOf(t, "users.md", "## Notify over HTTP")
	commands = beforeUsers + commands + recipe

	shell := exec.Command("bash", "-c", guideShell+commands+beforeNode+"echo \"followed with $USERS_KEY.\"\nread -r || true") //nolint:noctx // it ends with its input
	shell.Env = append(cloudtest.Environ(), "HOME="+home, "PATH="+home+"/go/bin:/usr/bin:/bin", "BUILT="+binaries.Dir(t), "PORT="+ports[0],
		"NOTIFYQ_URL=the guide must set this", "USERS=true", "PUBLIC_URL=https://notify.shop.example", "GORACE=atexit_sleep_ms=0")
	shell.Dir = home // the guides write key files
	shell.Stdout, shell.Stderr = log, log
	input, err := shell.StdinPipe()
	require.NoError(t, err)
	require.NoError(t, shell.Start())
	var exited atomic.Bool
	go func() {
		_ = shell.Wait()
		exited.Store(true)
	}()
	t.Cleanup(func() {
		_ = input.Close()
		until(t, "the shell ends", exited.Load)
		if t.Failed() {
			t.Log(log.String())
		}
	})
	until(t, "the first mail arrives", func() bool { return exited.Load() || strings.Contains(mail.String(), "Subject: Welcome") })
	_, _ = io.WriteString(input, "\n") // if the shell has ended, the next check fails
	end := regexp.MustCompile(`followed with (\S+)\.`)
	until(t, "the commands have run", func() bool { return exited.Load() || end.MatchString(log.String()) })
	require.False(t, exited.Load(), "a command failed")
	return "http://127.0.0.1:" + ports[0], end.FindStringSubmatch(log.String())[1]
}

func TestSystemEmbeddingGuideConnectsTheCLI(t *testing.T) {
	begin(t)
	for _, tool := range []string{"bash", "curl", "openssl"} {
		if _, err := exec.LookPath(tool); err != nil {
			t.Skip(tool + " is needed")
		}
	}

	home := t.TempDir()
	port := unusedPorts(t)[0]
	require.NoError(t, os.MkdirAll(filepath.Join(home, "go", "bin"), 0o700))

	const migrate = `"$BUILT/notifyq-api" migrate up` + "\n" // as the service has done
	const await = "curl -s --retry 30 --retry-delay 1 --retry-connrefused http://127.0.0.1:3000/readyz\n"
	connect := commandsOf(t, "run-service.md", "## Connect the CLI")
	commands := migrate + commandsOf(t, "embed.md", "## Use the CLI") + await + connect

	shell := exec.CommandContext(t.Context(), "bash", "-c", guideShell+strings.ReplaceAll(commands, ":3000", ":"+port))
	shell.Env = append(cloudtest.Environ(), "HOME="+home, "PATH="+home+"/go/bin:/usr/bin:/bin", "BUILT="+binaries.Dir(t), "PORT="+port,
		"DATABASE_URL="+dbtest.NewDatabase(t), "GORACE=atexit_sleep_ms=0")
	out, err := shell.CombinedOutput()
	require.NoError(t, err, string(out))
}

func TestSystemGuidesWorkAsWritten(t *testing.T) {
	begin(t)
	for _, tool := range []string{"bash", "curl", "openssl"} {
		if _, err := exec.LookPath(tool); err != nil {
			t.Skip(tool + " is needed")
		}
	}
	var log, mail output
	var refusals atomic.Int64
	var isDead atomic.Bool
	server := newMailbox(t, func(step string) string {
		if step == "RCPT" && isDead.Load() {
			refusals.Add(1)
			return "550 5.1.1 User unknown"
		}
		return ""
	}, func(message []byte) { _, _ = mail.Write(message) })
	base, key := followGuides(t, strings.TrimPrefix(server[2], "SMTP_URL="), &log, &mail)
	require.Contains(t, mail.String(), "Subject: notifyq test")
	until(t, "the notice arrives", func() bool { return strings.Contains(mail.String(), "Subject: Ben mentioned you") })
	require.NotRegexp(t, `"msg":"(settings\.\w+|api\.channels_unchecked)"`, log.String())

	call := func(method, path, body string, want int) string {
		request, err := http.NewRequestWithContext(t.Context(), method, base+path, strings.NewReader(body))
		require.NoError(t, err)
		request.Header = http.Header{"Authorization": {"Bearer " + key}, "Content-Type": {"application/json"}}
		response, err := http.DefaultClient.Do(request)
		require.NoError(t, err)
		defer response.Body.Close()
		text, err := io.ReadAll(response.Body)
		require.NoError(t, err)
		require.Equal(t, want, response.StatusCode, string(text))
		return string(text)
	}
	schedule := func(key, recipient, payload string, want int) string {
		return call(http.MethodPost, "/notifications",
			`{"idempotencyKey":"`+key+`","channel":"EMAIL","recipient":"`+recipient+`","payload":`+payload+`}`, want)
	}
	const valid = `{"subject":"Hi","text":"Hi"}`
	require.Contains(t, schedule("a", "ann.shop.example", valid, http.StatusBadRequest), "recipient")
	require.Contains(t, schedule("b", "ann@shop.example", `{"text":"Hi"}`, http.StatusBadRequest), "subject")
	require.Contains(t, call(http.MethodPost, "/users/batch", `{"users":[{"id":"u1","addresses":{"EMAIL":"n/a"}}]}`, http.StatusBadRequest), "EMAIL")

	t.Run("Node", func(t *testing.T) { checkNodeProgram(t, base, &log, &mail) })

	isDead.Store(true)
	for _, key := range []string{"refused", "suppressed"} {
		var job struct{ ID, Status string }
		require.NoError(t, json.Unmarshal([]byte(schedule(key, "gone@shop.example", valid, http.StatusCreated)), &job))
		until(t, "the job ends", func() bool {
			require.NoError(t, json.Unmarshal([]byte(call(http.MethodGet, "/notifications/"+job.ID, "", http.StatusOK)), &job))
			return job.Status != "PENDING" && job.Status != "PROCESSING"
		})
	}
	require.EqualValues(t, 1, refusals.Load(), "a dead mailbox is tried once")
}
