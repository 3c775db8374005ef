package webhook

import (
	"context"
	"encoding/binary"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/httpclient"
)

// forms are hosts that point to this machine, to private networks or nowhere.
var forms = []string{
	"http://127.0.0.1/", "http://[::1]/", "http://[::ffff:127.0.0.1]/", "http://[::ffff:169.254.169.254]/",
	"http://0.0.0.0/", "http://[::]/", "http://2130706433/", "http://0x7f.1/", "http://0177.0.0.1/", "http://127.1/",
	"http://localhost./", "http://LOCALHOST/", "http://a.localhost/", "http://10.0.0.1/", "http://100.64.0.1/",
	"http://169.254.170.2/", "http://[fd00::1]/", "http://[fe80::1%25eth0]/", "http://[64:ff9b::7f00:1]/",
	"http://metadata.google.internal/", "http://user:pw@127.0.0.1/", "http://user@shop.example/", "http://@shop.example/",
	"http://example.test:25/", "ftp://shop.example/", "http://example.test@127.0.0.1/", "http://127.0.0.1./",
	"http://0x7f000001/", "http://0x/", "http://0/", "http://127.0.0.1:8080/", "http://[::127.0.0.1]/", "http://[2002:7f00:1::]/",
	"http://[::ffff:0:127.0.0.1]/", "http://[fec0::1]/", "http://[ff02::1]/", "http://[2001::1]/", "http://192.168.1.1/",
	"http://172.31.255.255/", "http://224.0.0.1/", "http://255.255.255.255/", "http://198.18.0.1/", "http://printer.local/",
	"http://router.home.arpa/", "http://127.0.0.1%00.shop.example/", "http://①②⑦.0.0.1/", "http://%31%32%37.0.0.1/",
	"http://shop.example\\@127.0.0.1/", "http://shop.example /", "http://[::1/", "http://:80/", "http:///", "http:shop.example",
	"//shop.example/", "shop.example", "file:///etc/passwd", "gopher://shop.example/", "javascript:alert(1)",
	"http://shop.example:0/", "http://shop.example:65536/", "http://shop.example:/", "http://shop.example:http/", "http://shop.example:6000/",
	"http://shop.example/#x", "http://shop.example/#", "http://höst.example/", "http://shop.example/\r\nX-Evil: 1", "", " ",
	"http://" + strings.Repeat("a", 254) + "/", "http://shop.example/" + strings.Repeat("a", 2048), "http://a.1.0x7f/",
}

func TestNewRejectsUnsafeTargets(t *testing.T) {
	t.Parallel()
	for _, raw := range forms {
		_, err := New(Config{URL: raw, Secrets: []string{secret("a")}})
		var broken *notifyq.InvalidError
		require.ErrorAs(t, err, &broken, raw)
		require.Equal(t, "webhook URL", broken.Field, raw)
		for _, part := range []string{"shop.example", "127.0.0", "pw@", "example.test", "169.254", "aaaa"} {
			require.NotContains(t, err.Error(), part, raw)
		}
	}
}

func TestAllowedTargets(t *testing.T) {
	t.Parallel()
	for _, raw := range []string{
		"https://shop.example", "http://shop.example/", "HTTPS://Shop.Example:8443/hook?token=x", "https://shop.example./",
		"https://1.2.3.4.example/", "https://8.8.8.8/", "https://[2606:4700::1111]:8443/", "https://a_b.example/", "https://xn--hst-sna.example/",
		"https://mailpit/", "https://internal.example/", "https://0x7f.example/",
	} {
		_, err := New(Config{URL: raw, Secrets: []string{secret("a")}})
		require.NoError(t, err, raw)
	}
	allowed := []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8"), netip.MustParsePrefix("10.1.0.0/16")}
	for raw, ok := range map[string]bool{
		"http://127.0.0.1/": true, "http://[::ffff:127.0.0.1]/": true, "http://localhost:8080/": true, "http://10.1.2.3/": true,
		"http://queue.internal/": true, "http://10.2.0.1/": false, "http://[::1]/": false, "http://127.1/": false, "http://169.254.169.254/": false,
	} {
		_, err := New(Config{URL: raw, Secrets: []string{secret("a")}, AllowCIDRs: allowed})
		require.Equal(t, ok, err == nil, raw)
	}
}

