package app

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/http"
	"net/netip"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
)

// All components in one process, as with -dev: the worker posts events to the node's own receiver.
func TestNodeRunsAllComponents(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)
	listener, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	base := "http://" + listener.Addr().String()
	s, err := settings.Load(append(fast(db), "DEMO=true"), settings.Options{Role: settings.RoleAPI, Dev: true})
	require.NoError(t, err)
	s.WebhookURL, s.WebhookSecrets = base+"/webhooks/mock", []string{canarySecret}
	s.WebhookAllowCIDRs = []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}
	out := &buffer{}
	node, err := NewNode(t.Context(), NodeConfig{
		Name: "notifyq-api", Settings: s, Logger: NewLogger(out, s.LogLevel), API: true, Worker: true,
		Margins: dbtest.Margins(),
	})
	require.NoError(t, err)
	ctx, stop := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() { ended <- node.Run(ctx, listener) }()

	id := post(t, base)
	client := newClient(t, db)
	ends(t, client, id, notifyq.StatusSent)
	until(t, "the receiver has the event", func() bool { return strings.Contains(out.String(), "demo.received") })
	stop()
	require.NoError(t, <-ended)
	require.NotContains(t, strings.ToLower(out.String()), "canary")
}

// post schedules a notification over HTTP, with these headers.
func post(t *testing.T, base string, header ...string) uuid.UUID {
	t.Helper()
	body := fmt.Sprintf(`{"idempotencyKey":%q,"recipient":%q,"channel":"SMS","payload":%s}`,
		canaryKey, canaryRecipient, canaryPayload)
	req, err := http.NewRequestWithContext(t.Context(), http.MethodPost, base+"/notifications", strings.NewReader(body))
	require.NoError(t, err)
	req.Header.Set("Content-Type", "application/json")
	for i := 0; i < len(header); i += 2 {
		req.Header.Set(header[i], header[i+1])
	}
	client := http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	resp, err := client.Do(req)
	require.NoError(t, err)
	defer func() { _ = resp.Body.Close() }()
	require.Equal(t, http.StatusCreated, resp.StatusCode)
	var job struct{ ID uuid.UUID }
	require.NoError(t, json.NewDecoder(resp.Body).Decode(&job))
	return job.ID
}

func TestRecipientKeysFollowSettings(t *testing.T) {
	t.Parallel()
	for environ, want := range map[string]string{
		"": "", "RECIPIENT_FORMS=apart": "", "RECIPIENT_FORMS=together": "ann+x@h.example 0171 1234567",
		"RECIPIENT_FORMS=together RECIPIENT_COUNTRY=DE": "ann+x@h.example +491711234567",
		"RECIPIENT_FORMS=aliases RECIPIENT_COUNTRY=DE":  "ann@h.example +491711234567",
	} {
		s, err := settings.Load(append(strings.Fields(environ), "DATABASE_URL=host=h"), settings.Options{Role: settings.RoleAPI})
		require.NoError(t, err)
		got := ""
		if key := recipientKey(s); key != nil {
			got = key(notifyq.ChannelEmail, "Ann+x@H.example") + " " + key(notifyq.ChannelSMS, "0171 1234567")
		}
		require.Equal(t, want, got, environ)
	}
}

// A failed HTTP server stops the worker too.
func TestNodeStopsWhenListenerFails(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	db := dbtest.New(t)
	s, err := settings.Load(append(fast(db), "PORT=0", "PROVIDER=mock"), settings.Options{Role: settings.RoleWorker})
	require.NoError(t, err)
	node, err := NewNode(t.Context(), NodeConfig{
		Name: "notifyq-worker", Settings: s, Logger: slog.New(slog.DiscardHandler), Worker: true,
		Margins: dbtest.Margins(),
	})
	require.NoError(t, err)
	listener, err := node.Listen(t.Context())
	require.NoError(t, err)
	require.NoError(t, listener.Close())
	require.ErrorContains(t, node.Run(t.Context(), listener), "serve HTTP")
}

