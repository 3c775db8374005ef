package main

import (
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/emersion/go-sasl"
	gosmtp "github.com/emersion/go-smtp"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

const password = "the customer's password"

func TestMain(m *testing.M) {
	dbtest.ExtendTimeouts()
	dbtest.Main(m)
}

func TestCustomerUsesItsServerAndSuppressesOnlyItsRecipients(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	token := f.save("acme", nil, http.StatusOK)
	boltsToken := f.save("bolt", nil, http.StatusOK)
	f.startWorker()

	require.Equal(t, "_tenant", f.send("acme", notifyq.StatusSent).Provider)
	globex := f.send("globex", notifyq.StatusSent)
	require.Equal(t, "shared", globex.Provider)
	require.EqualValues(t, 3, f.mails.Load(), "two are test mails")

	const byAddress = `{"kind":"bounced","channel":"EMAIL","address":"ann@example.test"}`
	byJob := fmt.Sprintf(`{"kind":"complained","jobId":%q}`, globex.ID)
	f.report("acme", boltsToken, byAddress, http.StatusUnauthorized)
	f.report("globex", token, byAddress, http.StatusUnauthorized)
	require.Contains(t, f.report("acme", token, byJob, http.StatusOK), `"stored":0`)
	require.Contains(t, f.report("acme", token, byAddress, http.StatusOK), `"stored":1`)

	require.Equal(t, notifyq.ReasonSuppressed, f.send("acme", notifyq.StatusCancelled).Reason)
	for _, tenant := range []string{"bolt", "globex", ""} {
		f.send(tenant, notifyq.StatusSent)
	}
}

func TestPrivateHostGetsNoConnection(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	f.save("acme", nil, http.StatusOK)

	// The host is no longer allowed, as after a change of its DNS record.
	f.guard.AllowCIDRs = nil
	f.sessions.Store(0)
	require.Contains(t, f.save("bolt", nil, http.StatusUnprocessableEntity), "public")
	f.startWorker()

	job := f.sendUntil("acme", func(job notifyq.Job) bool { return job.LastError != "" })
	require.Contains(t, job.LastError, "public")
	require.Equal(t, "_tenant", job.Provider)
	require.Zero(t, f.sessions.Load())
}

func TestSettingsAreChecked(t *testing.T) {
	t.Parallel()
	f := newFixture(t)
	const refused = http.StatusUnprocessableEntity

	require.Contains(t, f.save("acme", url.Values{"port": {"5432"}}, refused), "port")
	require.Contains(t, f.save("acme", url.Values{"host": {"smtp://mail.example?tls=none"}}, refused), "Host")
	for _, port := range []int{25, 465, 587, 2525} {
		_, err := f.newProvider(account{host: "mail.example", port: port, from: "a@acme.example"})
		require.NoError(t, err)
	}

	token := f.save("acme", url.Values{"host": {"127.0.0.1 "}, "from": {"Acme <a@acme.example>"}}, http.StatusOK)
	require.Contains(t, f.save("acme", url.Values{"host": {"other.example"}, "password": {""}}, refused), "password")
	require.Equal(t, token, f.save("acme", url.Values{"from": {"news@acme.example"}, "password": {""}}, http.StatusOK))

	before := f.sessions.Load()
	require.Contains(t, f.save("acme", url.Values{"password": {password + " "}}, refused), "the test mail failed")
	require.Equal(t, before+1, f.sessions.Load(), "a wrong password is tried once")

	stored, err := f.findAccount(t.Context(), "acme")
	require.NoError(t, err)
	require.Equal(t, "127.0.0.1", stored.host)
	require.Equal(t, "news@acme.example", stored.from)
	require.Equal(t, password, stored.password)
}

// fixture is the service with a database and a customer's mail server.
type fixture struct {
	*service
	t        *testing.T
	port     int
	sessions atomic.Int64
	mails    atomic.Int64
}

func newFixture(t *testing.T) *fixture {
	pool, err := pgxpool.New(t.Context(), dbtest.NewDatabase(t)) // not a schema, because the program uses the default one
	require.NoError(t, err)
	t.Cleanup(pool.Close)

	s, err := newService(t.Context(), pool, dbtest.WithMargins(notifyq.ClientConfig{}))
	require.NoError(t, err)

	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { listener.Close() })

	f := &fixture{service: s, t: t, port: listener.Addr().(*net.TCPAddr).Port}
	s.ports = append(s.ports, f.port)
	f.guard.AllowCIDRs = []netip.Prefix{netip.MustParsePrefix("127.0.0.1/32")}

	server := gosmtp.NewServer(gosmtp.BackendFunc(func(*gosmtp.Conn) (gosmtp.Session, error) {
		f.sessions.Add(1)
		return &mailSession{mails: &f.mails}, nil
	}))
	server.AllowInsecureAuth = true
	go func() { _ = server.Serve(listener) }()
	t.Cleanup(func() { server.Close() })
	return f
}

