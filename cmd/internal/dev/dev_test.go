package dev

import (
	"bytes"
	"context"
	"errors"
	"net"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/cmd/internal/app"
	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

func TestMain(m *testing.M) {
	dbtest.ExtendTimeouts()
	dbtest.Main(m)
}

const patience = 2 * time.Minute

// output is written by -dev and read by a test.
type output struct {
	mu   sync.Mutex
	text bytes.Buffer
}

func (o *output) Write(b []byte) (int, error) {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.Write(b)
}

func (o *output) String() string {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.text.String()
}

// running is a started -dev.
type running struct {
	screen, log output
	stop        context.CancelFunc
	ended       chan error
}

// run starts -dev on a test's schema, as if an earlier run had created it.
func run(t *testing.T, db *dbtest.DB, environ ...string) *running {
	t.Helper()
	_, err := db.Pool.Exec(t.Context(), "create table if not exists "+db.Schema+"."+markerTable+" ()")
	require.NoError(t, err)
	return launch(t, db, environ...)
}

// launch starts -dev on a test's schema.
func launch(t *testing.T, db *dbtest.DB, environ ...string) *running {
	t.Helper()
	s, err := settings.Load(append([]string{
		"DATABASE_URL=" + db.URL, "DATABASE_SCHEMA=" + db.Schema, "PORT=0", "WORKER_POLL_INTERVAL_MS=20", "WEBHOOK_POLL_INTERVAL_MS=20",
	}, environ...), settings.Options{Role: settings.RoleAPI, Dev: true})
	require.NoError(t, err)
	ctx, stop := context.WithCancel(t.Context())
	r := &running{stop: stop, ended: make(chan error, 1)}
	done := make(chan struct{})
	go func() {
		defer close(done)
		r.ended <- Run(ctx, app.Development{Settings: s, Stdout: &r.screen, Stderr: &r.log, Margins: dbtest.Margins()})
	}()
	t.Cleanup(func() {
		stop()
		<-done
	})
	return r
}

func (r *running) end(t *testing.T) error {
	t.Helper()
	r.stop()
	select {
	case err := <-r.ended:
		return err
	case <-time.After(patience):
		t.Fatal("it does not end")
		return nil
	}
}

// shows waits for something on the screen, or in the log.
func (r *running) shows(t *testing.T, text string) {
	t.Helper()
	require.Eventually(t, func() bool { return strings.Contains(r.screen.String()+r.log.String(), text) }, patience,
		5*time.Millisecond, text)
}

func newClient(t *testing.T, db *dbtest.DB) *notifyq.Client {
	t.Helper()
	client, err := notifyq.NewClient(db.Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: db.Schema}))
	require.NoError(t, err)
	return client
}

func schedule(t *testing.T, db *dbtest.DB) notifyq.Job {
	t.Helper()
	made, err := newClient(t, db).Schedule(t.Context(), notifyq.Notification{
		IdempotencyKey: "k", Recipient: "ann@example.com", Channel: notifyq.ChannelEmail, Payload: []byte(`1`),
	})
	require.NoError(t, err)
	return made.Job
}

func TestProvidedDatabaseIsNamedAndKept(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	r := run(t, db)
	r.shows(t, "notifyq is running, with a mock provider and a demo webhook endpoint.")
	at := db.Pool.Config().ConnConfig
	require.Contains(t, r.screen.String(), "database "+at.Database+" at ")
	require.Contains(t, r.screen.String(), "schema "+db.Schema)
	require.NotContains(t, r.screen.String(), at.Password)
	require.NoError(t, r.end(t))
	require.Contains(t, r.screen.String(), "data remains")
	require.NotContains(t, r.screen.String(), "was deleted")

	job := schedule(t, db) // the next run finishes leftover jobs
	again := run(t, db)
	again.shows(t, "notifyq is running")
	require.Eventually(t, func() bool {
		got, err := newClient(t, db).Get(t.Context(), job.ID)
		return err == nil && got.Status == notifyq.StatusSent
	}, patience, 5*time.Millisecond)
	require.NoError(t, again.end(t))
}

