package app

import (
	"context"
	"log/slog"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/internal/postgres/dbpool"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
)

func writeSecret(t *testing.T, path, text string) {
	t.Helper()
	require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
}

// logins returns a function that reports the user and password of the next connection, and the log. It never connects.
func logins(t *testing.T, source databaseURL) (next func() string, log *buffer) {
	t.Helper()
	log = &buffer{}
	pool, err := openPool(t.Context(), source, 1, "test", NewLogger(log, slog.LevelInfo))
	require.NoError(t, err)
	t.Cleanup(pool.Close)

	next = func() string {
		cfg := pool.Config()
		require.NoError(t, cfg.BeforeConnect(t.Context(), cfg.ConnConfig))

		initial := pool.Config().ConnConfig
		require.Equal(t, serversOf(initial), serversOf(cfg.ConnConfig))
		require.Equal(t, databaseOf(initial), databaseOf(cfg.ConnConfig))
		require.Equal(t, initial.TLSConfig != nil, cfg.ConnConfig.TLSConfig != nil)
		return cfg.ConnConfig.User + ":" + cfg.ConnConfig.Password
	}
	return next, log
}

func loginsFromFile(t *testing.T, text string) (file string, next func() string, log *buffer) {
	t.Helper()
	file = filepath.Join(t.TempDir(), "canary")
	writeSecret(t, file, text)

	next, log = logins(t, databaseURL{setting: "DATABASE_URL", text: text, file: file})
	return file, next, log
}

func TestNewConnectionsTakeOnlyGoodCredentials(t *testing.T) {
	t.Parallel()
	const (
		first  = "postgres://ann:canary1@db1,db2/shop?sslmode=require"
		second = "postgres://bob:canary2@db1,db2/shop?sslmode=require"
		kept   = "bob:canary2"
		token  = "db1:5432/?Action=connect&X-Amz-Credential=canary%2Frds-db"
	)

	for name, c := range map[string]struct{ text, want, reason string }{
		"another password":  {"postgres://bob:canary3@db1,db2/shop?sslmode=require", "bob:canary3", ""},
		"an IAM token":      {"host=db1,db2 dbname=shop user=eve password='" + token + "'\n", "eve:" + token, ""},
		"saved on Windows":  {"\ufeff\"" + first + "\"\r\n", "ann:canary1", ""},
		"reordered hosts":   {"postgres://eve:canary3@db2,db1:5432/shop", "eve:canary3", ""},
		"without TLS":       {"postgres://eve:canary3@db1,db2/shop?sslmode=disable", "eve:canary3", ""},
		"empty":             {"\n", kept, "the file is empty"},
		"invalid":           {"host=db1,db2 dbname=shop password=a sslmode=canary", kept, "is invalid"},
		"no password":       {"host=db1,db2 dbname=shop user=eve", kept, "the password is missing"},
		"another host":      {"postgres://eve:canary3@canary,db2/shop", kept, "requires a restart"},
		"another last host": {"postgres://eve:canary3@db1,canary/shop", kept, "requires a restart"},
		"another port":      {"postgres://eve:canary3@db1:5433,db2/shop", kept, "requires a restart"},
		"another database":  {"postgres://eve:canary3@db1,db2/canary", kept, "requires a restart"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			file, next, log := loginsFromFile(t, first)
			require.Equal(t, "ann:canary1", next())
			require.Empty(t, log.String())

			writeSecret(t, file, second)
			require.Equal(t, kept, next())

			writeSecret(t, file, c.text)
			require.Equal(t, c.want, next())
			require.Equal(t, c.want, next())

			warnings := 0
			if c.reason != "" {
				warnings = 1
			}
			require.Equal(t, warnings, strings.Count(log.String(), "database.credentials_kept"))
			require.Contains(t, log.String(), c.reason)
			require.NotContains(t, log.String(), "canary")
		})
	}
}

