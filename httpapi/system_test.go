package httpapi_test

import (
	"encoding/json"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"os"
	"os/exec"
	"path"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
)

func TestSystemReturns503UntilDatabaseRestarts(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	server := dbtest.NewServer(t)
	s := serveOn(t, server.New(t), nil)
	id := s.made(t, "before", "ok", "delaySeconds", "60")
	for _, halt := range []func(testing.TB){server.Stop, server.Crash} {
		halt(t)
		for _, c := range everyCall(id) {
			a := s.call(t, c)
			a.requireProblem(t, http.StatusServiceUnavailable, "database_unavailable")
			require.Equal(t, "5", a.header.Get("Retry-After"))
		}
		require.Equal(t, http.StatusBadRequest, s.post(t, "/notifications", "{}").status, "what is wrong stays wrong")
		server.Restart(t)
		require.Equal(t, http.StatusOK, s.get(t, "/notifications/"+id).status, "at once")
		require.Len(t, s.list(t).Items, 1, "nothing was stored meanwhile")
	}
	require.Contains(t, s.logs.String(), `"level":"ERROR","msg":"http.request"`)
}

func TestSystemGeneratedTypeScriptClient(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	if _, err := exec.LookPath("openapi-typescript"); err != nil && os.Getenv("CI") == "" {
		t.Skip("openapi-typescript is not installed")
	}
	s := serve(t, nil)
	s.made(t, "sent", "ok@example.test")
	s.made(t, "pending", "ok@example.test", "delaySeconds", "60")
	failed := s.made(t, "failed", "invalid@example.test")
	s.deliver(t)
	s.post(t, "/channels/SMS/pause", "")
	s.post(t, "/redrives", "")

	source, err := os.ReadFile("testdata/client.ts")
	require.NoError(t, err)
	d := s.document(t)
	for route, operations := range d.Paths {
		for method, op := range operations {
			if content, ok := op.RequestBody.Content["application/json"]; ok {
				required := d.Components.Schemas[path.Base(content.Schema["$ref"].(string))].Required
				var members map[string]json.RawMessage
				require.NoError(t, json.Unmarshal(content.Example, &members))
				maps.DeleteFunc(members, func(name string, _ json.RawMessage) bool { return !slices.Contains(required, name) })
				minimal, err := json.Marshal(members)
				require.NoError(t, err)
				source = fmt.Appendf(source, "[%s, %s] satisfies Body<%q>[];\n", content.Example, minimal, op.OperationID)
			}
			if strings.EqualFold(method, http.MethodGet) {
				a := s.get(t, strings.Replace(route, "{id}", failed, 1))
				mediaType, _, _ := strings.Cut(a.header.Get("Content-Type"), ";")
				if mediaType == "text/csv" {
					a.body = strconv.Quote(a.body)
				}
				source = fmt.Appendf(source, "(%s) satisfies operations[%q]['responses'][%d]['content'][%q];\n",
					a.body, op.OperationID, a.status, mediaType)
			}
		}
	}

	dir := t.TempDir()
	require.NoError(t, os.WriteFile(filepath.Join(dir, "client.ts"), source, 0o600))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "openapi.json"), []byte(s.get(t, "/openapi.json").body), 0o600))
	for _, args := range [][]string{
		{"openapi-typescript", "openapi.json", "--output", "api.ts"},
		{"tsc", "--strict", "--noEmit", "--skipLibCheck", "--pretty", "client.ts"},
	} {
		cmd := exec.CommandContext(t.Context(), args[0], args[1:]...)
		cmd.Dir = dir
		output, err := cmd.CombinedOutput()
		require.NoError(t, err, "%s", output)
	}
}

func TestSystemScheduleJSONMatchesHTTPForRandomRecipients(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serveWithAddressCheck(t)
	random := rand.New(rand.NewPCG(1, 2))
	noise := []rune(" \u00a0\u200b\u200c\u200e\u2011\ufeff\u0600\n<>\"\\(),;.-+/@0é_[:")
	seeds := [][2]string{
		{"EMAIL", "an@é.ab"}, {"EMAIL", "A <a@b.c>"}, {"EMAIL", `"a@b" <a@b>`}, {"SMS", "+49 (0)30 1234567890"}, {"SMS", "020"}, {"PUSH", "a <b@c>"},
	}
	for i := range 300 {
		channel, text := seeds[i%len(seeds)][0], []rune(seeds[i%len(seeds)][1])
		for range 1 + random.IntN(3) {
			at := random.IntN(len(text) + 1)
			text = []rune(string(text[:at]) + string(noise[random.IntN(len(noise))]) + string(text[at:]))
		}
		s.compare(t, strconv.Itoa(i), "channel", strconv.Quote(channel), "recipient", jsonStrings(string(text))[0])
	}
}