// slowStoppingLog delays the process.stopping line, so that the rest of the shutdown finishes first.
type slowStoppingLog struct{ buffer }

func (l *slowStoppingLog) Write(p []byte) (int, error) {
	if strings.Contains(string(p), "process.stopping") {
		time.Sleep(200 * time.Millisecond)
	}
	return l.buffer.Write(p)
}

func TestIdleNodeLogsThatItStopsBeforeRunReturns(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s, err := settings.Load(append(fast(dbtest.New(t)), "PORT=0", "API_KEYS=none"), settings.Options{Role: settings.RoleAPI})
	require.NoError(t, err)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	out := &slowStoppingLog{}
	node, err := NewNode(ctx, NodeConfig{Name: "notifyq-api", Settings: s, Logger: NewLogger(out, s.LogLevel), API: true, OnReady: stop})
	require.NoError(t, err)
	listener, err := node.Listen(ctx)
	require.NoError(t, err)
	require.NoError(t, node.Run(ctx, listener))
	require.Contains(t, out.String(), "process.stopping")
}

func TestPortInUseIsReported(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	taken, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer func() { _ = taken.Close() }()
	_, port, err := net.SplitHostPort(taken.Addr().String())
	require.NoError(t, err)
	out, code := command(t, []string{"DATABASE_URL=postgres://nobody:canary@127.0.0.1:1/x", "PROVIDER=mock", "PORT=" + port})
	require.Equal(t, exitFailed, code)
	require.Contains(t, out, "PORT: ")
	require.NotContains(t, out, "canary")
}

func TestHealthcheckProbesLocalProcess(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	p := launch(t, settings.RoleWorker, "DATABASE_URL=postgres://nobody@127.0.0.1:1/x", "HOST=0.0.0.0")
	_, port, err := net.SplitHostPort(p.address)
	require.NoError(t, err)
	for path, want := range map[string]int{"": exitOK, "/livez": exitOK, "/readyz": exitFailed, "/health": exitFailed} {
		out, code := command(t, []string{"HOST=0.0.0.0", "PORT=" + port}, strings.Fields("healthcheck "+path)...)
		require.Equal(t, want, code, path+out)
	}
	require.Zero(t, p.end())
	require.Equal(t, "::1", Reachable("::"))
	require.Equal(t, "10.0.0.1", Reachable("10.0.0.1"))
	require.Equal(t, "localhost", Reachable("localhost"))
}

func TestLogOmitsDatabaseAndNotificationData(t *testing.T) {
	t.Parallel()
	out := &buffer{}
	log := NewLogger(out, slog.LevelInfo)
	_, broken := pgconn.ParseConfig("postgres://nobody:canary@h:port/x")
	refused := &pgconn.PgError{Code: "23505", Message: "canary", Detail: "canary"}
	log.Info("x", "error", fmt.Errorf("wrapped: %w", refused), "parse", broken)
	inner := log.With("recipient", "canary").WithGroup("g")
	inner.Info("x", "payload", []byte("canary"), slog.Group("h", "password", "canary"))
	log.Info("x", "error", errors.New("harmless"))
	require.NotContains(t, out.String(), "canary")
	require.Contains(t, out.String(), "database error 23505")
	require.Contains(t, out.String(), "harmless")
}

func TestDatabaseErrorsAreExplained(t *testing.T) {
	t.Parallel()
	for code, want := range map[string]string{
		"28P01": "DATABASE_URL: the server rejected the user name or password (28P01)",
		"3D000": "DATABASE_URL: the database does not exist (3D000)", "42501": "the role lacks the privilege",
		"53300": "database error 53300",
	} {
		err := fmt.Errorf("canary: %w", &pgconn.PgError{Code: code, Message: "canary"})
		require.Contains(t, describeDatabaseError(err), want)
		require.NotContains(t, safeErrorText(err), "canary")
	}
	require.Equal(t, "database call timed out", describeDatabaseError(context.DeadlineExceeded))
	require.Contains(t, describeDatabaseError(&net.DNSError{Name: "canary"}), "cannot resolve")
}
