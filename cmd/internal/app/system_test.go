package app

import (
	"encoding/json"
	"net/http"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
)

// Started before its database, as after a power cut.
func TestSystemAPIWaitsForDatabase(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	server := dbtest.NewServer(t)
	db := server.New(t)
	server.Stop(t)
	p := launch(t, settings.RoleAPI, fast(db)...)
	code, body := p.get("/readyz")
	require.Equal(t, http.StatusServiceUnavailable, code)
	require.Contains(t, body, "database")
	code, _ = p.get("/notifications/" + uuid.NewString())
	require.Equal(t, http.StatusServiceUnavailable, code)
	server.Restart(t)
	until(t, "it is ready", func() bool { code, _ := p.get("/readyz"); return code == http.StatusOK })
	post(t, "http://"+p.address)
	require.Zero(t, p.end())
	requireNoCanary(t, p)
}

// The process also waits, with backoff, for a server with no free connections.
func TestSystemProcessesWaitForAFreeConnection(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	server := dbtest.NewServer(t, "max_connections", "25")
	db := server.New(t)
	release := server.Occupy(t)
	api, worker := launch(t, settings.RoleAPI, fast(db)...), launch(t, settings.RoleWorker, fast(db)...)
	until(t, "the worker reports what it is waiting for", func() bool {
		return strings.Count(worker.stdout(), `"worker.database_away"`) > 2 && strings.Contains(worker.stdout(), "53300")
	})
	for _, p := range []*running{api, worker} {
		code, body := p.get("/readyz")
		require.Equal(t, http.StatusServiceUnavailable, code, body)
	}
	release()
	until(t, "the API is ready", func() bool { code, _ := api.get("/readyz"); return code == http.StatusOK })
	ends(t, newClient(t, db), post(t, "http://"+api.address), notifyq.StatusSent)
	for _, p := range []*running{api, worker} {
		require.Zero(t, p.end())
		requireNoCanary(t, p)
	}
}

func TestSystemAPIReadsFromReplicaWhilePrimaryIsDown(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	server := dbtest.NewServer(t)
	db := server.New(t)
	standby := server.Standby(t)
	p := launch(t, settings.RoleAPI, append(fast(db), "DATABASE_READ_URL="+standby.URL())...)
	base := "http://" + p.address
	id := post(t, base).String()
	standby.CatchUp(t)
	server.Stop(t)

	until(t, "it reports that the primary is unavailable", func() bool {
		code, body := p.get("/readyz")
		require.Equal(t, http.StatusOK, code, body)
		return strings.Contains(body, `"impaired":["database"]`)
	})
	for _, path := range []string{"/notifications/" + id, "/notifications/" + id + "/attempts", "/notifications", "/notifications?idempotencyKey=" + canaryKey} {
		code, header, body := exchange(t, http.MethodGet, base+path, "")
		require.Equal(t, http.StatusOK, code, body)
		require.Regexp(t, `^(\d+\.\d{3}|unknown)$`, header.Get("Replica-Age"), path)
	}
	code, header, _ := exchange(t, http.MethodGet, base+"/notifications/"+uuid.NewString(), "")
	require.Equal(t, http.StatusServiceUnavailable, code, "the state is unknown")
	require.Empty(t, header.Get("Replica-Age"))
	code, _, _ = exchange(t, http.MethodPost, base+"/notifications", `{"idempotencyKey":"k","recipient":"r","channel":"SMS","payload":1}`,
		"Content-Type", "application/json")
	require.Equal(t, http.StatusServiceUnavailable, code)
	failures := "notifyq_sample_failures_total "
	until(t, "it counts the job on the replica", func() bool { // the last sample may be older
		code, body := p.get("/metrics", "Accept", "application/json")
		require.Equal(t, http.StatusOK, code)
		return strings.Contains(body, `"pending":1`)
	})
	_, scraped := p.get("/metrics")
	require.Contains(t, scraped, failures+"0\n")

	server.Restart(t)
	until(t, "it is whole again", func() bool {
		code, body := p.get("/readyz")
		return code == http.StatusOK && body == `{"status":"ready","failing":[]}`+"\n"
	})
	require.Zero(t, p.end())
	requireNoCanary(t, p)
}

func TestSystemWorkerSurvivesDatabaseOutage(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	server := dbtest.NewServer(t)
	db := server.New(t)
	p := launch(t, settings.RoleWorker, fast(db)...)
	ready := func() bool { code, _ := p.get("/readyz"); return code == http.StatusOK }
	until(t, "it is ready", ready)
	until(t, "it has a sample", func() bool {
		code, _ := p.get("/metrics", "Accept", "application/json")
		return code == http.StatusOK
	})
	server.Stop(t)
	until(t, "it is not ready", func() bool { return !ready() })
	code, body := p.get("/health")
	require.Equal(t, http.StatusServiceUnavailable, code)
	require.Contains(t, body, `"error":{"database":{"status":"down"}}`)
	code, _ = p.get("/livez")
	require.Equal(t, http.StatusOK, code)
	code, body = p.get("/metrics", "Accept", "application/json")
	require.Equal(t, http.StatusOK, code, "the last values")
	require.True(t, json.Valid([]byte(body)))
	server.Restart(t)
	until(t, "it is ready again", ready)
	db.Pool.Reset()
	client := newClient(t, db)
	ends(t, client, schedule(t, client, canaryRecipient), notifyq.StatusSent)
	require.Zero(t, p.end())
	requireNoCanary(t, p)
}

// A Kubernetes Job started with its database must not use up its retries.
func TestSystemMigrateUpWaitsForDatabase(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	server := dbtest.NewServer(t)
	db := server.New(t)
	server.Stop(t)
	out, code := migrateInBackground(t.Context(), db.URL)
	until(t, "it logs what it is waiting for", waits(out))
	server.Restart(t)
	require.Zero(t, code(), out.String())
	require.Contains(t, out.String(), "schema notifyq: version 0 -> ")
}
