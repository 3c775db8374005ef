package smtp

import (
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/textproto"
	"strings"
	"sync/atomic"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/guard"
)

// A port with implicit TLS waits for the client to speak first, so it looks like a server that greets slowly. A TLS
// handshake on a second connection tells them apart, while the first connection keeps waiting.
const (
	// probeAfter exceeds the usual greeting pauses, such as Postfix's 6 s, because those servers penalize a client that
	// speaks first.
	probeAfter = 10 * time.Second
	// probeSoonAfter applies if the port is probably wrong.
	probeSoonAfter = time.Second
	probeTimeout   = 10 * time.Second
	probeValidFor  = time.Minute
)

var (
	errImplicitTLS   = errors.New("this port expects TLS from the start: use smtps:// with this port and no tls parameter (TLSImplicit in Go)")
	errNoImplicitTLS = errors.New("this port does not start with TLS: use smtp:// with this port and ?tls=starttls (TLSStartTLS in Go)")
	errNotSMTP       = errors.New("this port does not speak SMTP: check the port in the URL")
)

// portState holds what is known about the protocol of the server's port.
type portState struct {
	probeDelay time.Duration // probeAfter, except in tests

	greeted       atomic.Bool // the server has spoken SMTP, so it is never probed
	wrongProtocol atomic.Bool // the latest probe found another protocol

	probeLock chan struct{} // held during a probe; guards the rest
	probedAt  time.Time
	fault     error
}

func newPort() *portState {
	return &portState{probeDelay: probeAfter, probeLock: make(chan struct{}, 1)}
}

// readGreeting waits for the greeting, unless the port turns out to speak another protocol.
func (s *session) readGreeting(ctx context.Context, stream net.Conn) error {
	if s.provider.port.greeted.Load() {
		return s.awaitGreeting(stream)
	}

	ctx, cancel := context.WithCancel(ctx)
	defer cancel()

	// Watch the port while waiting for the greeting. If the port is wrong, watchPort closes the connection.
	greetingDone := make(chan struct{})
	fault := make(chan error, 1)
	go func() { fault <- s.watchPort(ctx, greetingDone) }()

	greetErr := s.awaitGreeting(stream)
	_, garbled := errors.AsType[textproto.ProtocolError](greetErr)
	if garbled || s.provider.port.greeted.Load() {
		cancel() // the server has spoken, so no probe is needed
	}
	close(greetingDone)

	if err := <-fault; err != nil {
		return notifyq.Misconfigured(err)
	}
	if garbled {
		return notifyq.Misconfigured(errNotSMTP)
	}
	return greetErr
}

// awaitGreeting reads the greeting and records that the port speaks SMTP. A refusal shows that too.
func (s *session) awaitGreeting(stream net.Conn) error {
	err := s.conn.withTimeout(s.provider.cfg.CommandTimeout, func() error {
		return s.conn.greet(stream, s.provider.cfg.Host)
	})
	if err == nil || isRefusal(err) {
		s.provider.port.greeted.Store(true)
	}
	return err
}

// watchPort probes the port once the server has been silent for long, or has closed the connection without a word. If the
// port is wrong, it ends the wait for the greeting.
func (s *session) watchPort(ctx context.Context, greetingDone <-chan struct{}) error {
	if s.provider.cfg.TLS == TLSImplicit {
		return nil
	}

	select {
	case <-ctx.Done():
	case <-greetingDone:
	case <-time.After(s.provider.silenceAllowed(ctx)):
	}

	if ctx.Err() != nil {
		return nil
	}

	fault := s.provider.portFault(ctx)
	if fault != nil {
		s.conn.close()
	}
	return fault
}

func (p *Provider) silenceAllowed(ctx context.Context) time.Duration {
	wait := p.port.probeDelay
	if p.cfg.Port == DefaultPortImplicit || p.port.wrongProtocol.Load() {
		wait = min(wait, probeSoonAfter)
	}

	if deadline, ok := ctx.Deadline(); ok {
		wait = min(wait, time.Until(deadline)/2) // leave time for the probe
	}
	return wait
}

// portFault returns what is wrong with a silent port, or nil. Concurrent sessions share one probe.
func (p *Provider) portFault(ctx context.Context) error {
	select {
	case p.port.probeLock <- struct{}{}:
	case <-ctx.Done():
		return nil
	}
	defer func() { <-p.port.probeLock }()

	if time.Since(p.port.probedAt) < probeValidFor {
		return p.port.fault
	}

	fault := p.probe(ctx)

	// A cancelled probe that found nothing is inconclusive, so it is not cached.
	if fault != nil || ctx.Err() == nil {
		p.port.probedAt = time.Now()
		p.port.fault = fault
		p.port.wrongProtocol.Store(fault != nil)
	}
	return fault
}

// probe starts a TLS handshake, and sends nothing else.
func (p *Provider) probe(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, probeTimeout)
	defer cancel()

	socket, err := p.dial(ctx, "tcp", p.cfg.addr())
	if err != nil {
		return nil //nolint:nilerr // an unreachable port shows no protocol
	}
	defer func() { _ = socket.Close() }()

	cfg := p.tls
	if cfg == nil {
		cfg = &tls.Config{ServerName: p.cfg.Host, MinVersion: tls.VersionTLS12}
	}

	err = guard.Func(nil, "TLSConfig", tls.Client(socket, cfg).HandshakeContext)(ctx)
	if speaksTLS(err) {
		return errImplicitTLS
	}
	if answersWith(err, "HTTP/") {
		return errNotSMTP
	}
	return nil
}

// speaksTLS reports whether a handshake succeeded, or failed with an untrusted certificate or a TLS alert.
func speaksTLS(handshakeErr error) bool {
	if handshakeErr == nil {
		return true
	}
	if _, ok := errors.AsType[*tls.CertificateVerificationError](handshakeErr); ok {
		return true
	}

	opErr, ok := errors.AsType[*net.OpError](handshakeErr)
	return ok && opErr.Op == "remote error"
}

// answersWith reports whether a TLS handshake failed because the server sent plain text with this prefix.
func answersWith(err error, prefix string) bool {
	plain, ok := errors.AsType[tls.RecordHeaderError](err)
	return ok && strings.HasPrefix(string(plain.RecordHeader[:]), prefix)
}
