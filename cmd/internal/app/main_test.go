package app

import (
	"bytes"
	"context"
	"regexp"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/internal/store/schema"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
)

// buffer is safe for concurrent writes.
type buffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (b *buffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.b.Write(p)
}

func (b *buffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.b.String()
}

// command runs a worker's command line and returns all that it printed.
func command(t *testing.T, environ []string, args ...string) (string, int) {
	t.Helper()
	out := &buffer{}
	p := Process{Role: settings.RoleWorker, Args: args, Environ: environ, Stdout: out, Stderr: out}
	code := p.main(t.Context())
	return out.String(), code
}

func TestMigratePrintsWhatItDid(t *testing.T) {
	t.Parallel()
	url := dbtest.NewDatabase(t) + "\n" // a trailing newline, as echo adds
	environ := []string{"DATABASE_URL=" + url, "DATABASE_SCHEMA=mine", "PORT=wrong, and not its business"}
	out, code := command(t, environ, "migrate", "status")
	require.Zero(t, code, out)
	require.Contains(t, out, "schema mine: version 0 of")
	require.Contains(t, out, "pending")
	out, code = command(t, environ, "migrate", "up")
	require.Zero(t, code, out)
	require.Contains(t, out, "schema mine: version 0 -> ")
	out, code = command(t, environ, "migrate", "up")
	require.Zero(t, code, out)
	require.Contains(t, out, "nothing to do")
	out, code = command(t, environ, "migrate", "status")
	require.Zero(t, code, out)
	require.NotContains(t, out, "pending")
	out, code = command(t, []string{"DATABASE_SCHEMA=other"}, "migrate", "sql")
	require.Zero(t, code, out)
	require.Contains(t, out, `create schema if not exists "other"`)
	require.Equal(t, schema.Version, strings.Count(out, "set version = "))
}

func TestCommandLines(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]struct {
		code int
		text string
	}{
		"-help": {0, "DATABASE_URL"}, "-h": {0, "Exit codes"}, "--help": {0, "healthcheck"}, "help": {0, "migrate up"},
		"migrate -help": {0, "migrate up"}, "migrate up -h": {0, "migrate up"},
		"-version": {0, "notifyq-worker "}, "--version": {0, "notifyq-worker "},
		"-dev": {2, "flag provided but not defined"}, "start": {2, "unknown command"}, "migrate": {2, "unknown command"},
		"migrate redo": {2, "expected up, status or sql"}, "migrate down": {2, "no down migrations"}, "migrate up now": {2, "unknown command"},
		"migrate up": {2, "DATABASE_URL: is required"}, "": {2, "DATABASE_URL: is required"},
		"healthcheck /": {2, "/readyz"}, "healthcheck": {1, "no response"},
	} {
		out, code := command(t, []string{"PORT=1"}, strings.Fields(line)...)
		require.Equal(t, want.code, code, line+": "+out)
		require.Contains(t, out, want.text, line)
	}
}

func TestHelpStartsWithTheCommonSettings(t *testing.T) {
	t.Parallel()
	for role, names := range map[settings.Role][]string{
		settings.RoleAPI:    {"DATABASE_URL", "HOST", "PORT", "API_KEYS"},
		settings.RoleWorker: {"DATABASE_URL", "PROVIDER", "SMTP_URL", "SMTP_FROM"},
	} {
		var out strings.Builder
		require.Zero(t, Main(Process{Role: role, Args: []string{"-help"}, Stdout: &out}))
		lines := strings.Split(out.String(), "\n")
		require.Less(t, len(lines), 50)
		screen := strings.Join(lines[:24], "\n")
		for _, name := range names {
			require.Contains(t, screen, "\n  "+name+" ")
		}
		require.Contains(t, screen, "migrate up")
		require.Contains(t, screen, role.Binary()+" help settings")
	}
}

