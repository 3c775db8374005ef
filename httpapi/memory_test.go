package httpapi_test

import (
	"bufio"
	"cmp"
	"io"
	"maps"
	"net"
	"net/http"
	"net/http/httptest"
	"regexp"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/danielgtaylor/huma/v2"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/dev/demo"
	"github.com/notifyq/notifyq/internal/server/httpserver"
	"github.com/notifyq/notifyq/internal/server/standalone"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/reports"
	"github.com/notifyq/notifyq/users"
)

const (
	almighty     = "almighty-key-012345"
	vendorSecret = "vendor-secret-012345"
)

// fullServer has every route that takes a body.
type fullServer struct {
	*server
	people *users.Client
}

func serveEverything(t *testing.T, memory int64) fullServer {
	t.Helper()
	var s fullServer
	db := dbtest.New(t)
	s.server = serveOn(t, db, func(c *standalone.Config) {
		keys(t, almighty+":*:schedule+read+operate+users+tenants,"+neighbour+":neighbour:schedule")(c)
		var err error
		s.people, err = users.New(db.Pool, c.Client, users.Config{})
		require.NoError(t, err)
		secrets := []string{vendorSecret}
		c.Reports, err = reports.New(reports.Config{Client: c.Client, MailgunKeys: secrets, GenericTokens: secrets})
		require.NoError(t, err)
		c.Demo, err = demo.NewReceiver(db.Pool, demo.ReceiverConfig{Schema: db.Schema})
		require.NoError(t, err)
		c.Users = s.people
		c.Console = store.NewConsoleSessions(db.Pool, db.Schema)
		c.MaxMemoryBytes = memory
	})
	return s
}

// user stores a user, and returns the token and the path of the preference page.
func (s fullServer) user(t *testing.T, tenant, id string) (token, page string) {
	t.Helper()
	people := s.people.ForTenant(tenant)
	require.NoError(t, people.Put(t.Context(), users.User{ID: id}))
	token, err := people.Token(t.Context(), id, 0)
	require.NoError(t, err)
	page, err = people.PreferencesURL(t.Context(), id)
	require.NoError(t, err)
	return token, page
}

// caller returns a function that builds a route's request, with the credential that it needs.
func (s fullServer) caller(t *testing.T) func(pattern string, body io.Reader) *http.Request {
	token, page := s.user(t, "acme", "ann")
	named := strings.NewReplacer("/me/page/{link}", page, "{provider}", "generic", "{id}", "01890000-0000-7000-8000-000000000001", "{channel}", "EMAIL")
	wildcard := regexp.MustCompile(`\{.*?\}`)
	return func(pattern string, body io.Reader) *http.Request {
		method, path, _ := strings.Cut(wildcard.ReplaceAllString(named.Replace(pattern), "acme"), " ")
		credential := almighty
		if strings.HasPrefix(path, "/me/") {
			credential = token
		} else if strings.HasPrefix(path, "/reports/") {
			credential = vendorSecret
		}
		r := httptest.NewRequest(method, path, body)
		r.Header.Set("Authorization", "Bearer "+credential)
		r.Header.Set("Content-Type", "application/json")
		return r
	}
}

func TestEveryRouteStopsReadingWithinTheBudget(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	const budget = 128 << 10
	s, spaces := serveEverything(t, budget), strings.Repeat(" ", 1<<20)
	request := s.caller(t)
	for _, pattern := range s.serves.Patterns() {
		if pattern == "GET /me/stream" { // it never ends
			continue
		}
		body := strings.NewReader(spaces)
		r := request(pattern, body)
		r.ContentLength = -1
		s.serves.ServeHTTP(httptest.NewRecorder(), r)
		if read := len(spaces) - body.Len(); read > budget/2 {
			t.Errorf("%s read %d bytes", pattern, read)
		}
	}
}

