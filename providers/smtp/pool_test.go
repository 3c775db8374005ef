package smtp

import (
	"context"
	"fmt"
	"net"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	gosmtp "github.com/emersion/go-smtp"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

const offerPipelining = "250-script\r\n250 PIPELINING"

// traffic counts a provider's connections and round trips.
type traffic struct{ dials, roundTrips atomic.Int64 }

func countTraffic(p *Provider) *traffic {
	counts, dial := &traffic{}, p.dial
	p.dial = func(ctx context.Context, network, addr string) (net.Conn, error) {
		counts.dials.Add(1)
		c, err := dial(ctx, network, addr)
		return &countedConn{Conn: c, counts: counts}, err
	}
	return counts
}

type countedConn struct {
	net.Conn
	counts *traffic
	wrote  bool
}

func (c *countedConn) Write(p []byte) (int, error) {
	c.wrote = true
	return c.Conn.Write(p)
}

func (c *countedConn) Read(p []byte) (int, error) {
	if c.wrote {
		c.wrote = false
		c.counts.roundTrips.Add(1)
	}
	return c.Conn.Read(p)
}

func mustDeliver(t *testing.T, p *Provider) {
	t.Helper()
	_, err := p.Deliver(t.Context(), delivery(t))
	require.NoError(t, err)
}

// secondTime returns a script override that replaces the second reply to step.
func secondTime(step, reply string) func(string) string {
	var seen atomic.Int64
	return func(at string) string {
		if at == step && seen.Add(1) == 2 {
			return reply
		}
		return ""
	}
}

// inMemory connects a provider to s without sockets, for use with synctest.
func inMemory(t *testing.T, s *script) *Provider {
	p := newProvider(t, Config{Host: "localhost", From: testFrom})
	p.dial = func(context.Context, string, string) (net.Conn, error) {
		client, server := net.Pipe()
		go func() {
			defer server.Close()
			s.talk(server)
		}()
		return client, nil
	}
	return p
}

func TestRoundTripsPerMessage(t *testing.T) {
	t.Parallel()
	secure := Config{From: testFrom, TLS: TLSStartTLS, Username: testUser, Password: testPassword}
	s := startServer(t, func(_ *server, srv *gosmtp.Server) { secure.TLSConfig = withTLS(t, srv) })
	secure.Host, secure.Port = s.host, s.port
	for name, c := range map[string]struct {
		cfg  Config
		want int64
	}{
		"plain":              {s.config(), 2},
		"STARTTLS and AUTH":  {secure, 2},
		"without PIPELINING": {(&script{}).start(t).config(), 4},
	} {
		c.cfg.IdleTimeout = time.Hour
		p := newProvider(t, c.cfg)
		counts := countTraffic(p)
		mustDeliver(t, p)
		counts.roundTrips.Store(0)
		for range 10 {
			mustDeliver(t, p)
		}
		require.Equal(t, 10*c.want, counts.roundTrips.Load(), name)
		require.EqualValues(t, 1, counts.dials.Load(), name)
	}
}

func TestFailureOnReusedConnection(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		step, reply, class string
		dials, received    int
	}{
		{"MAIL", hangUp, "sent", 2, 2},
		{"RCPT", hangUp, "sent", 2, 2},
		{"DATA", hangUp, "sent", 2, 2},
		{"MAIL", silence, "sent", 2, 2},
		{"MAIL", "421 4.4.2 timeout exceeded", "sent", 2, 2},
		{"MAIL", "451 4.4.2 Timeout waiting for data from client", "sent", 2, 2},
		{"MAIL", "221 bye", "sent", 2, 2},
		{"RCPT", "530 5.7.0 authentication required", "sent", 2, 2},
		{"RCPT", "554 too many messages in this session", "sent", 2, 2},
		{"DATA", "421 4.3.2 shutting down", "sent", 2, 2},
		{"MAIL", probation, "transient", 1, 1},
		{"RCPT", "550 5.1.1 unknown", "permanent", 1, 1}, // the script accepts DATA anyway
		{"RCPT", "450 4.2.0 greylisted", "transient", 1, 1},
		{".", "421 4.3.2 shutting down", "transient", 1, 2},
		{".", hangUp, "ambiguous", 1, 2},
		{".", silence, "ambiguous", 1, 2},
	} {
		for _, ehlo := range []string{"250 script", offerPipelining} {
			t.Run(fmt.Sprintf("%s %.30s pipelining=%t", c.step, c.reply, ehlo == offerPipelining), func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					s := &script{replies: map[string]string{"EHLO": ehlo}, override: secondTime(c.step, c.reply)}
					p := inMemory(t, s)
					counts := countTraffic(p)
					mustDeliver(t, p)
					ctx, cancel := context.WithTimeout(t.Context(), 4*time.Second)
					defer cancel()
					_, err := p.Deliver(ctx, delivery(t))
					requireClass(t, c.class, err)
					require.EqualValues(t, c.dials, counts.dials.Load())
					mustDeliver(t, p)
					require.Len(t, s.received(), c.received+1)
				})
			})
		}
	}
}