func TestReadyWhenTheWelcomeScreenAppears(t *testing.T) {
	t.Parallel()
	r := run(t, dbtest.New(t))
	r.shows(t, "Ctrl-C")
	_, rest, _ := strings.Cut(r.screen.String(), "curl -sS ")
	base, _, _ := strings.Cut(rest, "/notifications")
	require.Contains(t, r.log.String(), "worker.started")
	req, err := http.NewRequestWithContext(t.Context(), http.MethodGet, base+"/readyz", nil)
	require.NoError(t, err)
	resp, err := (&http.Transport{DisableKeepAlives: true}).RoundTrip(req)
	require.NoError(t, err)
	require.NoError(t, resp.Body.Close())
	require.Equal(t, http.StatusOK, resp.StatusCode)
}

func TestFailedStartShowsNoWelcomeScreen(t *testing.T) {
	t.Parallel()
	taken := httptest.NewServer(http.NotFoundHandler())
	defer taken.Close()
	_, port, err := net.SplitHostPort(taken.Listener.Addr().String())
	require.NoError(t, err)
	r := run(t, dbtest.New(t), "METRICS_PORT="+port)
	require.ErrorContains(t, <-r.ended, "METRICS_PORT")
	require.NotContains(t, r.screen.String(), "is running")
}

func TestWildcardHostPrintsReachableAddress(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	const key = "dev-key-0123456789"
	r := run(t, db, "HOST=0.0.0.0", "API_KEYS="+key+":*:schedule+read+operate")
	r.shows(t, "/readyz")
	_, rest, _ := strings.Cut(r.screen.String(), "curl -sS ")
	base, _, _ := strings.Cut(rest, "/notifications")
	require.True(t, strings.HasPrefix(base, "http://127.0.0.1:"), base)
	body := `{"idempotencyKey":"k","recipient":"ann@example.com","channel":"EMAIL","payload":1}`
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, base+"/notifications", strings.NewReader(body))
	require.NoError(t, err)
	req.Header.Set("Content-Type", "application/json")
	req.Header.Set("Authorization", "Bearer "+key)
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	resp, err := client.Do(req)
	require.NoError(t, err)
	require.NoError(t, resp.Body.Close())
	require.Equal(t, http.StatusCreated, resp.StatusCode)
	r.shows(t, "demo.received") // over its own webhook
	require.NoError(t, r.end(t))
}

func TestOwnAddressCanBeCalled(t *testing.T) {
	t.Parallel()
	for _, c := range [][3]string{
		{"127.0.0.1", "127.0.0.1:3000", "127.0.0.1:3000"},
		{"localhost", "127.0.0.1:3000", "127.0.0.1:3000"},
		{"0.0.0.0", "[::]:3000", "127.0.0.1:3000"},
		{"0.0.0.0", "0.0.0.0:3000", "127.0.0.1:3000"},
		{"::", "[::]:3000", "[::1]:3000"},
		{"every.example", "[::]:3000", "[::1]:3000"},
		{"10.1.2.3", "10.1.2.3:80", "10.1.2.3:80"},
		{"::1", "[::1]:80", "[::1]:80"},
	} {
		at := net.TCPAddrFromAddrPort(netip.MustParseAddrPort(c[1]))
		require.Equal(t, c[2], ownAddress(c[0], at).String(), c)
	}
}

func TestWelcomeScreenMatchesSettings(t *testing.T) {
	t.Parallel()
	const base = "http://127.0.0.1:3000"
	var w bytes.Buffer
	require.Equal(t, "the providers ses, twilio, which send real notifications,", describeProviders(settings.Settings{
		Provider: settings.ProviderMock, Own: map[notifyq.Channel]settings.Own{"EMAIL": {Provider: "ses"}, "SMS": {Provider: "twilio"}},
	}))
	screen{&w}.printWelcome(settings.Settings{Provider: settings.ProviderSMTP, WebhookURL: "https://shop.example/hook"}, base, false)
	require.Contains(t, w.String(), "with the smtp provider, which sends real notifications, and the webhook endpoint at WEBHOOK_URL.")
	require.NotContains(t, w.String(), "mock")
	require.NotContains(t, w.String(), "/docs")
	require.NotContains(t, w.String(), "shop.example")
	require.NotContains(t, w.String(), "/console")
	screen{&w}.printWelcome(settings.Settings{Console: true}, base, false)
	require.Contains(t, w.String(), "Web console: "+base+"/console/\n")

	for text, how := range map[string]struct {
		own bool
		err error
	}{"was deleted": {own: true}, "data remains": {}, "": {own: true, err: errors.New("stuck")}} {
		w.Reset()
		screen{&w}.printStopped(how.own, how.err)
		require.Contains(t, w.String(), text)
		require.Equal(t, text == "", w.Len() == 0)
	}
}