func TestCallersWithoutAKeyCannotUseUpTheBudget(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serveEverything(t, 16<<20)
	large := strings.Repeat(" ", 1_000_000)
	stall := func(key, target string) map[int]int { // one at a time, so that the counts are exact
		total := map[int]int{}
		for range 10 {
			for outcome := range s.holdAs(t, key, 1, target, large).count() {
				total[outcome]++
			}
		}
		return total
	}
	ann, page := s.user(t, "acme", "ann")
	require.Equal(t, map[int]int{stuck: 2, http.StatusTooManyRequests: 8}, stall(ann, "PATCH /me/preferences"), "an eighth")
	require.Equal(t, map[int]int{http.StatusTooManyRequests: 10}, stall(ann, "POST /me/inbox/mark"))
	require.Zero(t, stall("", "POST "+page)[stuck])
	require.Equal(t, map[int]int{stuck: 3, http.StatusServiceUnavailable: 7}, stall("", "POST /reports/mailgun"), "a quarter of the rest")
	require.Equal(t, map[int]int{stuck: 2, http.StatusTooManyRequests: 8}, stall("", "POST /webhooks/mock"))

	s.schedule(t, body(), by(neighbour)...)
	ben, _ := s.user(t, "acme", "ben")
	require.Equal(t, http.StatusOK, s.get(t, "/me/inbox", by(ben)...).status)
	require.Equal(t, http.StatusOK, s.post(t, "/reports/generic", "[]", by(vendorSecret)...).status)
}

func TestUnreadResponsesStayWithinAUsersShare(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	const budget, requests = 8 << 10, 50
	s := serveEverything(t, budget)
	ann, _ := s.user(t, "acme", "ann")
	size := len(s.get(t, "/me/inbox", by(ann)...).body)
	became := s.holdAs(t, ann, requests, "GET /me/inbox", "").count()
	require.LessOrEqual(t, became[http.StatusOK]*size, budget/8)
	require.Equal(t, requests, became[http.StatusOK]+became[http.StatusTooManyRequests])
	s.schedule(t, body(), by(neighbour)...)
}

func TestSlowPublicBodiesCannotOccupyEveryConnection(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serveEverything(t, 0)
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	for _, path := range []string{"/unsubscribe/x", "/webhooks/mock", "/console/signin", "/reports/mailgun"} {
		listener, err := httpserver.Listen(t.Context(), "127.0.0.1:0")
		require.NoError(t, err)
		running.Go(func() {
			_ = httpserver.Run(t.Context(), s.serves, httpserver.Config{Listener: listener, MaxConnections: 1})
		})
		s.url = "http://" + listener.Addr().String()
		conn, err := net.Dial("tcp", listener.Addr().String())
		require.NoError(t, err)
		defer conn.Close()
		_, err = io.WriteString(conn, "POST "+path+" HTTP/1.1\r\nHost: x\r\nContent-Length: 9\r\nExpect: 100-continue\r\nContent-Type: "+
			cmp.Or(map[string]string{"/console/signin": "application/x-www-form-urlencoded"}[path], "application/json")+"\r\n\r\n")
		require.NoError(t, err)
		line, err := bufio.NewReader(conn).ReadString('\n')
		require.NoError(t, err)
		require.Contains(t, line, "100 Continue", "%s must be waiting for its body", path)
		s.schedule(t, body("idempotencyKey", strconv.Quote(path)), by(neighbour)...)
	}
}

// Closing the connection would cancel the request, and mail providers do not repeat a one-click unsubscribe.
func TestPublicRequestIsNotEvictedAfterItsBodyIsRead(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	read, finish := make(chan struct{}), make(chan struct{})
	s := serveOn(t, dbtest.New(t), func(c *standalone.Config) {
		c.Reports = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			_, _ = httpserver.ReadSmallBody(w, r)
			close(read)
			<-finish
		})
	})
	var running sync.WaitGroup
	t.Cleanup(running.Wait)
	listener, err := httpserver.Listen(t.Context(), "127.0.0.1:0")
	require.NoError(t, err)
	running.Go(func() {
		_ = httpserver.Run(t.Context(), s.serves, httpserver.Config{Listener: listener, MaxConnections: 1})
	})
	first, err := net.Dial("tcp", listener.Addr().String())
	require.NoError(t, err)
	defer first.Close()
	_, err = io.WriteString(first, "POST /reports/generic HTTP/1.1\r\nHost: x\r\nContent-Length: 2\r\n\r\n[]")
	require.NoError(t, err)
	<-read
	second, err := net.Dial("tcp", listener.Addr().String())
	require.NoError(t, err)
	defer second.Close()
	running.Go(func() {
		_, _ = io.Copy(io.Discard, second) // until it is closed
		close(finish)
	})
	line, err := bufio.NewReader(first).ReadString('\n')
	require.NoError(t, err)
	require.Contains(t, line, "200 OK")
}

