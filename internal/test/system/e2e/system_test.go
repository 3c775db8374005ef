package e2e_test

import (
	"net/http"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// API keys, by scope.
const (
	shop       = "shop-0123456789abcdef"        // a tenant key with all scopes
	shopNext   = "shop-next-0123456789abcdef"   // the same tenant's next key; both are valid during rotation
	shopWriter = "shop-writer-0123456789abcdef" // schedules only
	shopReader = "shop-reader-0123456789abcdef" // reads only
	rival      = "rival-0123456789abcdef"       // another tenant's, with all scopes
	owner      = "owner-0123456789abcdef"       // the whole system's
)

const apiKeys = shop + ":shop:schedule+read+operate," + shopNext + ":shop:schedule+read+operate," +
	shopWriter + ":shop:schedule," + shopReader + ":shop:read," +
	rival + ":rival:schedule+read+operate," + owner + ":*:schedule+read+operate"

// system is an API and workers on one database.
type system struct {
	t         *testing.T
	db        *dbtest.DB
	environ   []string
	api       *process
	workers   []*process
	processes []*process
}

// assemble starts an API and workers on a private database. Settings are NAME=value and override fast defaults.
// When the test is over all processes are stopped, before the database's invariants are checked.
func assemble(t *testing.T, workers int, settings ...string) *system {
	t.Helper()
	s := assembleOn(t, dbtest.New(t), workers, settings...)
	until(t, "the API is ready", func() bool { return statusOf(t, s.api.base()+"/readyz") == http.StatusOK })
	return s
}

func assembleOn(t *testing.T, db *dbtest.DB, workers int, settings ...string) *system {
	t.Helper()
	s := &system{t: t, db: db}
	// For a repeated name, the last value wins.
	s.environ = append([]string{
		"DATABASE_URL=" + db.URL, "DATABASE_SCHEMA=" + db.Schema, "DATABASE_POOL_MAX=4", "PORT=0", "LOG_LEVEL=debug",
		"API_KEYS=" + apiKeys, "WORKER_POLL_INTERVAL_MS=50", "WEBHOOK_POLL_INTERVAL_MS=50", "RECOVERY_INTERVAL_MS=200",
		"BASE_RETRY_DELAY_MS=20", "MAX_RETRY_DELAY_MS=100", "WEBHOOK_JOB_BACKOFF=true",
		"WORKER_SHUTDOWN_TIMEOUT_MS=30000", "PROVIDER=mock",
	}, settings...)
	t.Cleanup(func() { requireEndOf(t, s.processes) })
	s.api = s.launch("notifyq-api")
	for range workers {
		s.workers = append(s.workers, s.launch("notifyq-worker"))
	}
	for _, p := range s.processes {
		p.listens()
	}
	return s
}

// worker starts another worker with its own settings.
func (s *system) worker(settings ...string) *process {
	s.t.Helper()
	p := s.start("notifyq-worker", settings...)
	s.workers = append(s.workers, p)
	return p
}

func (s *system) start(name string, settings ...string) *process {
	s.t.Helper()
	p := s.launch(name, settings...)
	p.listens()
	return p
}

func (s *system) launch(name string, settings ...string) *process {
	s.t.Helper()
	p := launch(s.t, name, append(slices.Clone(s.environ), settings...))
	s.processes = append(s.processes, p)
	return p
}

// logged counts the workers' lines with this message, of one job unless jobID is empty.
func (s *system) logged(msg, jobID string) (count int) {
	for _, p := range s.workers {
		count += p.logged(msg, jobID)
	}
	return count
}

// table is the qualified name of one of the database's tables.
func (s *system) table(name string) string { return s.db.Schema + "." + name }

// kill sends SIGKILL and waits for the process to exit.
func (p *process) kill() {
	p.t.Helper()
	p.killed = true
	require.NoError(p.t, p.cmd.Process.Kill())
	<-p.exited
}
