package httpclient

import (
	"errors"
	"net/netip"
	"strings"
)

// ParseNetworks parses a comma-separated list of CIDR ranges for Guard.Allow.
func ParseNetworks(text string) ([]netip.Prefix, error) {
	var found []netip.Prefix
	for part := range strings.SplitSeq(text, ",") {
		prefix, err := netip.ParsePrefix(part)
		if err != nil || prefix.Addr().Is4In6() || prefix != prefix.Masked() {
			return nil, errors.New("must be a comma-separated list of CIDR ranges without spaces, such as 10.0.0.0/8")
		}
		found = append(found, prefix)
	}
	return found, nil
}
