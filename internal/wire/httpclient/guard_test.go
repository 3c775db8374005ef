package httpclient

import (
	"net"
	"net/netip"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestAddressTable(t *testing.T) {
	t.Parallel()
	for addr, want := range map[string]bool{
		"8.8.8.8": true, "1.1.1.1": true, "9.255.255.255": true, "11.0.0.0": true, "100.63.255.255": true, "100.128.0.0": true,
		"126.255.255.255": true, "128.0.0.0": true, "169.253.255.255": true, "169.255.0.0": true, "172.15.255.255": true, "172.32.0.0": true,
		"192.0.1.0": true, "192.0.3.0": true, "192.88.98.255": true, "192.167.255.255": true, "192.169.0.0": true, "198.17.255.255": true,
		"198.20.0.0": true, "223.255.255.255": true, "2606:4700::1111": true, "2001:200::1": true, "2a00::": true, "::ffff:8.8.8.8": true,
		"2003::": true, "3fff:1000::": true, "34.118.223.255": true, "34.118.240.0": true,
		"34.118.224.0": false, "34.118.239.255": false, "::ffff:34.118.224.1": false, "64:ff9b::2276:e001": false,
		"0.0.0.0": false, "0.1.2.3": false, "10.0.0.0": false, "10.255.255.255": false, "100.64.0.1": false, "100.127.255.255": false,
		"127.0.0.1": false, "127.255.255.255": false, "169.254.169.254": false, "172.16.0.0": false, "172.31.255.255": false,
		"192.0.0.1": false, "192.0.2.1": false, "192.88.99.1": false, "192.168.0.1": false, "198.18.0.1": false, "198.19.255.255": false,
		"198.51.100.1": false, "203.0.113.1": false, "224.0.0.1": false, "240.0.0.1": false, "255.255.255.255": false,
		"::": false, "::1": false, "::ffff:127.0.0.1": false, "::ffff:10.0.0.1": false, "::127.0.0.1": false, "::ffff:0:7f00:1": false,
		"64:ff9b::7f00:1": false, "64:ff9b::808:808": true, "64:ff9b::a9fe:a9fe": false, "64:ff9b::a00:1": false, "64:ff9b:1::1": false, "100::1": false, "2001::1": false, "2001:db8::1": false,
		"2001:10::": false, "2002:7f00:1::": false, "2002:808:808::": false, "3fff::1": false, "3fff:fff::": false, "5f00::1": false, "fc00::1": false,
		"fd00::1": false, "fe80::1": false, "fe80::1%eth0": false, "fec0::1": false, "ff02::1": false, "4000::": false,
	} {
		require.Equal(t, want, Guard{}.Allows(netip.MustParseAddr(addr)), addr)
	}
	require.False(t, Guard{}.Allows(netip.Addr{}))
}

func TestNarrowestRangeDecides(t *testing.T) {
	t.Parallel()
	ranges := func(text string) []netip.Prefix {
		prefixes, _ := ParseNetworks(text)
		return prefixes
	}

	for _, c := range []struct {
		allow, block, addr string
		want               bool
	}{
		{"34.118.224.0/20", "", "34.118.225.7", true}, // an operator's own webhook on GKE
		{"", "2600:1900::/28", "2600:1900::1", false},
		{"", "2600:1900::/28", "2606:4700::1111", true},
		{"", "8.8.8.0/24", "::ffff:8.8.8.8", false},
		{"", "8.8.8.0/24", "64:ff9b::808:808", false},
		{"", "8.8.8.0/24", "10.0.0.1", false},
		{"", "0.0.0.0/0", "8.8.8.8", false},
		{"8.8.8.0/24", "8.8.8.0/24", "8.8.8.8", true},
		{"8.8.8.8/32", "8.8.8.0/24", "8.8.8.8", true},
		{"8.8.8.8/32", "8.8.8.0/24", "8.8.8.9", false},
		{"10.0.0.0/8", "10.96.0.0/12", "10.96.0.1", false},
		{"10.0.0.0/8", "10.96.0.0/12", "10.1.0.1", true},
		{"10.0.0.0/8,10.96.0.1/32", "10.96.0.0/12", "10.96.0.1", true},
		{"64:ff9b::/96", "8.8.8.0/24", "64:ff9b::808:808", false},
	} {
		guard := Guard{Allow: ranges(c.allow), Block: ranges(c.block)}
		require.Equal(t, c.want, guard.Allows(netip.MustParseAddr(c.addr)), "%+v", c)
	}
}

func TestGuardFailsClosed(t *testing.T) {
	t.Parallel()
	for _, c := range []struct{ network, address string }{
		{"tcp4", ""},
		{"tcp4", "8.8.8.8"},
		{"tcp4", "8.8.8.8:x"},
		{"tcp4", "shop.example:80"},
		{"tcp", "8.8.8.8:80"},
		{"udp4", "8.8.8.8:80"},
		{"unix", "/tmp/x"},
		{"tcp6", "[fe80::1%eth0]:80"},
		{"tcp6", "[::ffff:127.0.0.1]:80"},
	} {
		require.ErrorIs(t, Guard{}.Control(t.Context(), c.network, c.address, nil), ErrAddress)
	}
	require.NoError(t, Guard{}.Control(t.Context(), "tcp4", "8.8.8.8:80", nil))
	require.NoError(t, Guard{}.Control(t.Context(), "tcp6", "[2606:4700::1111]:443", nil))
}

// The dialer checks each resolved address, so DNS rebinding cannot bypass the guard.
func TestDialerChecksTheGuard(t *testing.T) {
	t.Parallel()
	listener, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	defer func() { _ = listener.Close() }()
	at := listener.Addr().String()

	_, err = (&net.Dialer{ControlContext: Guard{}.Control}).DialContext(t.Context(), "tcp", at)
	require.ErrorIs(t, err, ErrAddress)

	allowed := Guard{Allow: []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}}
	conn, err := (&net.Dialer{ControlContext: allowed.Control}).DialContext(t.Context(), "tcp", at)
	require.NoError(t, err)
	require.NoError(t, conn.Close())
}
