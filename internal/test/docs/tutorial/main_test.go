package main

import (
	"bufio"
	"io"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
)

const asProgram = "NOTIFYQ_TEST_AS_PROGRAM"

func TestMain(m *testing.M) {
	if os.Getenv(asProgram) != "" {
		main()
		return
	}
	dbtest.Main(m)
}

func TestTheTutorialHasTheWholeProgram(t *testing.T) {
	t.Parallel()
	tutorial := string(must(os.ReadFile("../../../../docs/tutorial.md")))
	for _, name := range []string{"main.go", "mention.go"} {
		_, code, found := strings.Cut(string(must(os.ReadFile(name))), "\npackage main\n")
		require.True(t, found)
		require.Contains(t, tutorial, code)
	}
	require.Contains(t, tutorial, string(must(os.ReadFile("templates/notifyq-brand.json"))))
}

func TestSystemTheTutorialsTestPasses(t *testing.T) {
	level.Slow(t)
	t.Setenv("DATABASE_URL", dbtest.NewDatabase(t))
	TestMention(t)
}

func TestSystemTheProgramNotifiesAnn(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	program := exec.CommandContext(t.Context(), must(os.Executable()))
	program.Dir = t.TempDir()
	program.Env = append(os.Environ(), asProgram+"=1", "DATABASE_URL="+dbtest.NewDatabase(t), "ADDR=127.0.0.1:0")
	program.Env = append(program.Env, "PUBLIC_URL=https://orbit.example")
	program.Stderr = t.Output()
	output := bufio.NewReader(must(program.StdoutPipe()))
	require.NoError(t, program.Start())

	line, err := output.ReadString('\n')
	require.NoError(t, err)
	url := "http://" + strings.TrimSpace(strings.TrimPrefix(line, "Listening on "))

	call := func(method, path, token string) string {
		request := must(http.NewRequestWithContext(t.Context(), method, url+path, nil))
		request.Header.Set("Authorization", "Bearer "+token)
		request.Close = true
		response, err := http.DefaultClient.Do(request)
		require.NoError(t, err)
		defer response.Body.Close()

		require.Equal(t, http.StatusOK, response.StatusCode, path)
		return string(must(io.ReadAll(response.Body)))
	}

	require.Contains(t, call("POST", "/comments", ""), "<notifyq-inbox")
	require.Contains(t, call("GET", "/me/inbox.js", ""), "notifyq-inbox")
	require.Contains(t, call("GET", "/me/inbox", call("POST", "/inbox-token", "")), "Ben mentioned you in Launch plan")

	var mail []byte
	require.Eventually(t, func() bool {
		mail, _ = os.ReadFile(filepath.Join(program.Dir, "mail.html"))
		return strings.Contains(string(mail), "</html>")
	}, 2*time.Minute, 20*time.Millisecond)
	require.Contains(t, string(mail), "Orbit Ltd")
	require.Contains(t, string(mail), `bgcolor="#0f766e"`)
	require.Contains(t, string(mail), "https://orbit.example/me/page/")

	// An open bell must not keep the program from stopping.
	request := must(http.NewRequestWithContext(t.Context(), http.MethodGet, url+"/me/stream", nil))
	request.Header.Set("Authorization", "Bearer "+call("POST", "/inbox-token", ""))
	request.Close = true
	stream, err := http.DefaultClient.Do(request)
	require.NoError(t, err)
	defer stream.Body.Close()
	require.Equal(t, http.StatusOK, stream.StatusCode)

	require.NoError(t, program.Process.Signal(syscall.SIGTERM))
	require.NoError(t, program.Wait())
}

func must[T any](value T, err error) T {
	if err != nil {
		panic(err)
	}
	return value
}
