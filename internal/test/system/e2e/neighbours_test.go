package e2e_test

import (
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/binaries"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
)

// fullSizeVariable runs the test with a million rows and a memory cgroup (version 1). That takes three minutes, needs
// root, and has too many clients for the race detector.
//
//	NOTIFYQ_TEST_NEIGHBOURS=full go test -C internal/test/system -run NoisyTenant -v ./e2e
const fullSizeVariable = "NOTIFYQ_TEST_NEIGHBOURS"

// maxContainer is the API's memory limit in deploy/kubernetes.yaml.
const maxContainer = 512 << 20

// One tenant floods the API with expensive and stalled requests. Every request of another tenant must still succeed:
// if it had to queue behind the flood, the API would time it out. The test saturates the CPU, so it is not parallel.
func TestSystemNoisyTenantDoesNotFailOthers(t *testing.T) {
	level.Slow(t)
	if runtime.GOOS != "linux" {
		t.Skip("the memory of a process is read from /proc")
	}
	failed := 50_000
	stalled := 1_000
	lasts := 8 * time.Second
	full := os.Getenv(fullSizeVariable) != ""
	if full {
		failed = 1_000_000
		stalled = 4_000
		lasts = time.Minute
	}
	db := dbtest.New(t)
	fillFailed(t, db, "shop", failed)
	confine := func(*process) {}
	if full {
		confine = container(t, maxContainer)
	}
	api := launchFile(t, filepath.Join(binaries.DirWithoutRace(t), "notifyq-api"), []string{
		"DATABASE_URL=" + db.URL, "DATABASE_SCHEMA=" + db.Schema, "PORT=0", "API_KEYS=" + apiKeys, "GOMEMLIMIT=" + deployedMemoryLimit(t),
	})
	t.Cleanup(func() { requireEndOf(t, []*process{api}) })
	confine(api)
	api.listens()

	wild := goWild(t, api.base(), stalled)
	calm := newNeighbour(t, api.base(), rival)
	calm.live(lasts)
	wild.end()
	t.Logf("the wild tenant got: %v", wild.responses)
	calm.logLatencies()
	require.False(t, api.hasExited(), "the API is gone")
	peak := memoryOf(t, api, "VmHWM")
	t.Logf("the API had %d MiB at most", peak>>20)

	require.Len(t, calm.served, len(calm.waits), "what was never served: %v", calm.failures)
	if len(calm.failures) > 0 {
		t.Errorf("the neighbour was disturbed: %v", calm.failures)
	}
	if len(wild.faults) > 0 {
		t.Errorf("the wild tenant got no Retry-After: %v", wild.faults)
	}
	if peak >= maxContainer {
		t.Errorf("the API had %d MiB, more than its container", peak>>20)
	}
	tamed := newCaller(t, api.base())
	tamed.key = shop
	until(t, "the tenant is served again", func() bool {
		return tamed.post("/notifications", notification("ann")).status < http.StatusMultipleChoices
	})
}

// fillFailed inserts failed jobs for a tenant, 1 ms apart. Every second one is for ann, who is also the neighbour's recipient.
func fillFailed(t *testing.T, db *dbtest.DB, tenant string, jobs int) {
	t.Helper()
	_, err := db.Pool.Exec(t.Context(), strings.ReplaceAll(`
		with made as (
			insert into @notifications (id, tenant, idempotency_key, request_fingerprint, recipient, recipient_key, channel, payload,
			                            priority, scheduled_at, max_attempts)
			select (lpad(to_hex((extract(epoch from now()) * 1000)::bigint - i), 12, '0') || '70008' || right(md5(i::text), 15))::uuid,
			       $1, 'filled-' || i, '', r, r, 'EMAIL', '{}', 2, now(), 4
			  from (select i, case when i % 2 = 0 then 'ann' else 'user-' || i % 1000 end as r from generate_series(1, $2::int) i) t
			returning id, tenant, max_attempts)
		insert into @notification_outcomes (id, tenant, status, finished_at, attempt_count, max_attempts, reason, last_error)
		select id, tenant, 3, now(), 0, max_attempts, 'refused', '550 5.1.1 The email account that you tried to reach does not exist' from made`,
		"@", db.Schema+"."), tenant, jobs)
	require.NoError(t, err)
	for _, table := range []string{"notifications", "notification_outcomes"} {
		_, err = db.Pool.Exec(t.Context(), "analyze "+db.Schema+"."+table)
		require.NoError(t, err)
	}
}