func TestMissingCredentialsFileIsLoggedOncePerOutage(t *testing.T) {
	t.Parallel()
	const text = "postgres://ann:canary@db/shop"
	file, next, log := loginsFromFile(t, text)

	for outages := 1; outages <= 2; outages++ {
		require.NoError(t, os.Remove(file))
		require.Equal(t, "ann:canary", next())
		require.Equal(t, "ann:canary", next())
		require.Equal(t, outages, strings.Count(log.String(), "no such file"))

		writeSecret(t, file, text)
		require.Equal(t, "ann:canary", next())
		require.Equal(t, outages, strings.Count(log.String(), "database.credentials_loaded"))
	}
	require.NotContains(t, log.String(), "canary")
}

func TestHalfWrittenFileNeverGivesPartOfAPassword(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	for _, text := range []string{
		"postgres://bob:1234canary@db:5432/shop?sslmode=require",
		"host=db dbname=shop user=bob password='1234canary' sslmode=require",
	} {
		file, next, log := loginsFromFile(t, "postgres://ann:old@db/shop?sslmode=require")
		for length := range len(text) {
			writeSecret(t, file, text[:length])
			require.Contains(t, []string{"ann:old", "bob:1234canary"}, next(), text[:length])
		}
		require.NotContains(t, log.String(), "1234c")
	}
}

func TestUserCannotChangeIfItNamesTheDatabase(t *testing.T) {
	t.Parallel()
	file, next, log := loginsFromFile(t, "postgres://ann:one@db?dbname=")

	writeSecret(t, file, "postgres://bob:two@db?dbname=")
	require.Equal(t, "ann:one", next())
	require.Contains(t, log.String(), "requires a restart")
}

func TestNewConnectionsReadThePassfileAgain(t *testing.T) {
	t.Parallel()
	passfile := filepath.Join(t.TempDir(), "pgpass")
	writeSecret(t, passfile, "db:5432:shop:ann:one\n")
	next, _ := logins(t, databaseURL{setting: "DATABASE_URL", text: "postgres://ann@db/shop?passfile=" + url.QueryEscape(passfile)})
	require.Equal(t, "ann:one", next())

	writeSecret(t, passfile, "db:5432:shop:ann:two\n")
	require.Equal(t, "ann:two", next())

	writeSecret(t, passfile, "")
	require.Equal(t, "ann:two", next())
}

// mountSecret updates dir/url as Kubernetes does: the file is a link through ..data, which is replaced in one step.
func mountSecret(t *testing.T, dir, text string) (path string) {
	t.Helper()
	version, err := os.MkdirTemp(dir, "..version")
	require.NoError(t, err)
	writeSecret(t, filepath.Join(version, "url"), text)

	require.NoError(t, os.Symlink(filepath.Base(version), filepath.Join(dir, "..data_tmp")))
	require.NoError(t, os.Rename(filepath.Join(dir, "..data_tmp"), filepath.Join(dir, "..data")))

	path = filepath.Join(dir, "url")
	if _, err := os.Lstat(path); err != nil {
		require.NoError(t, os.Symlink(filepath.Join("..data", "url"), path))
	}
	return path
}