// fakeDNS resolves every name with lookup.
func fakeDNS(t *testing.T, lookup func(name string) netip.Addr) *net.Resolver {
	server, err := (&net.ListenConfig{}).ListenPacket(context.Background(), "udp", "127.0.0.1:0")
	require.NoError(t, err)
	var group sync.WaitGroup
	group.Go(func() {
		for query := make([]byte, 1500); ; {
			n, from, err := server.ReadFrom(query)
			if err != nil {
				return
			}
			_, _ = server.WriteTo(dnsResponse(query[:n], lookup), from)
		}
	})
	t.Cleanup(func() {
		_ = server.Close()
		group.Wait()
	})
	return &net.Resolver{PreferGo: true, Dial: func(ctx context.Context, _, _ string) (net.Conn, error) {
		return (&net.Dialer{}).DialContext(ctx, "udp", server.LocalAddr().String())
	}}
}

// dnsResponse turns a question into its response: the header, the question, and one record if it was for an IPv4 address.
func dnsResponse(query []byte, lookup func(name string) netip.Addr) []byte {
	var name strings.Builder
	end := 12
	for query[end] != 0 {
		next := end + 1 + int(query[end])
		name.Write(query[end+1 : next])
		name.WriteByte('.')
		end = next
	}
	end += 5
	response := append([]byte{query[0], query[1], 0x81, 0x80, 0, 1, 0, 0, 0, 0, 0, 0}, query[12:end]...)
	if addr := lookup(name.String()); binary.BigEndian.Uint16(query[end-4:]) == 1 && addr.IsValid() {
		response[7] = 1
		response = append(response, 0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 0, 0, 4)
		response = append(response, addr.AsSlice()...)
	}
	return response
}

// The dialer checks resolved addresses, including those that New would reject. All names resolve to this test's server,
// so a failing guard contacts no other host. The address table has its own test.
func TestNoConnectionToRefusedAddresses(t *testing.T) {
	t.Parallel()
	target, conns := rawServer(t, responding(func(c net.Conn) { _, _ = c.Write([]byte("HTTP/1.1 200 OK\r\n\r\n")) }))
	at, err := url.Parse(target)
	require.NoError(t, err)
	resolver := fakeDNS(t, func(string) netip.Addr { return netip.MustParseAddr("127.0.0.1") })
	refused := 0
	for _, host := range []string{
		"innocent.test", "localhost", "LOCALHOST", "localhost.", "2130706433", "0x7f.1", "0177.0.0.1", "127.1",
		"127.0.0.1", "[::ffff:127.0.0.1]", "[::1]", "0.0.0.0", "[::]", "[::127.0.0.1]",
	} {
		p := newPublisher(t, "http://shop.example:"+at.Port(), func(cfg *Config) { cfg.AllowCIDRs = nil })
		p.dialer.Resolver = resolver
		p.url, err = url.Parse("http://" + host + ":" + at.Port())
		require.NoError(t, err)
		err = send(t, p, newEvent("x"))
		requireNotSent(t, err)
		if !strings.Contains(err.Error(), "no such host") { // a resolver's error for some numeric forms
			require.EqualError(t, err, "webhook: no connection: the address is not allowed", host)
			require.ErrorIs(t, err, httpclient.ErrAddress, "the relay recognizes it, and logs the remedy")
			refused++
		}
	}
	require.Zero(t, conns.Load())
	require.GreaterOrEqual(t, refused, 10)

	// The same address, allowed by the operator.
	p := newPublisher(t, "http://innocent.test:"+at.Port())
	p.dialer.Resolver = resolver
	require.NoError(t, send(t, p, newEvent("x")))
	require.EqualValues(t, 1, conns.Load())
}

