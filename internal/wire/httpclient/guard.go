package httpclient

import (
	"context"
	"errors"
	"net/netip"
	"slices"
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
	netip.MustParsePrefix("34.118.224.0/20"),  // the Services of a GKE cluster, by default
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

// maxBlockedRanges bounds the work for each connection.
const maxBlockedRanges = 1000

// Guard restricts the addresses that untrusted URLs can reach (SSRF protection).
type Guard struct {
	// Allow lists the non-public ranges that the operator permits.
	Allow []netip.Prefix

	// Block lists further ranges that are not public, such as a cluster's.
	Block []netip.Prefix
}

// BrokenRule returns an empty rule if g is valid. Otherwise, field is the name under which users set the invalid list.
func (g Guard) BrokenRule() (field, rule string) {
	const prefixRule = "must contain valid IPv4 or IPv6 prefixes"
	isInvalid := func(prefix netip.Prefix) bool { return !prefix.IsValid() || prefix.Addr().Is4In6() }

	switch {
	case slices.ContainsFunc(g.Allow, isInvalid):
		return "AllowCIDRs", prefixRule
	case slices.ContainsFunc(g.Block, isInvalid):
		return "BlockCIDRs", prefixRule
	case len(g.Block) > maxBlockedRanges:
		return "BlockCIDRs", "must have at most 1,000 ranges"
	}
	return "", ""
}

// Allows reports whether an address is public or in g.Allow. If it is in both lists, the narrower range decides, and g.Allow
// wins a tie. So an operator can block a part of an allowed range, and allow their own webhook in a blocked one.
func (g Guard) Allows(addr netip.Addr) bool {
	addr = addr.Unmap().WithZone("")
	if !addr.IsValid() {
		return false
	}

	allowed := longestMatch(g.Allow, addr)
	blocked := longestMatch(g.Block, addr)
	if allowed != noMatch || blocked != noMatch {
		return allowed >= blocked
	}

	// A NAT64 address is judged by the IPv4 address that it reaches.
	addr = unwrapNAT64(addr)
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

const noMatch = -1

// longestMatch returns the length of the narrowest range that contains addr, or the IPv4 address behind it.
func longestMatch(ranges []netip.Prefix, addr netip.Addr) int {
	behind := unwrapNAT64(addr)

	longest := noMatch
	for _, prefix := range ranges {
		switch {
		case prefix.Contains(addr):
			longest = max(longest, prefix.Bits())
		case prefix.Contains(behind):
			longest = max(longest, nat64.Bits()+prefix.Bits())
		}
	}
	return longest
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
