package dsn

import (
	"cmp"
	"context"
	"errors"
	"net"
	"net/netip"
	"strconv"
	"strings"
	"syscall"
	"time"
)

// dial returns the dialer to modify. Unset fields keep Go's defaults.
func (a *adopter) dial() *net.Dialer {
	if a.dialer == nil {
		a.dialer = &net.Dialer{Timeout: a.ConnectTimeout, KeepAliveConfig: net.KeepAliveConfig{Enable: true}}
	}
	return a.dialer
}

func whole(value string) (int, error) {
	n, err := strconv.ParseInt(strings.TrimSpace(value), 10, 32)
	if err != nil || n < 0 {
		return 0, errors.New("must be a whole number")
	}
	return int(n), nil
}

func (a *adopter) keepalives(value string) error {
	n, err := whole(value)
	if err == nil && n == 0 {
		a.dial().KeepAlive, a.dial().KeepAliveConfig.Enable = -1, false
	}
	return err
}

// seconds sets a keepalive duration. 0 selects the system default, which Go represents as a negative value.
func seconds(of func(*net.KeepAliveConfig) *time.Duration) func(*adopter, string) error {
	return func(a *adopter, value string) error {
		n, err := whole(value)
		if err == nil {
			*of(&a.dial().KeepAliveConfig) = cmp.Or(time.Duration(n)*time.Second, -1)
		}
		return err
	}
}

func (a *adopter) keepaliveCount(value string) error {
	n, err := whole(value)
	if err == nil {
		a.dial().KeepAliveConfig.Count = cmp.Or(n, -1)
	}
	return err
}

// userTimeout sets how many milliseconds data may remain unacknowledged. 0 selects the system default.
func (a *adopter) userTimeout(value string) error {
	n, err := whole(value)
	if err == nil && n > 0 {
		a.dial().Control = func(network, _ string, c syscall.RawConn) error {
			if !strings.HasPrefix(network, "tcp") {
				return nil
			}

			var failed error
			if err := c.Control(func(fd uintptr) { failed = setUserTimeout(fd, n) }); err != nil {
				return err
			}
			return failed
		}
	}

	return err
}

// address bypasses the DNS lookup. Certificates are still verified against the host name.
func (a *adopter) address(value string) error {
	if _, err := netip.ParseAddr(value); err != nil {
		return errors.New("must be one IP address")
	}

	for _, f := range a.Fallbacks {
		if f.Host != a.Host {
			return errors.New("cannot be used with multiple hosts")
		}
	}

	if strings.HasPrefix(a.Host, "/") { // a Unix socket, which is also the default host
		return errors.New("must be set together with host")
	}

	a.LookupFunc = func(context.Context, string) ([]string, error) { return []string{value}, nil }
	return nil
}
