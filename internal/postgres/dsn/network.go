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

// dial is the dialer to change. What is not set in it is Go's, as without any of these parameters.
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

// seconds sets a time of the keepalives. 0 is the system's, for which Go has a negative one.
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

// userTimeout is how long, in milliseconds, data may stay unacknowledged. 0 is the system's.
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

// address saves looking the host up. Its name still counts for certificates.
func (a *adopter) address(value string) error {
	if _, err := netip.ParseAddr(value); err != nil {
		return errors.New("must be one IP address")
	}
	for _, f := range a.Fallbacks {
		if f.Host != a.Host {
			return errors.New("cannot be used with multiple hosts")
		}
	}
	if strings.HasPrefix(a.Host, "/") { // which is also the host of who gives none
		return errors.New("must be set together with host")
	}
	a.LookupFunc = func(context.Context, string) ([]string, error) { return []string{value}, nil }
	return nil
}
