package httpclient

import (
	"context"
	"errors"
	"net/netip"
	"syscall"
)

// ErrAddress is returned for a blocked address. It reveals nothing about the address.
var ErrAddress = errors.New("the address is not allowed")

// global6 contains all public IPv6 addresses. It excludes loopback, mapped, private, link-local, site-local and
// multicast addresses.
var global6 = netip.MustParsePrefix("2000::/3")

// nonPublicRanges lists the non-public ranges, from the IANA registries of special-purpose addresses. The predicates of
// net/netip miss half of them: they treat 100.64.0.1 and 2002:7f00:1:: as global.
var nonPublicRanges = []netip.Prefix{
	netip.MustParsePrefix("0.0.0.0/8"),        // this network; 0.0.0.0 connects to the machine itself
	netip.MustParsePrefix("10.0.0.0/8"),       // private
	netip.MustParsePrefix("100.64.0.0/10"),    // carrier-grade NAT
	netip.MustParsePrefix("127.0.0.0/8"),      // loopback
	netip.MustParsePrefix("168.63.129.16/32"), // a cloud's own services, at a public address
	netip.MustParsePrefix("169.254.0.0/16"),   // link-local, and the metadata services of clouds
	netip.MustParsePrefix("172.16.0.0/12"),    // private
	netip.MustParsePrefix("192.0.0.0/24"),     // IETF protocols
	netip.MustParsePrefix("192.0.2.0/24"),     // documentation
	netip.MustParsePrefix("192.88.99.0/24"),   // 6to4 relays
	netip.MustParsePrefix("192.168.0.0/16"),   // private
	netip.MustParsePrefix("198.18.0.0/15"),    // benchmarks
	netip.MustParsePrefix("198.51.100.0/24"),  // documentation
	netip.MustParsePrefix("203.0.113.0/24"),   // documentation
	netip.MustParsePrefix("224.0.0.0/4"),      // multicast
	netip.MustParsePrefix("240.0.0.0/4"),      // reserved, and broadcast
	netip.MustParsePrefix("2001::/23"),        // IETF protocols: Teredo, benchmarks, ORCHID
	netip.MustParsePrefix("2001:db8::/32"),    // documentation
	netip.MustParsePrefix("2002::/16"),        // 6to4, which holds an IPv4 address
	netip.MustParsePrefix("3fff::/20"),        // documentation
}

// nat64 is the prefix through which IPv6-only networks reach IPv4 (RFC 6052). The last four bytes are the IPv4 address.
var nat64 = netip.MustParsePrefix("64:ff9b::/96")

// unwrapNAT64 returns the IPv4 address in a NAT64 address. It returns any other address unchanged.
func unwrapNAT64(addr netip.Addr) netip.Addr {
	if !nat64.Contains(addr) {
		return addr
	}
	bytes := addr.As16()
	return netip.AddrFrom4([4]byte(bytes[12:]))
}

// Guard restricts the addresses that untrusted URLs can reach (SSRF protection).
type Guard struct {
	// Allow lists the non-public ranges that the operator permits.
	Allow []netip.Prefix
}

// Allows reports whether an address is public or in g.Allow.
func (g Guard) Allows(addr netip.Addr) bool {
	addr = addr.Unmap().WithZone("")
	if !addr.IsValid() {
		return false
	}

	// A NAT64 address is judged by the IPv4 address that it reaches.
	behind := unwrapNAT64(addr)
	for _, prefix := range g.Allow {
		if prefix.Contains(addr) || prefix.Contains(behind) {
			return true
		}
	}

	addr = behind
	if addr.Is6() && !global6.Contains(addr) {
		return false
	}

	for _, prefix := range nonPublicRanges {
		if prefix.Contains(addr) {
			return false
		}
	}
	return true
}

// Control is a net.Dialer hook that checks each resolved address before connecting, which defeats DNS rebinding.
func (g Guard) Control(_ context.Context, network, address string, _ syscall.RawConn) error {
	if network != "tcp4" && network != "tcp6" {
		return ErrAddress
	}

	to, err := netip.ParseAddrPort(address)
	if err != nil {
		return ErrAddress
	}
	if !g.Allows(to.Addr()) {
		return ErrAddress
	}
	return nil
}
