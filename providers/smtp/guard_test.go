package smtp

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/netip"
	"testing"
	"testing/synctest"
	"time"

	gosmtp "github.com/emersion/go-smtp"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/httpclient"
)

func allowing(cidr string) *Guard {
	return &Guard{AllowCIDRs: []netip.Prefix{netip.MustParsePrefix(cidr)}}
}

func requireRefused(t *testing.T, p *Provider) {
	t.Helper()
	_, err := p.Deliver(t.Context(), delivery(t))
	requireClass(t, "misconfigured", err)
	require.Equal(t, notifyq.ScopeProvider, notifyq.ScopeOf(err))
	require.True(t, notifyq.IsNotSent(err))
	require.EqualError(t, err, "smtp: connect: "+errNotPublic.Error())
}

func TestGuardRefusesAPrivateHost(t *testing.T) {
	t.Parallel()
	s := startServer(t, nil)
	for _, host := range []string{"127.0.0.1", "::ffff:127.0.0.1", "localhost"} {
		for _, guard := range []*Guard{{}, allowing("127.0.0.2/32")} {
			requireRefused(t, newProvider(t, Config{Host: host, Port: s.port, From: testFrom, Guard: guard}))
		}
	}
	require.Zero(t, s.sessionCount())
}

func TestGuardRefusesABlockedRange(t *testing.T) {
	t.Parallel()
	s := startServer(t, nil)
	guard := allowing("127.0.0.0/8")
	guard.BlockCIDRs = []netip.Prefix{netip.MustParsePrefix("127.0.0.1/32")}

	requireRefused(t, newProvider(t, Config{Host: "127.0.0.1", Port: s.port, From: testFrom, Guard: guard}))
	require.Zero(t, s.sessionCount())
}

// The name passes the first check, because one of its possible addresses is allowed.
func TestGuardChecksTheResolvedAddress(t *testing.T) {
	t.Parallel()
	s := startServer(t, func(_ *server, srv *gosmtp.Server) {
		withTLS(t, srv)
		srv.Addr = "implicit"
	})
	cfg := Config{Host: "localhost", Port: s.port, From: testFrom}
	onlyIPv4 := func(p *Provider) *Provider {
		dial := p.dial
		p.dial = func(ctx context.Context, _, addr string) (net.Conn, error) { return dial(ctx, "tcp4", addr) }
		return p
	}

	cfg.Guard = allowing("::1/128")
	refused := onlyIPv4(probing(t, cfg))
	requireRefused(t, refused)
	require.NoError(t, refused.probe(t.Context()), "the probe does not reach the port")

	cfg.Guard = allowing("127.0.0.1/32")
	require.ErrorIs(t, onlyIPv4(probing(t, cfg)).probe(t.Context()), errImplicitTLS)
}

func TestGuardedTLSVerifiesTheHostName(t *testing.T) {
	t.Parallel()
	for _, mode := range []TLSMode{TLSStartTLS, TLSImplicit} {
		var trust *tls.Config
		s := startServer(t, func(_ *server, srv *gosmtp.Server) {
			trust = withTLS(t, srv)
			srv.Addr = string(mode)
		})
		cfg := Config{Host: "localhost", Port: s.port, From: testFrom, TLS: mode, TLSConfig: trust, Guard: allowing("127.0.0.1/32")}
		mustDeliver(t, newProvider(t, cfg))
		require.True(t, s.only(t).tls)

		// The certificate has the server's address, but not this name.
		cfg.Host = "mail.localhost"
		p := newProvider(t, cfg)
		dial := p.dial
		p.dial = func(ctx context.Context, network, _ string) (net.Conn, error) {
			return dial(ctx, network, s.config().addr())
		}

		_, err := p.Deliver(t.Context(), delivery(t))
		requireClass(t, "misconfigured", err)
		require.ErrorContains(t, err, "use a host name from the certificate")
	}
}

func TestGuardedErrorsHaveNoAddresses(t *testing.T) {
	t.Parallel()
	cfg := (&script{hangAt: "EHLO"}).start(t).config()
	cfg.Guard = allowing("127.0.0.1/32")
	cfg.CommandTimeout = time.Millisecond
	_, err := newProvider(t, cfg).Deliver(t.Context(), delivery(t))
	require.True(t, notifyq.IsUnavailable(err), err)
	require.NotContains(t, err.Error(), "127.0.0.1")

	noDNS := &net.Resolver{PreferGo: true, Dial: func(context.Context, string, string) (net.Conn, error) {
		return nil, errors.New("the resolver's address")
	}}
	p := newProvider(t, Config{Host: "mail.example", From: testFrom, Guard: &Guard{}})
	p.dial = guarded(net.Dialer{Resolver: noDNS}, httpclient.Guard{})
	_, err = p.Deliver(t.Context(), delivery(t))
	require.True(t, notifyq.IsUnavailable(err), err)
	require.NotRegexp(t, `resolver's|\d`, err.Error())
}

func TestGuardIsValidatedAndCopied(t *testing.T) {
	t.Parallel()
	cfg := startServer(t, nil).config()
	for _, guard := range []*Guard{{AllowCIDRs: []netip.Prefix{{}}}, allowing("::ffff:127.0.0.0/104")} {
		cfg.Guard = guard
		_, err := New(cfg)
		require.ErrorContains(t, err, "Guard.AllowCIDRs")
	}

	cfg.Guard = allowing("127.0.0.2/32")
	p := newProvider(t, cfg)
	cfg.Guard.AllowCIDRs[0] = netip.MustParsePrefix("127.0.0.1/32")
	requireRefused(t, p)
}

// A worker builds a provider for each tenant again and again. synctest fails if a goroutine, such as the server's, is left.
func TestAProviderHoldsNothingBeforeUseOrAfterClosing(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := &script{}
		p := inMemory(t, s)
		require.Nil(t, p.pool.get())

		mustDeliver(t, p)
		socket := p.pool.idle[0].socket
		p.CloseIdleConnections()

		require.Nil(t, p.pool.get())
		require.Contains(t, s.verbs(), "QUIT")
		require.Error(t, socket.SetDeadline(time.Time{}), "the socket is closed")
	})
}
