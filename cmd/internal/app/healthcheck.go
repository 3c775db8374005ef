package app

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/http"
	"net/netip"
	"slices"
	"strconv"
	"time"

	"github.com/notifyq/notifyq/cmd/internal/settings"
)

// healthcheckTimeout exceeds the server's own database check timeout.
const healthcheckTimeout = 3 * time.Second

// healthcheck probes the local process, for container images that have no HTTP client.
func (p Process) healthcheck(ctx context.Context, path string) int {
	if path == "" {
		path = "/livez"
	}

	if !slices.Contains([]string{"/livez", "/readyz", "/health"}, path) {
		return p.usageError("the healthcheck path must be /livez, /readyz or /health")
	}

	s, ok := p.loadSettings(settings.Options{Only: settings.PartHTTP})
	if !ok {
		return exitSettings
	}

	ctx, cancel := context.WithTimeout(ctx, healthcheckTimeout)
	defer cancel()

	address := net.JoinHostPort(Reachable(s.Host), strconv.Itoa(s.Port))
	err := probeURL(ctx, "http://"+address+path)
	return p.finish(err)
}

// Reachable maps a wildcard address to a loopback address.
func Reachable(host string) string {
	addr, err := netip.ParseAddr(host)
	if err != nil {
		return host
	}

	switch {
	case !addr.IsUnspecified():
		return host
	case addr.Is4():
		return "127.0.0.1"
	default:
		return "::1"
	}
}

func probeURL(ctx context.Context, url string) error {
	req, err := http.NewRequestWithContext(ctx, http.MethodGet, url, nil)
	if err != nil {
		return err
	}

	// Unlike the default transport, this one ignores the environment's proxy.
	transport := &http.Transport{DisableKeepAlives: true}
	resp, err := transport.RoundTrip(req)
	if err != nil {
		return errors.New("no response")
	}
	defer func() { _ = resp.Body.Close() }()

	if resp.StatusCode != http.StatusOK {
		return fmt.Errorf("%d %s", resp.StatusCode, http.StatusText(resp.StatusCode))
	}
	return nil
}