func TestFailedReplacementIsUnavailable(t *testing.T) {
	t.Parallel()
	p := inMemory(t, &script{override: secondTime("MAIL", hangUp)})
	mustDeliver(t, p)
	p.dial = func(context.Context, string, string) (net.Conn, error) { return nil, net.ErrClosed }
	_, err := p.Deliver(t.Context(), delivery(t))
	require.True(t, notifyq.IsUnavailable(err), "%v", err)
}

func TestConnectionSurvivesAFewRefusals(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &script{replies: map[string]string{"EHLO": offerPipelining, "RCPT": "550 5.1.1 unknown", "DATA": "554 5.5.1 no recipients"}}
		p := inMemory(t, s)
		for range maxRefusals {
			_, err := p.Deliver(t.Context(), delivery(t))
			require.Equal(t, "5.1.1", notifyq.CodeOf(err))
		}
		require.Equal(t, "EHLO "+strings.Repeat("MAIL RCPT DATA RSET ", maxRefusals)+"QUIT", strings.Join(s.verbs(), " "))
	})
}

func TestAccountRefusalClosesTheConnection(t *testing.T) {
	t.Parallel()
	for _, reply := range []string{"432 4.3.2 Concurrent connections limit exceeded", "550 5.7.60 may not send as this sender"} {
		s := &script{replies: map[string]string{".": reply}}
		_, err := inMemory(t, s).Deliver(t.Context(), delivery(t))
		require.Error(t, err)
		require.Contains(t, s.verbs(), "QUIT", reply)
	}
}

func TestConnectionsExpire(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		// The replies add up to more than maxReplyBytes, which applies to each delivery.
		s := &script{replies: map[string]string{"RCPT": "250 " + strings.Repeat("x", 20_000)}}
		p := inMemory(t, s)
		counts := countTraffic(p)
		for start := time.Now(); time.Since(start) < maxConnAge*3/2; time.Sleep(defaultIdleTimeout - time.Second) {
			mustDeliver(t, p)
		}
		require.EqualValues(t, 2, counts.dials.Load())
		time.Sleep(2 * time.Second)
		require.Equal(t, 2, strings.Count(strings.Join(s.verbs(), " "), "QUIT"), "one for age and one for idleness")
	})
}

func TestUnreachableProviderClosesItsConnections(t *testing.T) {
	t.Parallel()
	s := (&script{}).start(t)
	cfg := s.config()
	cfg.IdleTimeout = time.Hour
	p, err := New(cfg)
	require.NoError(t, err)
	t.Cleanup(p.pool.closeIdle)
	mustDeliver(t, p)
	require.Eventually(t, func() bool {
		runtime.GC()
		return slices.Contains(s.verbs(), "QUIT")
	}, time.Minute, 10*time.Millisecond)
}

func TestCancellationDoesNotAffectIdleConnections(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := inMemory(t, &script{})
		counts := countTraffic(p)
		ctx, cancel := context.WithCancel(t.Context())
		_, err := p.Deliver(ctx, delivery(t))
		cancel()
		require.NoError(t, err)
		synctest.Wait()
		mustDeliver(t, p)
		require.EqualValues(t, 1, counts.dials.Load())
	})
}

func TestIdleTimeoutParameter(t *testing.T) {
	t.Parallel()
	for value, want := range map[string]time.Duration{"30s": 30 * time.Second, "0": -1, "-1s": 0, "30": 0, "": 0} {
		cfg, err := ParseURL("smtp://localhost?idleTimeout=" + value)
		require.Equal(t, want == 0, err != nil, value)
		require.Equal(t, want, cfg.IdleTimeout)
	}
}

func TestOversizeMessageIsNotUploaded(t *testing.T) {
	t.Parallel()
	s := &script{replies: map[string]string{"EHLO": "250-script\r\n250 SIZE 100"}}
	_, err := inMemory(t, s).Deliver(t.Context(), delivery(t))
	requireClass(t, "permanent", err)
	require.ErrorContains(t, err, "accepts at most 100")
	require.NotContains(t, s.verbs(), "MAIL")
}
