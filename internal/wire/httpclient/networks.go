package httpclient

import (
	"errors"
	"net/netip"
	"strings"
)

var errNetworks = errors.New("must be a comma-separated list of CIDR ranges without spaces, such as 10.0.0.0/8")

// ParseNetworks parses a comma-separated list of CIDR ranges for a Guard.
func ParseNetworks(text string) ([]netip.Prefix, error) {
	var prefixes []netip.Prefix
	for part := range strings.SplitSeq(text, ",") {
		prefix, err := netip.ParsePrefix(part)
		if err != nil {
			return nil, errNetworks
		}
		if prefix.Addr().Is4In6() || prefix != prefix.Masked() {
			return nil, errNetworks
		}
		prefixes = append(prefixes, prefix)
	}
	return prefixes, nil
}