// deployedMemoryLimit returns the Go memory limit in the Kubernetes example, whose first container is the API.
func deployedMemoryLimit(t *testing.T) string {
	t.Helper()
	text, err := os.ReadFile("../../../../deploy/kubernetes.yaml")
	require.NoError(t, err)
	found := regexp.MustCompile(`GOMEMLIMIT, value: (\w+)`).FindSubmatch(text)
	require.NotNil(t, found)
	return string(found[1])
}

// container creates a cgroup whose processes are OOM-killed above the memory limit. It is removed after any processes
// started later.
func container(t *testing.T, bytes int) (take func(*process)) {
	t.Helper()
	group := filepath.Join("/sys/fs/cgroup/memory", "notifyq-"+strconv.Itoa(os.Getpid()))
	write := func(name string, value int) {
		t.Helper()
		require.NoError(t, os.WriteFile(filepath.Join(group, name), []byte(strconv.Itoa(value)), 0o600))
	}
	require.NoError(t, os.Mkdir(group, 0o755))
	t.Cleanup(func() { require.NoError(t, os.Remove(group)) })
	write("memory.limit_in_bytes", bytes)
	return func(p *process) { write("cgroup.procs", p.cmd.Process.Pid) }
}

// neighbour is another tenant's client with a light, steady load.
type neighbour struct {
	*caller
	mu       sync.Mutex
	waits    map[string][]time.Duration
	served   map[string]int
	failures map[string]int
}

func newNeighbour(t *testing.T, base, key string) *neighbour {
	n := &neighbour{caller: newCaller(t, base), waits: map[string][]time.Duration{}, served: map[string]int{}, failures: map[string]int{}}
	n.key = key
	return n
}

// live schedules, reads and lists ten times a second, and sends a batch each second.
func (n *neighbour) live(lasts time.Duration) {
	var all sync.WaitGroup
	end := time.Now().Add(lasts)
	steadily := func(every time.Duration, do func(i int)) {
		all.Go(func() {
			ticker := time.NewTicker(every)
			defer ticker.Stop()
			for i := 0; time.Now().Before(end); i++ {
				do(i)
				<-ticker.C
			}
		})
	}
	steadily(time.Second/10, func(i int) {
		made := n.ask("schedule", http.MethodPost, "/notifications", notification("ann", fmt.Sprintf(`"idempotencyKey":"one-%d"`, i)))
		if made.status == http.StatusCreated {
			n.ask("read", http.MethodGet, "/notifications/"+made.job().ID, "")
		}
	})
	steadily(time.Second/10, func(int) { n.ask("list by status", http.MethodGet, "/notifications?status=PENDING", "") })
	steadily(time.Second/10, func(int) { n.ask("list by recipient", http.MethodGet, "/notifications?recipient=ann", "") })
	steadily(time.Second, func(i int) {
		body := batch(fmt.Sprint("b", i), 1600<<10, 200)
		n.record("batch", func() (httpResponse, error) { return n.postLarge("/notifications/batch", body) })
	})
	all.Wait()
}

func (n *neighbour) ask(what, method, target, body string) httpResponse {
	return n.record(what, func() (httpResponse, error) { return n.try(method, target, body) })
}

func (n *neighbour) record(what string, request func() (httpResponse, error)) httpResponse {
	begun := time.Now()
	a, err := request()
	took := time.Since(begun)
	n.mu.Lock()
	defer n.mu.Unlock()
	n.waits[what] = append(n.waits[what], took)
	switch {
	case err != nil:
		n.failures[what+": no answer"]++
	case a.status < http.StatusMultipleChoices && !strings.Contains(a.body, `"error":`):
		n.served[what]++
	default:
		n.failures[fmt.Sprintf("%s: %d", what, a.status)]++
	}
	return a
}

func (n *neighbour) logLatencies() {
	n.t.Helper()
	for what, waits := range n.waits {
		slices.Sort(waits)
		n.t.Logf("%s: %d requests, p50 %s, p99 %s", what, len(waits), waits[len(waits)/2], waits[len(waits)*99/100])
	}
}
