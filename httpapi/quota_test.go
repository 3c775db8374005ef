package httpapi_test

import (
	"context"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/httpapi"
	"github.com/notifyq/notifyq/internal/server/standalone"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
)

// Two tenants: a greedy one and its neighbour.
const (
	greedy    = "greedy-key-0123456"
	neighbour = "neighbour-key-0123"
	bothKeys  = greedy + ":greedy:schedule+read+operate," + neighbour + ":neighbour:schedule+read+operate"
)

// by returns a key's request header.
func by(key string) []string { return []string{"Authorization", "Bearer " + key} }

func serveBoth(t *testing.T, change func(*standalone.Config)) *server {
	t.Helper()
	return serve(t, func(c *standalone.Config) {
		keys(t, bothKeys)(c)
		if change != nil {
			change(c)
		}
	})
}

// batchOf is a batch of at least this many bytes.
func batchOf(bytes int) string {
	one := body("idempotencyKey", `"large"`, "payload", `"`+strings.Repeat("x", 60<<10)+`"`)
	return `{"notifications":[` + strings.Repeat(one+",", bytes/len(one)) + one + `]}`
}

// held is a set of requests, by default the greedy tenant's, that block until the test ends. Each reports its outcome once.
type held struct {
	became chan int // the response status, or stuck
	over   chan struct{}
	all    sync.WaitGroup
}

// stuck is a request whose body never ends.
const stuck = 0

func (s *server) hold(t *testing.T, count int, target, text string) *held {
	t.Helper()
	return s.holdAs(t, greedy, count, target, text)
}

func (s *server) holdAs(t *testing.T, key string, count int, target, text string) *held {
	t.Helper()
	h := &held{became: make(chan int, 2*count), over: make(chan struct{})}
	t.Cleanup(func() {
		close(h.over)
		h.all.Wait()
	})
	method, path, _ := strings.Cut(target, " ")
	for range count {
		r := httptest.NewRequest(method, path, &endless{text: strings.NewReader(text), in: h})
		r.Header.Set("Authorization", "Bearer "+key)
		r.ContentLength = 0
		if text != "" {
			r.Header.Set("Content-Type", "application/json")
			r.ContentLength = int64(len(text)) + 1
		}
		h.all.Go(func() { s.serves.ServeHTTP(&unread{ResponseRecorder: httptest.NewRecorder(), in: h}, r) })
	}
	return h
}

// count waits for every request's outcome and returns the number of each.
func (h *held) count() map[int]int {
	count := map[int]int{}
	for range cap(h.became) / 2 {
		count[<-h.became]++
	}
	return count
}

// endless is a body that lacks its last byte.
type endless struct {
	text *strings.Reader
	in   *held
}

func (e *endless) Read(p []byte) (int, error) {
	if e.text.Len() > 0 {
		return e.text.Read(p)
	}
	e.in.became <- stuck
	<-e.in.over
	return 0, io.ErrUnexpectedEOF
}

// unread is a client that does not read its response.
type unread struct {
	*httptest.ResponseRecorder
	in       *held
	reported bool
}

func (u *unread) Write(b []byte) (int, error) {
	select {
	case <-u.in.over:
		return 0, io.ErrClosedPipe
	default:
	}
	if !u.reported { // a page is written in pieces
		u.reported = true
		u.in.became <- u.Code
	}
	if u.Code == http.StatusOK {
		<-u.in.over
	}
	return len(b), nil
}

func TestStalledBodiesStayWithinQuota(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serveBoth(t, func(c *standalone.Config) { c.MaxMemoryBytes = 1 << 20 })
	text := body("payload", `"`+strings.Repeat("x", 60<<10)+`"`)
	became := s.hold(t, 100, "POST /notifications", text).count()
	require.Equal(t, map[int]int{stuck: 8, http.StatusTooManyRequests: 92}, became)
	a := s.post(t, "/notifications", text, by(greedy)...)
	a.requireProblem(t, http.StatusTooManyRequests, "too_many_requests")
	require.Equal(t, "2", a.header.Get("Retry-After"))
	s.schedule(t, text, by(neighbour)...)
}

func TestUnreadResponsesStayWithinQuota(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serveBoth(t, func(c *standalone.Config) { c.MaxMemoryBytes = 16 << 20 })
	for _, key := range []string{greedy, neighbour} {
		s.fill(t, 1000, by(key)...)
	}
	const list = "/notifications?limit=1000"
	size := len(s.get(t, list, by(neighbour)...).body)
	became := s.hold(t, 50, "GET "+list, "").count()
	require.Equal(t, 50, became[http.StatusOK]+became[http.StatusTooManyRequests], "%v", became)
	require.LessOrEqual(t, became[http.StatusOK]*size, 8<<20)
	require.NotZero(t, became[http.StatusOK])
	require.Equal(t, http.StatusOK, s.get(t, list, by(neighbour)...).status)
}

