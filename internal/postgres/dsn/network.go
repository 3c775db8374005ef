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

// ensureDialer returns the dialer to modify. Unset fields keep Go's defaults.
func (a *adopter) ensureDialer() *net.Dialer {
	if a.dialer == nil {
		a.dialer = &net.Dialer{Timeout: a.ConnectTimeout, KeepAliveConfig: net.KeepAliveConfig{Enable: true}}
	}
	return a.dialer
}

func parseWholeNumber(value string) (int, error) {
	const rule = "must be a whole number"

	n, err := strconv.ParseInt(strings.TrimSpace(value), 10, 32)
	if err != nil {
		return 0, errors.New(rule)
	}
	if n < 0 {
		return 0, errors.New(rule)
	}
	return int(n), nil
}

func (a *adopter) setKeepalives(value string) error {
	n, err := parseWholeNumber(value)
	if err != nil {
		return err
	}

	if n == 0 {
		dialer := a.ensureDialer()
		dialer.KeepAlive = -1
		dialer.KeepAliveConfig.Enable = false
	}
	return nil
}

// systemDefault selects the operating system's value in a net.KeepAliveConfig. A connection string uses 0 for that.
const systemDefault = -1

func (a *adopter) setKeepaliveIdle(value string) error {
	seconds, err := parseWholeNumber(value)
	if err != nil {
		return err
	}

	a.ensureDialer().KeepAliveConfig.Idle = cmp.Or(time.Duration(seconds)*time.Second, systemDefault)
	return nil
}

func (a *adopter) setKeepaliveInterval(value string) error {
	seconds, err := parseWholeNumber(value)
	if err != nil {
		return err
	}

	a.ensureDialer().KeepAliveConfig.Interval = cmp.Or(time.Duration(seconds)*time.Second, systemDefault)
	return nil
}

func (a *adopter) setKeepaliveCount(value string) error {
	count, err := parseWholeNumber(value)
	if err != nil {
		return err
	}

	a.ensureDialer().KeepAliveConfig.Count = cmp.Or(count, systemDefault)
	return nil
}

// setTCPUserTimeout sets how many milliseconds data may remain unacknowledged. 0 selects the system default.
func (a *adopter) setTCPUserTimeout(value string) error {
	millis, err := parseWholeNumber(value)
	if err != nil {
		return err
	}
	if millis == 0 {
		return nil
	}

	a.ensureDialer().Control = func(network, _ string, conn syscall.RawConn) error {
		if !strings.HasPrefix(network, "tcp") {
			return nil
		}

		var setErr error
		err := conn.Control(func(fd uintptr) {
			setErr = setUserTimeout(fd, millis)
		})
		if err != nil {
			return err
		}
		return setErr
	}
	return nil
}

// setHostAddress bypasses the DNS lookup. Certificates are still verified against the host name.
func (a *adopter) setHostAddress(value string) error {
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
