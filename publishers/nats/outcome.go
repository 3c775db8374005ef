package nats

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"

	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/notifyq/notifyq"
)

var (
	errClosed      = errors.New("nats: the publisher is closed")
	errNoStream    = errors.New("nats: no stream matches the subject; create a stream that covers it, and check that JetStream is on")
	errWrongStream = errors.New("nats: acknowledged by an unexpected stream")
	errLost        = errors.New("nats: the connection was closed before an acknowledgement")
	errNoAck       = errors.New("nats: timed out waiting for an acknowledgement")
)

// errCodeStreamNotMatch is the server's answer to a wrong Nats-Expected-Stream. The client has no constant for it.
const errCodeStreamNotMatch jetstream.ErrorCode = 10060

// startError classifies an error from passing a message to the client.
func startError(err error, limit func() int64) error {
	switch {
	case errors.Is(err, natsgo.ErrMaxPayload):
		err = fmt.Errorf("%w: the message and its headers exceed the server's limit of %d bytes", err, limit())
		return notifyq.Permanent(notifyq.Rejected(err))
	case errors.Is(err, jetstream.ErrTooManyStalledMsgs):
		return notifyq.NotSent(err)
	case errors.Is(err, natsgo.ErrReconnectBufExceeded), // buffering is off, so this means disconnected
		errors.Is(err, natsgo.ErrHeadersNotSupported), // returned by a client that has never connected
		errors.Is(err, natsgo.ErrConnectionClosed),
		errors.Is(err, natsgo.ErrConnectionDraining),
		errors.Is(err, natsgo.ErrInvalidConnection):
		return notifyq.Unavailable(err)
	}

	return fmt.Errorf("nats: publish: %w", withoutAddresses(err)) // a write may have failed after the last byte
}

// ackError classifies a failed acknowledgement.
func ackError(err error) error {
	if refusal, ok := errors.AsType[*jetstream.APIError](err); ok {
		switch refusal.ErrorCode {
		case jetstream.JSErrCodeStreamMessageExceedsMaximum:
			return notifyq.Permanent(notifyq.Rejected(refusal))
		case errCodeStreamNotMatch:
			return notifyq.Rejected(fmt.Errorf("%w; configure the stream that covers the subject, or correct the subject's prefix", refusal))
		default:
			return notifyq.Rejected(refusal)
		}
	}

	switch {
	case errors.Is(err, jetstream.ErrNoStreamResponse):
		return notifyq.Rejected(errNoStream)
	case errors.Is(err, jetstream.ErrAsyncPublishTimeout):
		return errNoAck
	default:
		return err // disconnected or invalid acknowledgement: the message may be stored
	}
}

// pendingAck is a message awaiting its acknowledgement.
type pendingAck struct {
	future  jetstream.PubAckFuture
	link    *link
	stream  string // the only one that may acknowledge, or empty
	denials int64  // the link's count before the message was sent
}

// Wait returns nil once the message is stored, by this attempt or an earlier one.
func (p *pendingAck) Wait(ctx context.Context) error {
	err := p.wait(ctx)

	// The server does not say which message it denied, so the outcome remains unknown.
	if errors.Is(err, errNoAck) && p.link.denials.Load() > p.denials {
		return fmt.Errorf("%w; the server denied a permission, so allow the user to publish to the subject and to subscribe to _INBOX.>", err)
	}
	return err
}

func (p *pendingAck) wait(ctx context.Context) error {
	select {
	case ack := <-p.future.Ok():
		return p.checkAck(ack)
	case err := <-p.future.Err():
		return ackError(err)
	case <-p.link.lost:
	case <-ctx.Done():
	}

	select { // prefer an acknowledgement that arrived at the same time
	case ack := <-p.future.Ok():
		return p.checkAck(ack)
	case err := <-p.future.Err():
		return ackError(err)
	default:
	}

	if ctx.Err() != nil {
		return fmt.Errorf("%w: %w", errNoAck, context.Cause(ctx))
	}
	return errLost
}

func (p *pendingAck) checkAck(ack *jetstream.PubAck) error {
	if p.stream != "" && ack.Stream != p.stream {
		return errWrongStream
	}
	return nil
}

// withRemedy adds what to check after a connection error.
func withRemedy(err error) error {
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	switch {
	case isLoginError(err):
		return fmt.Errorf("%w; check the user and password, the token or the credentials file", err)
	case untrusted:
		return fmt.Errorf("%w; check the trusted CAs and the host's name", err)
	case errors.Is(err, natsgo.ErrSecureConnWanted):
		return fmt.Errorf("%w; turn on TLS in the server, or use nats:// without certificates", err)
	default:
		// Until its first connection, the client reports a refused login only if that was the first error.
		return fmt.Errorf("%w; check the host and port, that NATS is running, and the login", err)
	}
}

func isLoginError(err error) bool {
	return errors.Is(err, natsgo.ErrAuthorization) || errors.Is(err, natsgo.ErrAuthExpired) || errors.Is(err, natsgo.ErrAuthRevoked)
}

// withoutAddresses removes hosts and addresses from a network error.
func withoutAddresses(err error) error {
	var lookup *net.DNSError
	if errors.As(err, &lookup) {
		return fmt.Errorf("lookup: %s", lookup.Err)
	}

	var network *net.OpError
	if errors.As(err, &network) {
		return fmt.Errorf("%s: %w", network.Op, network.Err)
	}
	return err
}