func TestSystemProcessesFollowRotatedCredentials(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	server := dbtest.NewServer(t) // it requires passwords
	db := server.New(t)
	execute := func(sql string) {
		_, err := db.Fixture(t.Context(), sql)
		require.NoError(t, err)
	}
	urlOf := func(user, password string) string {
		address, err := url.Parse(db.URL)
		require.NoError(t, err)
		address.User = url.UserPassword(user, password)
		return address.String()
	}

	execute(`create role ann login superuser password 'canary1'`)
	execute(`create role bob login superuser password 'canary/3%'`)
	primaryDir := t.TempDir()
	replicaFile := filepath.Join(t.TempDir(), "url")
	writeSecret(t, replicaFile, urlOf("ann", "canary1")+"&application_name=replica")

	environ := []string{
		"DATABASE_URL_FILE=" + mountSecret(t, primaryDir, urlOf("ann", "canary1")),
		"DATABASE_SCHEMA=" + db.Schema,
		"LOG_LEVEL=debug",
	}
	api := launch(t, settings.RoleAPI, append(environ, "DATABASE_READ_URL_FILE="+replicaFile)...)
	worker := launch(t, settings.RoleWorker, append(environ, "WORKER_POLL_INTERVAL_MS=3600000")...) // only LISTEN wakes it
	client := newClient(t, db)

	admin, err := pgx.Connect(t.Context(), db.URL)
	require.NoError(t, err)
	defer func() { _ = admin.Close(t.Context()) }()

	connected := func(user, condition string) bool {
		var found bool
		err := admin.QueryRow(t.Context(), `select exists (select from pg_stat_activity where usename = $1 and `+condition+`)`, user).Scan(&found)
		return err == nil && found
	}

	requireWorking := func(user, key string) {
		for _, p := range []*running{api, worker} {
			until(t, "it is ready", func() bool {
				code, body := p.get("/readyz")
				return code == http.StatusOK && !strings.Contains(body, "impaired")
			})
		}
		until(t, "the API reads from the replica", func() bool {
			api.get("/notifications")
			return connected(user, `application_name = 'replica'`)
		})
		until(t, "the worker listens", func() bool { return connected(user, `query ~ '^(listen |-- ping)'`) })

		body := `{"idempotencyKey":"` + key + `","recipient":"r","channel":"SMS","payload":1}`
		until(t, "the API accepts a job", func() bool {
			code, _, _ := exchange(t, http.MethodPost, "http://"+api.address+"/notifications", body, "Content-Type", "application/json")
			return code == http.StatusCreated || code == http.StatusOK
		})

		until(t, "the worker sends the job", func() bool {
			job, err := client.GetByKey(t.Context(), key)
			if err != nil {
				return false
			}

			// The mock provider can fail on a closed connection, and this worker does not poll for the retry.
			if job.Status == notifyq.StatusPending && job.LastError != "" {
				client.Wake()
			}
			return job.Status == notifyq.StatusSent
		})
	}

	const disconnect = `select pg_terminate_backend(pid, 60000) from pg_stat_activity where usename in ('ann', 'bob')`
	requireWorking("ann", "at first")

	// The server changes first, as on RDS, and the files follow later.
	execute(`alter role ann password 'canary2'`)
	for _, p := range []*running{api, worker} {
		until(t, "it is not ready", func() bool {
			// A session that was logging in during the change appears late, and would keep its process ready.
			if _, err := admin.Exec(t.Context(), disconnect); err != nil {
				return false
			}

			code, _ := p.get("/readyz")
			return code == http.StatusServiceUnavailable
		})
	}

	mountSecret(t, primaryDir, urlOf("ann", "canary2"))
	writeSecret(t, replicaFile, urlOf("ann", "canary2"))
	requireWorking("ann", "with another password")

	mountSecret(t, primaryDir, urlOf("bob", "canary/3%"))
	writeSecret(t, replicaFile, urlOf("bob", "canary/3%"))
	execute(`alter role ann nologin`)
	until(t, "the API reads as bob", func() bool {
		// This is repeated for late sessions too.
		if _, err := admin.Exec(t.Context(), disconnect+` and usename = 'ann'`); err != nil {
			return false
		}

		api.get("/notifications")
		return connected("bob", `application_name = 'replica'`)
	})
	requireWorking("bob", "as another user")

	mountSecret(t, primaryDir, "")
	require.NoError(t, os.Remove(replicaFile))
	execute(disconnect)
	requireWorking("bob", "without usable files")

	for _, p := range []*running{api, worker} {
		require.Zero(t, p.end())
		require.Equal(t, 1, strings.Count(p.stdout(), `"setting":"DATABASE_URL","reason":"the file is empty"`))
		requireNoCanary(t, p)
	}
	require.Equal(t, 1, strings.Count(api.stdout(), `"setting":"DATABASE_READ_URL","reason":"no such file"`))
}

