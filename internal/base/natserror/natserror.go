// Package natserror describes the NATS client's connection errors, for the publisher and for the worker's check of its settings.
package natserror

import (
	"crypto/tls"
	"errors"
	"fmt"
	"net"

	natsgo "github.com/nats-io/nats.go"
)

// WithRemedy removes the addresses from a connection error, and adds what to check.
func WithRemedy(err error) error {
	return fmt.Errorf("%w; %s", WithoutAddresses(err), remedy(err))
}

func remedy(err error) string {
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	switch {
	case IsLogin(err):
		return "check the user and password, the token or the credentials file"
	case untrusted:
		return "check the host's name and the trusted CAs (nats.RootCAs, or the worker's cacertfile)"
	case errors.Is(err, natsgo.ErrSecureConnWanted):
		return "turn on TLS in the server, or use nats:// without certificates"
	default:
		// Until its first connection, the client reports a refused login only if that was the first error.
		return "check the host and port, that NATS is running, the login, and the client certificate if it requires one"
	}
}

// IsLogin reports whether the server refused the login.
func IsLogin(err error) bool {
	return errors.Is(err, natsgo.ErrAuthorization) || errors.Is(err, natsgo.ErrAuthExpired) || errors.Is(err, natsgo.ErrAuthRevoked)
}

// WithoutAddresses removes hosts and addresses from a network error.
func WithoutAddresses(err error) error {
	if lookup, ok := errors.AsType[*net.DNSError](err); ok {
		return fmt.Errorf("lookup: %s", lookup.Err)
	}
	if network, ok := errors.AsType[*net.OpError](err); ok {
		return fmt.Errorf("%s: %w", network.Op, network.Err)
	}
	return err
}
