package app

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/migrate"
)

// keysCommand runs notifyq-api keys.
func keysCommand(t *testing.T, environ []string, args ...string) (stdout, stderr string, code int) {
	t.Helper()
	var out, errs bytes.Buffer
	p := Process{Role: settings.RoleAPI, Args: append([]string{"keys"}, args...), Environ: environ, Stdout: &out, Stderr: &errs}
	code = p.main(t.Context())
	return out.String(), errs.String(), code
}

func TestKeysCreateRotateRevokeAndList(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	environ := []string{"DATABASE_URL=" + db.URL, "DATABASE_SCHEMA=" + db.Schema, "PORT=wrong, and not its business"}
	run := func(code int, args ...string) (stdout, stderr string) {
		t.Helper()
		stdout, stderr, got := keysCommand(t, environ, args...)
		require.Equal(t, code, got, stdout+stderr)
		return stdout, stderr
	}
	secret, errOut := run(exitOK, "create", "ann", "-tenant", "shop", "-scopes", "read+operate", "-expires", "90d")
	require.Regexp(t, `\Anotifyq_\w+\n\z`, secret)
	require.Contains(t, errOut, "key ann: tenant shop, scopes read+operate, valid until 20")
	require.NotContains(t, errOut, strings.TrimSpace(secret))
	run(exitOK, "create", "-scopes=schedule", "-tenant=", "billing")
	_, errOut = run(exitFailed, "create", "ann", "-tenant", "shop", "-scopes", "read")
	require.Contains(t, errOut, "a key named ann already")

	next, errOut := run(exitOK, "rotate", "ann", "-grace", "1h")
	require.NotEqual(t, secret, next)
	require.Contains(t, errOut, "The old key expires at ")
	out, _ := run(exitOK, "list")
	require.Len(t, strings.Split(strings.TrimSpace(out), "\n"), 4, out)
	require.Contains(t, out, "billing  ''      schedule")
	_, errOut = run(exitOK, "revoke", "ann")
	require.Contains(t, errOut, "ann is revoked")
	_, errOut = run(exitOK, "revoke", "ann")
	require.Contains(t, errOut, "already")
	_, errOut = run(exitFailed, "rotate", "ann")
	require.Contains(t, errOut, "create it again")
	for _, what := range []string{"rotate", "revoke"} {
		_, errOut = run(exitNotFound, what, "bob")
		require.Contains(t, errOut, "no API key has this name")
	}
	run(exitOK, "create", "ann", "-tenant", "*", "-scopes", "read")
	out, _ = run(exitOK, "list", "-o", "json")
	lines := strings.Split(strings.TrimSpace(out), "\n")
	require.Len(t, lines, 4)
	var revoked struct {
		Name, Tenant         string
		Scopes               []string
		ExpiresAt, RevokedAt *time.Time
	}
	require.NoError(t, json.Unmarshal([]byte(lines[0]), &revoked))
	require.Equal(t, []any{"ann", "shop", []string{"read", "operate"}}, []any{revoked.Name, revoked.Tenant, revoked.Scopes})
	require.NotNil(t, revoked.RevokedAt)
	require.NotContains(t, out, "notifyq_")
}