func TestSystemProcessesContinueAfterTheirUserIsDropped(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	execute := func(sql string) {
		_, err := db.Fixture(t.Context(), sql)
		require.NoError(t, err)
	}

	dir := t.TempDir()
	issue := func(user string) (file string) {
		execute("create role " + user + " login superuser password 'canary'")
		t.Cleanup(func() {
			// The test may have dropped it.
			_, _ = db.Fixture(context.Background(), "drop owned by "+user+"; drop role "+user)
		})

		address, err := url.Parse(db.URL)
		require.NoError(t, err)
		address.User = url.UserPassword(user, "canary")
		return mountSecret(t, dir, address.String())
	}

	file := issue("ann_" + db.Schema)
	environ := []string{"DATABASE_URL_FILE=" + file, "DATABASE_SCHEMA=" + db.Schema}
	api := launch(t, settings.RoleAPI, append(environ, "DATABASE_READ_URL_FILE="+file)...)
	worker := launch(t, settings.RoleWorker, environ...)
	client := newClient(t, db)

	requireWorking := func(key string) {
		body := `{"idempotencyKey":"` + key + `","recipient":"r","channel":"SMS","payload":1}`
		until(t, "the API accepts a job", func() bool {
			code, _, _ := exchange(t, http.MethodPost, "http://"+api.address+"/notifications", body, "Content-Type", "application/json")
			return code == http.StatusCreated || code == http.StatusOK
		})
		until(t, "the worker sends the job", func() bool {
			job, err := client.GetByKey(t.Context(), key)
			return err == nil && job.Status == notifyq.StatusSent
		})

		for _, p := range []*running{api, worker} {
			until(t, "it is ready", func() bool {
				code, body := p.get("/readyz")
				return code == http.StatusOK && !strings.Contains(body, "impaired")
			})
		}

		code, _ := api.get("/notifications")
		require.Equal(t, http.StatusOK, code)
	}
	requireWorking("before")

	issue("bob_" + db.Schema)
	execute("drop owned by ann_" + db.Schema + "; drop role ann_" + db.Schema)
	dropped := time.Now()
	requireWorking("after")
	t.Log("recovered after", time.Since(dropped))

	for _, p := range []*running{api, worker} {
		require.Zero(t, p.end())
		requireNoCanary(t, p)
	}
}

func TestSystemPoolSwitchesEarlyOnlyToAUserThatCanWork(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	bob := "bob_" + db.Schema
	_, err := db.Fixture(t.Context(), "create role "+bob+" login password 'secret'")
	require.NoError(t, err)
	t.Cleanup(func() { _, _ = db.Fixture(context.Background(), "drop role "+bob) })

	carl := "carl_" + db.Schema // unlike bob, he may use the schema
	_, err = db.Fixture(t.Context(), "create role "+carl+" superuser login password 'secret'")
	require.NoError(t, err)
	t.Cleanup(func() { _, _ = db.Fixture(context.Background(), "drop role "+carl) })

	dir := t.TempDir()
	log := &buffer{}
	source := databaseURL{setting: "DATABASE_URL", text: db.URL, file: mountSecret(t, dir, db.URL), schema: db.Schema}
	pool, err := openPool(t.Context(), source, 1, "test", NewLogger(log, slog.LevelInfo))
	require.NoError(t, err)
	defer pool.Close()
	require.NoError(t, pool.Ping(t.Context()))
	require.False(t, dbpool.HasAcquireHook(pool), "requests still share statements")

	address, err := url.Parse(db.URL)
	require.NoError(t, err)
	currentUser := func() (user string) {
		assert.NoError(t, pool.QueryRow(t.Context(), "select current_user::text").Scan(&user))
		return user
	}

	for i, user := range []string{"unknown", bob, carl} {
		address.User = url.UserPassword(user, "secret")
		mountSecret(t, dir, address.String())
		until(t, "the file is read", func() bool {
			return currentUser() != "" && strings.Count(log.String(), "database.credentials_loaded") > i
		})
	}

	until(t, "the pool switches", func() bool { return currentUser() == carl })
	require.EqualValues(t, 2, pool.Stat().NewConnsCount())
}