func (f *fixture) startWorker() {
	shared := func(context.Context, notifyq.Delivery) (notifyq.Receipt, error) { return notifyq.Receipt{}, nil }
	worker, err := f.newWorker(notifyq.ProviderFunc(shared))
	require.NoError(f.t, err)

	done := make(chan error, 1)
	go func() { done <- worker.Run(f.t.Context()) }()
	f.t.Cleanup(func() { assert.NoError(f.t, <-done) })
}

// save submits the settings of the fixture's mail server, with changes.
func (f *fixture) save(tenant string, changes url.Values, status int) string {
	f.t.Helper()
	form := url.Values{
		"host":     {"127.0.0.1"},
		"port":     {strconv.Itoa(f.port)},
		"username": {"mailer"},
		"password": {password},
		"from":     {"no-reply@acme.example"},
	}
	for name := range changes {
		form.Set(name, changes.Get(name))
	}

	r := httptest.NewRequest(http.MethodPut, "/settings/"+tenant+"/smtp", strings.NewReader(form.Encode()))
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	return f.serve(r, status)
}

func (f *fixture) report(tenant, token, body string, status int) string {
	f.t.Helper()
	r := httptest.NewRequest(http.MethodPost, "/reports/"+tenant+"/generic", strings.NewReader(body))
	r.Header.Set("Content-Type", "application/json")
	r.Header.Set("Authorization", "Bearer "+token)
	return f.serve(r, status)
}

func (f *fixture) serve(r *http.Request, status int) string {
	f.t.Helper()
	w := httptest.NewRecorder()
	f.routes().ServeHTTP(w, r)
	require.Equal(f.t, status, w.Code, w.Body.String())
	return w.Body.String()
}

// send schedules a mail to Ann, and requires that it ends with a status.
func (f *fixture) send(tenant string, status notifyq.Status) notifyq.Job {
	f.t.Helper()
	job := f.sendUntil(tenant, func(job notifyq.Job) bool {
		return job.Status != notifyq.StatusPending && job.Status != notifyq.StatusProcessing
	})
	require.Equal(f.t, status, job.Status, "tenant %q", tenant)
	return job
}

func (f *fixture) sendUntil(tenant string, done func(notifyq.Job) bool) (job notifyq.Job) {
	f.t.Helper()
	scheduled, err := f.client.Schedule(f.t.Context(), notifyq.Notification{
		IdempotencyKey: rand.Text(),
		Tenant:         tenant,
		Channel:        notifyq.ChannelEmail,
		Recipient:      "ann@example.test",
		Payload:        []byte(`{"subject":"Hello","text":"Hello"}`),
	})
	require.NoError(f.t, err)

	require.Eventually(f.t, func() bool {
		job, err = f.client.Get(f.t.Context(), scheduled.ID)
		return err == nil && done(job)
	}, 2*time.Minute, 20*time.Millisecond)
	return job
}

// mailSession accepts mail only after a login.
type mailSession struct {
	mails    *atomic.Int64
	loggedIn bool
}

func (*mailSession) AuthMechanisms() []string               { return []string{sasl.Plain} }
func (*mailSession) Mail(string, *gosmtp.MailOptions) error { return nil }
func (*mailSession) Rcpt(string, *gosmtp.RcptOptions) error { return nil }
func (*mailSession) Reset()                                 {}
func (*mailSession) Logout() error                          { return nil }

func (m *mailSession) Auth(string) (sasl.Server, error) {
	return sasl.NewPlainServer(func(_, _, given string) error {
		m.loggedIn = given == password
		return nil
	}), nil
}

func (m *mailSession) Data(io.Reader) error {
	if !m.loggedIn {
		return gosmtp.ErrAuthRequired
	}

	m.mails.Add(1)
	return nil
}