func TestKeysCommandsAreAuditedOnce(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	environ := []string{"DATABASE_URL=" + db.URL, "DATABASE_SCHEMA=" + db.Schema}
	run := func(code int, args ...string) {
		t.Helper()
		_, stderr, got := keysCommand(t, environ, args...)
		require.Equal(t, code, got, stderr)
	}

	run(exitOK, "create", "ann", "-tenant", "shop", "-scopes", "read+operate", "-reason", "hired")
	run(exitFailed, "create", "ann", "-tenant", "shop", "-scopes", "read")
	run(exitOK, "create", "ops", "-tenant", "*", "-scopes", "read")
	run(exitOK, "rotate", "ann", "-reason", "leaked")
	run(exitSettings, "revoke", "ann", "-reason", "two\nlines")
	run(exitOK, "revoke", "ann", "-reason", "left")
	run(exitOK, "revoke", "ann", "-reason", "repeated")
	run(exitNotFound, "rotate", "bob")

	var entries []string
	err := db.Pool.QueryRow(t.Context(), `
		select array_agg(concat_ws('|', what, coalesce(tenant, 'all'), key_name, reason, substring(details from '^scopes.*')) order by id)
		  from `+db.Schema+`.operations where actor = 'role ' || session_user`).Scan(&entries)
	require.NoError(t, err)
	require.Equal(t, []string{
		"create_key|shop|ann|hired|scopes: read+operate",
		"create_key|all|ops||scopes: read",
		"rotate_key|shop|ann|leaked",
		"revoke_key|shop|ann|left",
	}, entries)
}

func TestKeysCreateWarnsAboutAMisspelledTenant(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	client, err := notifyq.NewClient(db.Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: db.Schema}))
	require.NoError(t, err)
	_, err = client.Schedule(t.Context(), notifyq.Notification{
		IdempotencyKey: "k", Tenant: "acme", Channel: notifyq.ChannelEmail, Recipient: "ann@example.com", Payload: []byte(`{}`),
	})
	require.NoError(t, err)
	environ := []string{"DATABASE_URL=" + db.URL, "DATABASE_SCHEMA=" + db.Schema}
	for i, tenant := range []string{"Acme", "acme", "new", "*", ""} {
		secret, errOut, code := keysCommand(t, environ, "create", fmt.Sprint("key-", i), "-tenant", tenant, "-scopes", "read")
		require.Equal(t, exitOK, code, errOut)
		require.Regexp(t, `\Anotifyq_\w+\n\z`, secret)
		if tenant == "Acme" {
			require.Regexp(t, `Warning: .* Did you mean "acme"\?`, errOut)
		} else {
			require.NotContains(t, errOut, "Warning")
		}
	}
}

func TestKeysCommandReportsInvalidArguments(t *testing.T) {
	t.Parallel()
	for line, want := range map[string]string{
		"": "expected keys create, list, rotate, revoke or grant", "drop": "expected keys", "-x": "expected keys",
		"create": "NAME: exactly one is required", "create a b -tenant t -scopes read": "NAME: exactly one is required",
		"create Ann -tenant t -scopes read": "NAME: must contain only lowercase letters", "create ann -scopes read": "-tenant: is required",
		"create ann -tenant t": "-scopes: is required", "create ann -tenant t -scopes write": "-scopes: must list one or more of the scopes",
		"create ann -tenant t -scopes read -expires 5s": "-expires: must be a duration from 1m to 3650d", "create ann -expires 9999999d": "-expires: must be",
		"rotate ann -grace -1h": "-grace: must be a duration from 0 to 90d", "rotate ann -grace x": "-grace: must be", "rotate": "NAME: exactly one is required",
		"revoke ann -now": "flag provided but not defined", "list ann": "this command takes no name", "list -o yaml": "-o: must be json",
		"create ann -tenant t -scopes tenants": "-scopes: tenants requires -tenant '*'",
		"revoke ann":                           "DATABASE_URL: is required",
	} {
		out, errOut, code := keysCommand(t, nil, strings.Fields(line)...)
		require.Equal(t, exitSettings, code, line)
		require.Contains(t, errOut, want, line)
		require.Empty(t, out)
	}
	for _, line := range []string{"-help", "help", "create -help", "list -h", "rotate ann -help", "revoke --help"} {
		out, _, code := keysCommand(t, nil, strings.Fields(line)...)
		require.Zero(t, code, line)
		require.Contains(t, out, "\n  notifyq-api keys ", line)
	}
	_, code := command(t, nil, "keys", "list")
	require.Equal(t, exitSettings, code, "a worker has none")
}

