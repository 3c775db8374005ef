package auth

import (
	"errors"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
)

// Errors returned by RequireLoopback.
var (
	ErrCrossOrigin = errors.New("cross-origin browser request")
	ErrUnknownHost = errors.New("the Host header does not name this machine")
)

// RequireLoopback protects a server without keys from web pages in a local browser. Any page can submit a form (CSRF),
// and DNS rebinding also lets it read the responses. A request must therefore not be cross-origin, and its Host must be
// a loopback address or a single label, such as localhost or a container name, with any port. A public site cannot own
// a single label, because it resolves only on the machine or its local network.
//
// It does not keep out the visitors of a proxy, which can replace their Host with its upstream's.
func RequireLoopback(r *http.Request) error {
	target := url.URL{Host: r.Host}
	if host := target.Hostname(); !IsLoopback(host) && !isLabel(host) {
		return ErrUnknownHost
	}
	if err := new(http.CrossOriginProtection).Check(r); err != nil {
		return ErrCrossOrigin
	}
	return nil
}

// IsLoopback reports whether host is localhost or a loopback address. It rejects IPv6 zones, which can contain any text,
// including a domain name.
func IsLoopback(host string) bool {
	if strings.EqualFold(host, "localhost") {
		return true
	}

	addr, err := netip.ParseAddr(host)
	if err != nil {
		return false
	}
	return addr.Zone() == "" && addr.Unmap().IsLoopback()
}

// isLabel reports whether host is a single DNS label. It rejects IP addresses and dots, including non-ASCII dots.
func isLabel(host string) bool {
	for i := range len(host) {
		b := host[i]
		letter := (b >= 'a' && b <= 'z') || (b >= 'A' && b <= 'Z')
		digit := b >= '0' && b <= '9'
		if !letter && !digit && b != '-' && b != '_' {
			return false
		}
	}
	return host != ""
}