// repeated returns about size bytes of elements, in which # stands for a number.
func repeated(element string, size int) string {
	var text strings.Builder
	for i := 0; text.Len() < size; i++ {
		text.WriteString(strings.Replace(element, "#", strconv.FormatInt(int64(i), 36), 1) + ",")
	}
	return strings.TrimSuffix(text.String(), ",")
}

// crowded returns a body for each array or object that a schema allows, in which that value has very many tiny entries.
func crowded(registry huma.Registry, s *huma.Schema, size int) (bodies []string) {
	if s.Ref != "" {
		s = registry.SchemaFromRef(s.Ref)
	}
	if s.Type == huma.TypeArray {
		for _, element := range []string{`0`, `""`, `{}`} {
			bodies = append(bodies, "["+repeated(element, size)+"]")
		}
		for _, inner := range crowded(registry, s.Items, size) {
			bodies = append(bodies, "["+inner+"]")
		}
	} else if s.Type == "" || s.Type == huma.TypeObject {
		bodies = append(bodies, "{"+repeated(`"#":0`, size)+"}")
	}
	for _, name := range slices.Sorted(maps.Keys(s.Properties)) {
		for _, inner := range crowded(registry, s.Properties[name], size) {
			bodies = append(bodies, `{"`+name+`":`+inner+"}")
		}
	}
	return bodies
}

// It counts the allocations of the whole process, so it is not parallel.
func TestLongListOfPreferencesIsRefusedBeforeItIsAllocated(t *testing.T) {
	level.Slow(t)
	s, text := serveEverything(t, 0), `{"preferences":[`+repeated("0", 1_000_000)+"]}"
	status, allocated := s.measure(s.caller(t)("PATCH /me/preferences", strings.NewReader(text)))
	require.Equal(t, http.StatusBadRequest, status)
	require.Less(t, allocated, 4*len(text))
}

// measure serves a request, and returns its status and the bytes that the process allocated meanwhile.
func (s fullServer) measure(r *http.Request) (status, allocated int) {
	var before, after runtime.MemStats
	w := httptest.NewRecorder()
	runtime.ReadMemStats(&before)
	s.serves.ServeHTTP(w, r)
	runtime.ReadMemStats(&after)
	return w.Code, int(after.TotalAlloc - before.TotalAlloc)
}

// It counts the allocations of the whole process, so it is not parallel.
func TestSystemDecodingAllocatesAFewTimesTheBody(t *testing.T) {
	level.Slow(t)
	const size, most = 120 << 10, 10
	s := serveEverything(t, 0)
	request := s.caller(t)
	document := s.serves.OpenAPI()
	tried := 0
	allocated := func(pattern, body string) int {
		status, n := s.measure(request(pattern, strings.NewReader(body)))
		require.NotContains(t, []int{http.StatusUnauthorized, http.StatusForbidden, http.StatusRequestEntityTooLarge}, status, pattern)
		return n
	}
	for path, item := range document.Paths {
		for _, op := range []*huma.Operation{item.Post, item.Put, item.Patch, item.Delete} {
			if op == nil || op.RequestBody == nil || op.RequestBody.Content["application/json"] == nil {
				continue
			}
			pattern := op.Method + " " + path
			for _, body := range crowded(document.Components.Schemas, op.RequestBody.Content["application/json"].Schema, size) {
				tried++
				// The first request may also open a connection or fill a cache.
				if allocated(pattern, body) > most*size {
					if n := allocated(pattern, body); n > most*size {
						t.Errorf("%s allocates %d times its body: %.50s", pattern, n/size, body)
					}
				}
			}
		}
	}
	require.Greater(t, tried, 100)
}