// The runtime role can read keys but not create them.
func TestCreatingKeysRequiresMigrationRole(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	url := dbtest.NewDatabase(t)
	environ := []string{"DATABASE_URL=" + url}
	_, errOut, code := keysCommand(t, environ, "list")
	require.Equal(t, exitFailed, code)
	require.Contains(t, errOut, "run the migrations")
	_, code = command(t, environ, "migrate", "up")
	require.Zero(t, code)

	p := Process{Environ: environ}
	s, _ := p.loadSettings(settings.Options{Only: settings.PartDatabase})
	pool, err := openPool(t.Context(), primaryURL(s), s.DatabasePoolMax, "test", slog.New(slog.DiscardHandler))
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	role := fmt.Sprintf("keys_%d", time.Now().UnixNano())
	grants, err := migrate.Grants("", role)
	require.NoError(t, err)
	_, err = pool.Exec(t.Context(), "create role "+role+"; "+grants)
	require.NoError(t, err)
	t.Cleanup(func() {
		_, err := pool.Exec(context.WithoutCancel(t.Context()), "drop owned by "+role+"; drop role "+role)
		require.NoError(t, err)
	})
	joint := "?"
	if strings.Contains(url, "?") {
		joint = "&"
	}
	environ = []string{"DATABASE_URL=" + url + joint + "role=" + role}
	_, errOut, code = keysCommand(t, environ, "create", "ann", "-tenant", "*", "-scopes", "operate")
	require.Equal(t, exitFailed, code)
	require.Contains(t, errOut, "use the role that runs migrations")
	_, errOut, code = keysCommand(t, environ, "list")
	require.Zero(t, code, errOut)

	grant := func(environ []string, to string, want int) (granted bool) {
		_, errOut, code := keysCommand(t, environ, "grant", to)
		require.Equal(t, want, code, errOut)
		const sql = "select has_function_privilege($1, 'notifyq.change_tenant_key'::regproc::oid, 'execute')"
		require.NoError(t, pool.QueryRow(t.Context(), sql, role).Scan(&granted))
		return granted
	}
	require.False(t, grant(environ, role, exitFailed), "a role cannot grant it to itself")
	require.False(t, grant(p.Environ, "public", exitFailed))
	require.True(t, grant(p.Environ, role, exitOK))
}

func TestKeylessAPIKeepsRequiringAKeyAfterAllAreDeleted(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	environ := []string{"DATABASE_URL=" + db.URL, "DATABASE_SCHEMA=" + db.Schema, "API_KEYS=none"}
	s, err := settings.Load(environ, settings.Options{Role: settings.RoleAPI})
	require.NoError(t, err)

	out := &buffer{}
	n, err := NewNode(t.Context(), NodeConfig{Name: "notifyq-api", Settings: s, Logger: NewLogger(out, s.LogLevel), API: true})
	require.NoError(t, err)
	defer n.Close()

	create := func() string {
		secret, _, code := keysCommand(t, environ, "create", "ann", "-tenant", "*", "-scopes", "read")
		require.Zero(t, code)
		return strings.TrimSpace(secret)
	}
	status := func(key string) int {
		n.keys.Reload(t.Context())
		r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "http://localhost/notifications", nil)
		if key != "" {
			r.Header.Set("Authorization", "Bearer "+key)
		}

		w := httptest.NewRecorder()
		n.handler.ServeHTTP(w, r)
		return w.Code
	}

	// No request arrives while the key exists.
	deleted := create()
	require.NoError(t, n.awaitKeys(t.Context()))
	_, err = db.Pool.Exec(t.Context(), "delete from "+db.Schema+".api_keys")
	require.NoError(t, err)

	require.Equal(t, http.StatusUnauthorized, status(""))
	require.Equal(t, http.StatusUnauthorized, status(deleted))
	require.Equal(t, 1, strings.Count(out.String(), "keys.deleted"))
	require.Equal(t, http.StatusOK, status(create()))
}
