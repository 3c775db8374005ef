package e2e_test

import (
	"os"
	"path/filepath"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/binaries"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// fleet is how many workers start at once. NOTIFYQ_TEST_FLEET overrides it.
const fleet = 20

// Workers that start together, as after a deployment, all come up, even if the database is slow to accept connections.
func TestSystemWorkersStartConcurrently(t *testing.T) {
	begin(t)
	n := fleet
	if given := os.Getenv("NOTIFYQ_TEST_FLEET"); given != "" {
		var err error
		n, err = strconv.Atoi(given)
		require.NoError(t, err)
	}
	folder := binaries.DirWithoutRace(t) // the database is under test
	for name, through := range map[string]func(t *testing.T, url string) string{
		"directly": func(_ *testing.T, url string) string { return url },
		"through PgBouncer": func(t *testing.T, url string) string {
			return dbtest.NewPooler(t, url, 10) + "&default_query_exec_mode=cache_describe"
		},
	} {
		t.Run(name, func(t *testing.T) {
			db := dbtest.NewServer(t, "max_connections", "1000").New(t)
			startFleet(t, n, filepath.Join(folder, "notifyq-worker"), []string{
				"DATABASE_URL=" + through(t, db.URL), "DATABASE_SCHEMA=" + db.Schema, "PORT=0", "PROVIDER=http", "PROVIDER_URL=http://127.0.0.1:1",
			})
		})
	}
}

func startFleet(t *testing.T, n int, path string, environ []string) {
	t.Helper()
	var processes []*process
	defer func() { requireEndOf(t, processes) }()
	begun := time.Now()
	for range n {
		processes = append(processes, launchFile(t, path, environ))
	}
	all := func(msg string) (count int) {
		for _, p := range processes {
			count += p.logged(msg, "")
		}
		return count
	}
	until(t, "half of the fleet works", func() bool { return all("worker.started") >= n/2 })
	half := time.Since(begun)
	until(t, "the fleet works", func() bool { return all("worker.started") == n })
	t.Logf("%d workers after %s, half of them after %s; %d connection attempts failed", n, time.Since(begun).Round(time.Millisecond),
		half.Round(time.Millisecond), all("worker.database_away"))
}
