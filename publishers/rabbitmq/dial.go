package rabbitmq

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"sync/atomic"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/notifyq/notifyq"
)

const (
	dialTimeout      = 15 * time.Second // RabbitMQ takes 3 s to refuse a login
	defaultHeartbeat = 10 * time.Second
	missedHeartbeats = 3 // after these, a silent connection is dropped
)

var (
	errCertificate = errors.New("rabbitmq: the broker's certificate is not trusted or has expired; set cacertfile to its CA, " +
		"and server_name_indication if it names another host; verify_none has no effect")
	errNoTLS      = errors.New("rabbitmq: the port does not use TLS; use the broker's TLS port, usually 5671, or amqp://")
	errTLSRefused = errors.New("rabbitmq: the broker refused the TLS handshake; set certfile and keyfile to a certificate that it trusts")
	errNoAMQP     = errors.New("rabbitmq: the server did not complete the handshake; check that RabbitMQ is running, " +
		"and that the port matches the scheme, usually 5672 for amqp:// and 5671 for amqps://")
	errMechanism = errors.New("rabbitmq: the broker does not offer this login mechanism; change auth_mechanism, " +
		"or the broker's auth_mechanisms")
	errLogin = errors.New("rabbitmq: the broker closed the connection during the login; check the user and password, " +
		"or that the client certificate names a user")
	errVhost = errors.New("rabbitmq: the broker refused the virtual host; check the URL's path, " +
		"and the user's permissions and connection limit there")
)

// socket hides deadlines from the client and sets its own. The client stops extending its read deadline while a write blocks.
// During a resource alarm it would drop each connection, and leave another copy of the events in the broker's buffers.
type socket struct {
	tcp     net.Conn
	stream  net.Conn              // tcp, or TLS over it
	readErr atomic.Pointer[error] // the client keeps only the text

	readTimeout atomic.Int64 // a time.Duration; zero during the handshake, and without heartbeats
}

func (s *socket) extendDeadline() {
	if timeout := time.Duration(s.readTimeout.Load()); timeout > 0 {
		_ = s.tcp.SetReadDeadline(time.Now().Add(timeout)) // if this fails, so does Read
	}
}

func (s *socket) Read(b []byte) (int, error) {
	s.extendDeadline()
	n, err := s.stream.Read(b)
	if err != nil {
		s.readErr.CompareAndSwap(nil, &err)
		_ = s.Close() // the client's shutdown waits for blocked writes
	}
	return n, err
}

func (s *socket) Write(b []byte) (int, error) { return s.stream.Write(b) }

// Close omits the TLS alert, whose write could block.
func (s *socket) Close() error { return s.tcp.Close() }

// dial connects and logs in. Its error is Unavailable unless a setting is likely to be wrong.
func dial(ctx context.Context, t *target, channels int) (*connection, error) {
	tlsConfig, err := t.loadTLS()
	if err != nil {
		return nil, err
	}

	ctx, cancel := context.WithTimeout(ctx, dialTimeout+t.connectTimeout)
	defer cancel()

	dialer := net.Dialer{Timeout: t.connectTimeout}
	tcp, err := dialer.DialContext(ctx, "tcp", t.address)
	if err != nil {
		return nil, unreachable(err)
	}

	s := &socket{tcp: tcp, stream: tcp}
	if t.usesTLS() {
		s.stream = tls.Client(tcp, tlsConfig)
	}

	stop := context.AfterFunc(ctx, func() { _ = s.Close() })
	client, err := s.handshake(ctx, t, channels)
	if !stop() {
		return nil, unreachable(context.Cause(ctx))
	}
	if err != nil {
		_ = s.Close()
		return nil, handshakeError(err)
	}

	s.readTimeout.Store(int64(missedHeartbeats * client.Config.Heartbeat))
	s.extendDeadline()
	return newConnection(client, s), nil
}

func (s *socket) handshake(ctx context.Context, t *target, channels int) (*amqp.Connection, error) {
	if secure, ok := s.stream.(*tls.Conn); ok {
		if err := secure.HandshakeContext(ctx); err != nil {
			return nil, err
		}
	}

	properties := amqp.NewConnectionProperties()
	properties.SetClientConnectionName("notifyq")
	client, err := amqp.Open(s, amqp.Config{
		SASL:       t.logins(),
		Vhost:      t.vhost,
		ChannelMax: uint16(channels),
		Heartbeat:  t.heartbeat,
		FrameSize:  t.frameBytes,
		Properties: properties,
		Locale:     "en_US",
	})

	// With TLS 1.3, a refused client certificate shows only in the first read.
	if readErr := s.readErr.Load(); readErr != nil {
		return nil, errors.Join(err, *readErr)
	}
	return client, err
}

// handshakeError replaces an error with its remedy. The broker's own text can contain the user's name.
func handshakeError(err error) error {
	if _, ok := errors.AsType[*tls.CertificateVerificationError](err); ok {
		return errCertificate
	}
	if _, ok := errors.AsType[tls.RecordHeaderError](err); ok {
		return errNoTLS
	}
	if alert, ok := errors.AsType[*net.OpError](err); ok && alert.Op == "remote error" {
		return errTLSRefused
	}

	switch {
	case errors.Is(err, amqp.ErrSASL):
		return errMechanism
	case errors.Is(err, amqp.ErrCredentials), replyCode(err) == amqp.AccessRefused:
		return errLogin
	case replyCode(err) == amqp.NotAllowed:
		return errVhost
	default:
		return notifyq.Unavailable(errNoAMQP)
	}
}

// replyCode returns the code with which the broker closed a channel or connection, or 0.
func replyCode(err error) int {
	if reply, ok := errors.AsType[*amqp.Error](err); ok && reply.Server {
		return reply.Code
	}
	return 0
}

// unreachable describes a network error without its addresses.
func unreachable(err error) error {
	if lookup, ok := errors.AsType[*net.DNSError](err); ok {
		err = errors.New(lookup.Err)
	}
	if network, ok := errors.AsType[*net.OpError](err); ok {
		err = network.Err
	}

	err = fmt.Errorf("rabbitmq: cannot reach the broker: %w; check the host and port, and that RabbitMQ is running", err)
	return notifyq.Unavailable(err)
}
