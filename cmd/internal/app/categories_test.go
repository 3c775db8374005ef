package app

import (
	"context"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
)

// categoriesFile writes a file, and returns its setting.
func categoriesFile(t *testing.T, text string) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "categories.json")
	require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
	return "CATEGORIES_FILE=" + path
}

func awaitReady(t *testing.T, p *running) {
	t.Helper()
	until(t, "the API is ready", func() bool {
		status, _ := p.get("/readyz")
		return status == http.StatusOK
	})
}

func TestWrongCategoriesStopTheAPIBeforeItListens(t *testing.T) {
	t.Parallel()
	file := categoriesFile(t, `{"a": {"policy": {"esential": true}},`+"\n"+`"b": {}}`)

	for _, args := range [][]string{nil, {"-dev"}} {
		out := &buffer{}
		p := Process{
			Role:    settings.RoleAPI,
			Args:    args,
			Environ: []string{"DATABASE_URL=postgres:///none?host=" + t.TempDir(), "PROVIDER=mock", "PORT=0", file},
			Stdout:  out,
			Stderr:  out,
			Dev:     func(context.Context, Development) error { return nil },
		}

		require.Equal(t, exitSettings, p.main(t.Context()), out)
		require.Regexp(t, `^notifyq-api: \S+:1:19: a.policy.esential is unknown.*\nnotifyq-api: \S+:2:1: b.policy is required.*\n$`, out.String())
	}
}

func TestARestartDeclaresOnlyAChangedPolicy(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	policies := newClient(t, db).Policies()
	expiryAfterStart := func(text string) time.Duration {
		api := launch(t, settings.RoleAPI, append(fast(db), categoriesFile(t, text))...)
		awaitReady(t, api)
		require.Zero(t, api.end())

		stored, err := policies.Get(t.Context(), "code")
		require.NoError(t, err)
		return stored.ExpireAfter
	}

	require.Equal(t, time.Minute, expiryAfterStart(`{"code": {"policy": {"essential": true, "expireAfterSeconds": 60}}}`))

	require.NoError(t, policies.Set(t.Context(), "code", notifyq.Policy{ExpireAfter: time.Hour}, notifyq.Operation{Actor: "ann"}))
	reformatted := `{"code":{"policy":{"expireAfterSeconds":60.0,"essential":true,"limits":[]}}}`
	require.Equal(t, time.Hour, expiryAfterStart(reformatted), "the operator's change stays")

	require.Equal(t, 2*time.Minute, expiryAfterStart(`{"code": {"policy": {"essential": true, "expireAfterSeconds": 120}}}`))
}

func TestAPIsWithOldAndNewFilesStartTogether(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	database := "DATABASE_URL=" + dbtest.NewDatabase(t)
	start := func(version int) *running {
		entry := fmt.Sprintf(`{"title": "%d", "via": [{"channel": "SMS"}], "policy": {"expireAfterSeconds": %[1]d}}`, version)
		return launch(t, settings.RoleAPI, database, "USERS=true", categoriesFile(t, `{"a": `+entry+`, "b": `+entry+`}`))
	}
	hasOnly := func(api *running, version int) bool {
		_, categories := api.get("/categories")
		_, policies := api.get("/policies")
		return strings.Count(categories, fmt.Sprintf(`"title":"%d"`, version)) == 2 &&
			strings.Count(policies, fmt.Sprintf(`"expireAfterSeconds":%d`, version)) == 2
	}

	// Both wait for the schema.
	apis := []*running{start(1), start(2)}
	for _, api := range apis {
		status, body := api.get("/readyz")
		require.Equal(t, http.StatusServiceUnavailable, status)
		require.Contains(t, body, `"categories"`)
	}

	out, code := command(t, []string{database}, "migrate", "up")
	require.Zero(t, code, out)
	for _, api := range apis {
		awaitReady(t, api)
	}
	require.True(t, hasOnly(apis[0], 1) || hasOnly(apis[0], 2), "the files must not mix")

	restarted := start(2)
	awaitReady(t, restarted)
	require.True(t, hasOnly(restarted, 2))
}
