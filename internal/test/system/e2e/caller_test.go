package e2e_test

import (
	"encoding/json"
	"fmt"
	"io"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// caller is an HTTP client for one process. Its API key may be empty.
type caller struct {
	t    *testing.T
	base string
	key  string
	http *http.Client
}

// as returns an API caller with a key.
func (s *system) as(key string) *caller {
	c := s.probe(s.api)
	c.key = key
	return c
}

// probe returns a keyless caller for any process.
func (s *system) probe(p *process) *caller { return newCaller(s.t, p.base()) }

func newCaller(t *testing.T, base string) *caller {
	transport := &http.Transport{MaxIdleConnsPerHost: 32}
	t.Cleanup(transport.CloseIdleConnections)
	return &caller{t: t, base: base, http: &http.Client{Transport: transport, Timeout: patience}}
}

// httpResponse is a response whose body has been read.
type httpResponse struct {
	t      *testing.T
	status int
	header http.Header
	body   string
}

// try sends a request that may fail. Headers alternate between name and value.
func (c *caller) try(method, target, body string, headers ...string) (httpResponse, error) {
	r, err := http.NewRequestWithContext(c.t.Context(), method, c.base+target, strings.NewReader(body))
	if err != nil {
		return httpResponse{}, err
	}
	if body != "" {
		r.Header.Set("Content-Type", "application/json")
	}
	if c.key != "" {
		r.Header.Set("Authorization", "Bearer "+c.key)
	}
	for pair := range slices.Chunk(headers, 2) {
		r.Header.Set(pair[0], pair[1])
	}
	response, err := c.http.Do(r)
	if err != nil {
		return httpResponse{}, err
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	return httpResponse{c.t, response.StatusCode, response.Header, string(text)}, err
}

func (c *caller) do(method, target, body string, headers ...string) httpResponse {
	c.t.Helper()
	a, err := c.try(method, target, body, headers...)
	require.NoError(c.t, err)
	return a
}

func (c *caller) get(target string, headers ...string) httpResponse {
	c.t.Helper()
	return c.do(http.MethodGet, target, "", headers...)
}

func (c *caller) post(target, body string) httpResponse {
	c.t.Helper()
	return c.do(http.MethodPost, target, body)
}

// postLarge tries up to three times, because storing megabytes can exceed the API's database timeout on a busy machine.
func (c *caller) postLarge(target, body string) (a httpResponse, err error) {
	for range 3 {
		if a, err = c.try(http.MethodPost, target, body); !strings.Contains(a.body, `"code":"database_unavailable"`) {
			break
		}
	}
	return a, err
}

func (c *caller) delete(target string) httpResponse {
	c.t.Helper()
	return c.do(http.MethodDelete, target, "")
}

// want fails the test unless the response has this status.
func (a httpResponse) want(status int) httpResponse {
	a.t.Helper()
	require.Equal(a.t, status, a.status, a.body)
	return a
}

// refused fails the test unless the response is a problem with this status and code.
func (a httpResponse) refused(status int, code string) httpResponse {
	a.t.Helper()
	a.want(status)
	require.Equal(a.t, "application/problem+json", a.header.Get("Content-Type"))
	var problem struct{ Code, RequestID string }
	a.into(&problem)
	require.Equal(a.t, code, problem.Code, a.body)
	require.Equal(a.t, a.header.Get("X-Request-ID"), problem.RequestID)
	return a
}

func (a httpResponse) into(target any) {
	a.t.Helper()
	require.NoError(a.t, json.Unmarshal([]byte(a.body), target), a.body)
}

// job is a job in an API response.
type job struct {
	ID, Status, Tenant, Recipient, Channel, Priority                string
	AttemptCount, MaxAttempts, RedriveCount                         int
	LastError, Reason, ProviderID                                   *string
	ScheduledAt                                                     time.Time
	NextAttemptAt, SentAt, FailedAt, DeadLetteredAt, LastRedrivenAt *time.Time
}

func (a httpResponse) job() (j job) {
	a.t.Helper()
	a.into(&j)
	return j
}

type page struct {
	Items      []job
	NextCursor *string
}

// notification returns a request body. By default the channel is EMAIL and the idempotency key is the recipient.
func notification(recipient string, members ...string) string {
	members = append([]string{fmt.Sprintf(`"recipient":%q`, recipient)}, members...)
	for name, value := range map[string]string{
		"idempotencyKey": strconv.Quote(recipient), "channel": `"EMAIL"`, "payload": `{"text":"hello"}`,
	} {
		given := func(member string) bool { return strings.HasPrefix(member, `"`+name+`"`) }
		if !slices.ContainsFunc(members, given) {
			members = append(members, fmt.Sprintf("%q:%s", name, value))
		}
	}
	return "{" + strings.Join(members, ",") + "}"
}

// schedule stores one.
func (c *caller) schedule(recipient string, members ...string) job {
	c.t.Helper()
	return c.post("/notifications", notification(recipient, members...)).want(http.StatusCreated).job()
}

func (c *caller) job(id string) job {
	c.t.Helper()
	return c.get("/notifications/" + id).want(http.StatusOK).job()
}

// ends waits until a job has a status.
func (c *caller) ends(id, status string) (j job) {
	c.t.Helper()
	until(c.t, "job "+id+" becomes "+status, func() bool {
		j = c.job(id)
		return j.Status == status
	})
	return j
}

// attempt is an attempt in an API response.
type attempt struct {
	RedriveCount, Number int
	Class                string
	Error, Worker        *string
}

func (c *caller) attempts(id string) []attempt {
	c.t.Helper()
	var list struct{ Items []attempt }
	c.get("/notifications/" + id + "/attempts").want(http.StatusOK).into(&list)
	return list.Items
}

// shows waits until one of these codes is among the causes of a job.
func (c *caller) shows(id string, any ...string) {
	c.t.Helper()
	until(c.t, "job "+id+" is "+strings.Join(any, " or "), func() bool {
		var e struct{ Causes []struct{ Code string } }
		c.get("/notifications/" + id + "/explain").want(http.StatusOK).into(&e)
		for _, cause := range e.Causes {
			if slices.Contains(any, cause.Code) {
				return true
			}
		}
		return false
	})
}
