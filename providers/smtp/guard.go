package smtp

import (
	"cmp"
	"context"
	"errors"
	"net"
	"net/netip"
	"slices"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/httpclient"
)

var (
	errNotPublic = notifyq.Misconfigured(notifyq.NotSent(errors.New("the address is not allowed: the host must be on the public internet")))
	errNetwork   = errors.New("network error")
)

// Guard keeps a host that a customer has entered from reaching your own network (SSRF protection). It allows only public IP
// addresses, and checks each connection after DNS resolution. It does not restrict the port.
//
// New accepts any host. For a refused one, Deliver returns a Misconfigured error without connecting. Network errors omit all IP
// addresses, because the customer may read them.
type Guard struct {
	// AllowCIDRs lists non-public ranges to which connections are allowed, such as 10.1.0.0/16. The default is none. Never set
	// it from untrusted input.
	AllowCIDRs []netip.Prefix

	// BlockCIDRs lists up to 1,000 further ranges to block, such as the public addresses of your cluster. The default is none. If
	// an address is in both lists, the narrower range decides, and AllowCIDRs wins a tie.
	BlockCIDRs []netip.Prefix
}

func (g *Guard) validate() error {
	if g == nil {
		return nil
	}

	if field, rule := g.ranges().BrokenRule(); rule != "" {
		return invalid("Guard."+field, rule)
	}
	return nil
}

func (g *Guard) ranges() httpclient.Guard {
	return httpclient.Guard{Allow: slices.Clone(g.AllowCIDRs), Block: slices.Clone(g.BlockCIDRs)}
}

type dialFunc func(ctx context.Context, network, addr string) (net.Conn, error)

// dialerOf returns the function that opens all of a provider's connections.
func dialerOf(cfg Config) dialFunc {
	if cfg.Guard == nil {
		return (&net.Dialer{}).DialContext
	}

	guard := cfg.Guard.ranges()

	// A private name is refused without a lookup, whose result would show whether it exists.
	if !guard.AllowsHost(cfg.Host) {
		return func(context.Context, string, string) (net.Conn, error) {
			return nil, errNotPublic
		}
	}

	return guarded(net.Dialer{}, guard)
}

// guarded returns a function that checks each address to which dialer resolves a name.
func guarded(dialer net.Dialer, guard httpclient.Guard) dialFunc {
	dialer.ControlContext = guard.Control

	return func(ctx context.Context, network, addr string) (net.Conn, error) {
		socket, err := dialer.DialContext(ctx, network, addr)
		if errors.Is(err, httpclient.ErrAddress) {
			return nil, errNotPublic
		}
		return socket, err
	}
}

// withoutAddresses reduces a network error to its cause. Its text can name the worker's own address and the DNS server's.
//
//nolint:contextcheck // the caller has already considered its context
func withoutAddresses(err error) error {
	if _, ok := errors.AsType[*net.OpError](err); !ok {
		return err
	}
	return cmp.Or(httpclient.Reason(context.Background(), err), errNetwork)
}