func TestMisspelledCommandsAndFlagsAreRefused(t *testing.T) {
	t.Parallel()
	for role, lines := range map[settings.Role][]string{
		settings.RoleAPI: {
			"migarte up", "migrate stauts", "-verison", "help setings", "keys lst", "keys create ann -tenat=canary", "migrate sql -onlin",
		},
		settings.RoleWorker: {"sendtest", "send-test -provder canary"},
	} {
		for _, line := range lines {
			var out strings.Builder
			require.Equal(t, exitSettings, Main(Process{Role: role, Args: strings.Fields(line), Stdout: &out, Stderr: &out}), line)
			require.NotContains(t, out.String(), "canary", line)
		}
	}
}

// -dev writes to the database in the environment, which may be meant for something else.
func TestHelpExplainsHowDevUsesTheDatabase(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	Process{Role: settings.RoleAPI, Dev: func(context.Context, Development) error { return nil }}.usage(&out)
	require.Contains(t, out.String(), "If DATABASE_URL is set, -dev uses that database")
	out.Reset()
	Process{Role: settings.RoleWorker}.usage(&out)
	require.NotContains(t, out.String(), "-dev uses")
}

func TestHelpListsEachSettingOnceWithItsDefault(t *testing.T) {
	t.Parallel()
	out, _ := command(t, nil, "help", "settings")
	for name, fallback := range map[string]string{
		"DATABASE_URL": "-", "DATABASE_READ_URL": "-", "DATABASE_SCHEMA": "notifyq", "DATABASE_POOL_MAX": "10", "DATABASE_HINTS": "auto", "HOST": "127.0.0.1", "PORT": "3000",
		"LOG_LEVEL": "info", "API_KEYS": "-", "API_REQUIRE_REASON": "false", "WORKER_CONCURRENCY": "10", "WORKER_BATCH_SIZE": "-",
		"WORKER_POLL_INTERVAL_MS": "1000", "WORKER_SHUTDOWN_TIMEOUT_MS": "10000", "JOB_VISIBILITY_TIMEOUT_SECONDS": "300",
		"RECOVERY_INTERVAL_MS": "30000", "PROVIDER_TIMEOUT_MS": "60000", "MAX_RETRIES": "999", "BASE_RETRY_DELAY_MS": "1000",
		"MAX_RETRY_DELAY_MS": "3600000", "GIVE_UP_AFTER_HOURS": "24", "PROVIDER": "-", "MOCK_FAILURE_RATE": "0", "SMTP_URL": "-", "SMTP_FROM": "-",
		"PROVIDER_URL": "-", "CHANNELS": "EMAIL,SMS,PUSH", "AMBIGUOUS_POLICY": "retry", "LOW_PRIORITY_SHARE": "0",
		"RATE_LIMIT_MAX": "0", "RATE_LIMIT_RESERVE": "0", "REQUEST_EVENTS": "false", "RATE_LIMIT_WINDOW_SECONDS": "3600", "WEBHOOK_URL": "-", "WEBHOOK_SECRET": "-",
		"WEBHOOK_POLL_INTERVAL_MS": "1000", "WEBHOOK_TIMEOUT_MS": "15000", "WEBHOOK_MAX_ATTEMPTS": "10", "WEBHOOK_JOB_BACKOFF": "false",
		"WEBHOOK_ALLOW_CIDRS": "-", "RETENTION_DAYS": "0", "EVENT_RETENTION_DAYS": "0", "PARKED_EVENT_RETENTION_DAYS": "0", "DEMO": "false", "DOCS": "true", "CONSOLE": "true",
	} {
		row := regexp.MustCompile(`(?m)^  ` + name + ` +` + regexp.QuoteMeta(fallback) + `  +\S`)
		require.Len(t, row.FindAllString(out, -1), 1, name)
	}
}

// Waiting would not help.
func TestWorkerExitsIfDatabaseRejectsIt(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	url := dbtest.NewDatabase(t)
	url = url[:strings.LastIndex(url, "/")] + "/nowhere"
	out, code := command(t, []string{"DATABASE_URL=" + url, "PORT=0", "PROVIDER=mock"})
	require.Equal(t, exitFailed, code)
	require.Contains(t, out, "DATABASE_URL: the database does not exist (3D000)")
}
