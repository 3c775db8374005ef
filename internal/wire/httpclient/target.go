package httpclient

import (
	"fmt"
	"net"
	"net/netip"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/notifyq/notifyq/internal/wire/baseurl"
)

// badPorts are blocked by the Fetch standard, to prevent cross-protocol attacks.
var badPorts = []uint16{
	0, 1, 7, 9, 11, 13, 15, 17, 19, 20, 21, 22, 23, 25, 37, 42, 43, 53, 69, 77, 79, 87, 95, 101, 102, 103, 104, 109, 110,
	111, 113, 115, 117, 119, 123, 135, 137, 139, 143, 161, 179, 389, 427, 465, 512, 513, 514, 515, 526, 530, 531, 532,
	540, 548, 554, 556, 563, 587, 601, 636, 989, 990, 993, 995, 1719, 1720, 1723, 2049, 3659, 4045, 4190, 5060, 5061,
	6000, 6566, 6665, 6666, 6667, 6668, 6669, 6679, 6697, 10080,
}

// maxURLBytes is a length that common servers and proxies accept.
const maxURLBytes = 2048

// RuleNotPublic is the rule of [Guard.Target] for a private host. It names a field that some readers cannot set, so their
// callers recognize this constant and say something else.
const RuleNotPublic = "must point to the public internet, or to a range in AllowCIDRs"

// Target parses an allowed URL, or returns the rule it violates. It checks IP literals and local names; Control
// checks other names after resolution.
func (g Guard) Target(rawURL string) (target *url.URL, rule string) {
	if rawURL == "" {
		return nil, "is required"
	}
	if len(rawURL) > maxURLBytes {
		return nil, "must be at most 2,048 bytes"
	}

	u, err := url.Parse(rawURL)
	if err != nil { // the parser's own error quotes the URL
		return nil, "is malformed"
	}

	switch {
	case u.Scheme != "https" && u.Scheme != "http":
		return nil, "must begin with https:// or http://"
	case u.User != nil:
		return nil, "must not contain a username or password"
	case u.Opaque != "" || u.Hostname() == "":
		return nil, "must include a host"
	case strings.Contains(rawURL, "#"):
		return nil, "must not have a fragment"
	case !validPort(u):
		return nil, "must not use an invalid or blocked port"
	}

	if rule := g.brokenHostRule(u.Hostname()); rule != "" {
		return nil, rule
	}

	// If the raw path has any byte left to encode, net/url encodes the decoded path instead, and %2F becomes a slash.
	u.RawPath = pathOnlyEscapes.Replace(EncodeQuery(u.RawPath))
	u.RawQuery = EncodeQuery(u.RawQuery)
	return u, ""
}

var pathOnlyEscapes = strings.NewReplacer(`\`, "%5C", "^", "%5E", "`", "%60", "{", "%7B", "|", "%7C", "}", "%7D")

// Anywhere allows every address, for checks that do not know the operator's ranges.
var Anywhere = Guard{Allow: []netip.Prefix{netip.MustParsePrefix("0.0.0.0/0"), netip.MustParsePrefix("::/0")}}

// SecureTarget is like Target, but requires TLS except on loopback.
func (g Guard) SecureTarget(rawURL string) (target *url.URL, rule string) {
	u, rule := g.Target(rawURL)
	if rule != "" {
		return nil, rule
	}
	if u.Scheme != "https" && !IsLoopback(u.Hostname()) {
		return nil, "must begin with https://"
	}
	return u, ""
}

func validPort(u *url.URL) bool {
	if u.Port() == "" {
		return !strings.HasSuffix(u.Host, ":")
	}
	port, err := strconv.ParseUint(u.Port(), 10, 16)
	if err != nil {
		return false
	}
	return !slices.Contains(badPorts, uint16(port))
}

// AllowsHost reports whether a host passes the checks of [Guard.Target], which need no DNS lookup.
func (g Guard) AllowsHost(host string) bool { return g.brokenHostRule(host) == "" }

func (g Guard) brokenHostRule(host string) string {
	if addr, err := netip.ParseAddr(host); err == nil {
		switch {
		case !g.Allows(addr):
			return RuleNotPublic
		case addr.Zone() != "" && !baseurl.IsHostname(addr.Zone()): // otherwise net/http would reject it for every event
			return "must have a zone of letters, digits, '-', '_' and '.'"
		}
		return ""
	}

	if !baseurl.IsHostname(host) {
		return "must have a host of letters, digits, '-', '_' and '.'"
	}

	labels := strings.Split(strings.ToLower(strings.TrimSuffix(host, ".")), ".")
	last := labels[len(labels)-1]
	switch {
	case isNumber(last):
		// 127.1, 0x7f.1, 0177.0.0.1 and 2130706433 are addresses to some resolvers and names to others.
		return "must have a host name or an IP address in standard notation"
	case last == "localhost":
		if !g.Allows(netip.MustParseAddr("127.0.0.1")) && !g.Allows(netip.IPv6Loopback()) {
			return RuleNotPublic
		}
	case last == "internal", last == "local", strings.HasSuffix(strings.Join(labels, "."), "home.arpa"):
		// These names exist only in private networks, for example metadata.google.internal.
		if len(g.Allow) == 0 {
			return RuleNotPublic
		}
	}

	return ""
}

// isNumber reports whether a host with this last label is an IP address according to the URL standard.
func isNumber(label string) bool {
	if digits, isHex := strings.CutPrefix(label, "0x"); isHex {
		return strings.Trim(digits, "0123456789abcdefABCDEF") == ""
	}
	return strings.Trim(label, "0123456789") == ""
}

// IsLoopback reports whether host is localhost or a loopback address.
func IsLoopback(host string) bool {
	return strings.EqualFold(host, "localhost") || net.ParseIP(host).IsLoopback()
}

// EncodeQuery percent-encodes the bytes of a raw query that browsers encode, so shop=Köln becomes shop=K%C3%B6ln. Package net/url
// would send them as they are, and many servers refuse that. The rest is unchanged, because a query may be signed.
func EncodeQuery(raw string) string {
	var encoded strings.Builder
	for _, b := range []byte(raw) {
		if b <= ' ' || b > '~' || b == '"' || b == '<' || b == '>' {
			fmt.Fprintf(&encoded, "%%%02X", b)
		} else {
			encoded.WriteByte(b)
		}
	}
	return encoded.String()
}