func TestSlowBatchesDoNotStarveOthers(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serveBoth(t, nil)
	became := s.hold(t, 4, "POST /notifications/batch", batchOf(httpapi.MaxBatchBytes-100<<10)).count()
	require.Equal(t, map[int]int{stuck: 4}, became)
	a := s.post(t, "/notifications/batch", batchOf(1600<<10), by(neighbour)...)
	require.Equal(t, http.StatusOK, a.status, a.body)
}

// A lock slows the calls. Calls waiting for a slot cannot be observed, so the neighbour sends several requests.
func TestSlowCallsDoNotTakeAllConnections(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serveBoth(t, nil)
	s.schedule(t, body(), by(neighbour)...)
	other := poolOf(t, s.db.Pool.Config().Copy())
	tx, err := other.Begin(t.Context())
	require.NoError(t, err)
	var slow sync.WaitGroup
	defer slow.Wait()
	defer tx.Rollback(context.WithoutCancel(t.Context()))
	_, err = tx.Exec(t.Context(), "lock table "+s.db.Schema+".operations in access exclusive mode")
	require.NoError(t, err)
	for range 12 {
		slow.Go(func() { _ = s.post(t, "/notifications/01890000-0000-7000-8000-000000000001/retry", "", by(greedy)...) })
	}
	require.Eventually(t, func() bool {
		var waiting int
		err := other.QueryRow(t.Context(), "select count(*) from "+dbtest.Locks+" where not granted and relation = $1::regclass",
			s.db.Schema+".operations").Scan(&waiting)
		return err == nil && waiting >= 3
	}, time.Minute, time.Millisecond)
	for range 30 {
		a := s.get(t, "/notifications", by(neighbour)...)
		require.Equal(t, http.StatusOK, a.status, a.body)
	}
}

func TestConcurrentRequestsAreLimitedPerKey(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, func(c *standalone.Config) {
		keys(t, strings.Replace(bothKeys, ":greedy:", ":*:", 1))(c) // for /metrics
		c.MaxRequests = 4
		everything(c)
	})
	became := s.hold(t, 3, "POST /notifications", "{").count()
	require.Equal(t, map[int]int{stuck: 2, http.StatusTooManyRequests: 1}, became)
	s.get(t, "/notifications", by(greedy)...).requireProblem(t, http.StatusTooManyRequests, "too_many_requests")
	require.Equal(t, http.StatusOK, s.get(t, "/notifications", by(neighbour)...).status)
	for _, target := range []string{"/livez", "/readyz", "/health", "/metrics"} {
		require.Equal(t, http.StatusOK, s.get(t, target, by(greedy)...).status)
	}
}

// Ordinary concurrency must work with the default limits, even on a slow machine.
func TestConcurrentCallsSucceedWithDefaultLimits(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serveBoth(t, func(c *standalone.Config) { c.Timeout = 5 * time.Minute })
	s.fill(t, 1000, by(greedy)...)
	statuses := make(chan int, 550)
	for i := range 500 {
		go func() {
			single := body("idempotencyKey", strconv.Quote("single"+strconv.Itoa(i)))
			statuses <- s.post(t, "/notifications", single, by(greedy)...).status
		}()
	}
	for range 50 {
		go func() { statuses <- s.get(t, "/notifications?limit=1000", by(greedy)...).status }()
	}
	count := map[int]int{}
	for range cap(statuses) {
		count[<-statuses]++
	}
	require.Equal(t, map[int]int{http.StatusCreated: 500, http.StatusOK: 50}, count)
}

func TestSystemOneConnectionIsEnough(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	cfg := db.Pool.Config().Copy()
	cfg.MaxConns = 1
	cfg.MinConns = 0
	cfg.MinIdleConns = 0
	s := serveOn(t, withPool(db, poolOf(t, cfg)), func(c *standalone.Config) { c.PoolSize, c.Timeout = 1, time.Minute })
	id := s.made(t, "first", "ok", "delaySeconds", "60")
	var all sync.WaitGroup
	for _, c := range append(everyCall(id), everyCall(id)...) {
		all.Go(func() {
			if a := s.call(t, c); a.status >= http.StatusTooManyRequests {
				t.Errorf("%s: %s", c, a.body)
			}
		})
	}
	all.Wait()
	require.Equal(t, http.StatusOK, s.post(t, "/notifications/batch", batchOf(httpapi.MaxBatchBytes-100<<10)).status)
}

// poolOf is a pool that lives as long as the test.
func poolOf(t *testing.T, cfg *pgxpool.Config) *pgxpool.Pool {
	t.Helper()
	pool, err := pgxpool.NewWithConfig(t.Context(), cfg)
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	return pool
}

// withPool returns db with another pool.
func withPool(db *dbtest.DB, pool *pgxpool.Pool) *dbtest.DB {
	other := *db
	other.Pool = pool
	return &other
}