func TestNameThatResolvesToABlockedRangeIsRefused(t *testing.T) {
	t.Parallel()
	target, conns := rawServer(t, responding(func(c net.Conn) { _, _ = c.Write([]byte("HTTP/1.1 200 OK\r\n\r\n")) }))
	at, err := url.Parse(target)
	require.NoError(t, err)

	blocked := []netip.Prefix{netip.MustParsePrefix("127.0.0.1/32")}
	p := newPublisher(t, "http://billing.test:"+at.Port(), func(cfg *Config) { cfg.BlockCIDRs = blocked })
	p.dialer.Resolver = fakeDNS(t, func(string) netip.Addr { return netip.MustParseAddr("127.0.0.1") })
	require.ErrorIs(t, send(t, p, newEvent("x")), httpclient.ErrAddress)

	sender, err := NewSender(SenderConfig{AllowCIDRs: loopback, BlockCIDRs: blocked})
	require.NoError(t, err)
	_, err = sender.transport.DialContext(t.Context(), "tcp", at.Host)
	require.ErrorIs(t, err, httpclient.ErrAddress)

	require.Zero(t, conns.Load())
}

func TestGuardDoesNotRevealOpenPorts(t *testing.T) {
	t.Parallel()
	open, _ := rawServer(t, func(net.Conn) {})
	closed := listen(t)
	require.NoError(t, closed.Close())
	var texts []string
	for _, target := range []string{open, "http://" + closed.Addr().String() + "/hook"} {
		p := newPublisher(t, "http://shop.example", func(cfg *Config) { cfg.AllowCIDRs = nil })
		var err error
		p.url, err = url.Parse(target)
		require.NoError(t, err)
		texts = append(texts, send(t, p, newEvent("x")).Error())
	}
	require.Equal(t, texts[0], texts[1])
}

// DNS rebinding: a name may resolve to a public address when checked, and to another one later.
func TestEveryConnectionIsGuarded(t *testing.T) {
	t.Parallel()
	target, conns := rawServer(t, responding(func(c net.Conn) {
		_, _ = c.Write([]byte("HTTP/1.1 200 OK\r\nConnection: close\r\n\r\n"))
	}))
	at, err := url.Parse(target)
	require.NoError(t, err)
	var asked atomic.Int64
	p := newPublisher(t, "http://rebind.test:"+at.Port(), func(cfg *Config) {
		cfg.AllowCIDRs = []netip.Prefix{netip.MustParsePrefix("127.0.0.1/32")}
	})
	p.dialer.Resolver = fakeDNS(t, func(string) netip.Addr {
		if asked.Load() == 0 {
			return netip.MustParseAddr("127.0.0.1")
		}
		return netip.MustParseAddr("127.0.0.2") // where the server does not listen, but others do
	})
	require.NoError(t, send(t, p, newEvent("x")))
	asked.Store(1)
	err = send(t, p, newEvent("x"))
	requireNotSent(t, err)
	require.ErrorIs(t, err, httpclient.ErrAddress)
	require.EqualValues(t, 1, conns.Load())
}

// A proxy from the environment would bypass the guard.
func TestNoProxyFromTheEnvironment(t *testing.T) {
	proxy, asked := rawServer(t, responding(func(net.Conn) {}))
	t.Setenv("HTTP_PROXY", proxy)
	t.Setenv("http_proxy", proxy)
	s := newSink(t, nil, status(http.StatusOK))
	at, err := url.Parse(s.url)
	require.NoError(t, err)
	p := newPublisher(t, "http://innocent.test:"+at.Port())
	p.dialer.Resolver = fakeDNS(t, func(string) netip.Addr { return netip.MustParseAddr("127.0.0.1") })
	require.NoError(t, send(t, p, newEvent("x")))
	require.Zero(t, asked.Load())
	require.Len(t, s.got(), 1)
}

func FuzzTarget(f *testing.F) {
	for _, raw := range forms {
		f.Add(raw)
	}
	f.Add("https://shop.example:8443/hook?token=x")
	f.Fuzz(func(t *testing.T, raw string) {
		p, err := New(Config{URL: raw, Secrets: []string{secret("a")}})
		if err != nil {
			return
		}
		require.Contains(t, []string{"http", "https"}, p.url.Scheme)
		require.Nil(t, p.url.User)
		require.NotEmpty(t, p.url.Hostname())
		if addr, err := netip.ParseAddr(p.url.Hostname()); err == nil {
			require.True(t, httpclient.Guard{}.Allows(addr))
		}
		_, err = p.buildRequest(newEvent("x"))
		require.NoError(t, err)
	})
}
