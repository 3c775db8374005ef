package nats

import (
	"context"
	"errors"
	"fmt"
	"net"

	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/notifyq/notifyq"
)

var (
	errClosed      = errors.New("nats: the publisher is closed")
	errNoStream    = errors.New("nats: no stream matches the subject")
	errWrongStream = errors.New("nats: acknowledged by an unexpected stream")
	errLost        = errors.New("nats: the connection was closed before an acknowledgement")
	errNoAck       = errors.New("nats: timed out waiting for an acknowledgement")
)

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
		if refusal.ErrorCode == jetstream.JSErrCodeStreamMessageExceedsMaximum {
			return notifyq.Permanent(notifyq.Rejected(refusal))
		}
		return notifyq.Rejected(refusal)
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
	future jetstream.PubAckFuture
	lost   <-chan struct{} // closed when the connection is gone
	stream string          // the only one that may acknowledge, or empty
}

// Wait returns nil once the message is stored, by this attempt or an earlier one.
func (p *pendingAck) Wait(ctx context.Context) error {
	select {
	case ack := <-p.future.Ok():
		return p.checkAck(ack)
	case err := <-p.future.Err():
		return ackError(err)
	case <-p.lost:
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
