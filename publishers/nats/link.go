package nats

import (
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"sync/atomic"
	"time"

	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
)

const (
	connectionName = "notifyq"
	// writeTimeout bounds how long a stalled server blocks Start. The client's default is a minute.
	writeTimeout = 5 * time.Second
	// A silent connection is dropped after two to three intervals. The client's default is 2 min.
	pingInterval = 20 * time.Second
	// maxInFlight is only a safety limit; the relay controls concurrency. The client's default of 4,000 could stall a
	// relay.
	maxInFlight = 1 << 16
)

var errNotConnected = errors.New("nats: not connected")

// link is one client connection and its pending acknowledgements.
type link struct {
	conn *natsgo.Conn
	js   jetstream.JetStream
	log  *slog.Logger

	// up is cached because the client holds its lock while it resolves and dials, so asking it would block.
	up    atomic.Bool
	cause atomic.Pointer[error] // why it is not up, if that is known
	dead  chan struct{}         // closed when the client has closed the connection for good
	lost  chan struct{}         // closed when no more acknowledgements can arrive
}

// dial opens a connection. If no server responds, it returns and keeps connecting in the background.
func dial(cfg Config, inFlight int) (*link, error) {
	l := &link{
		log:  cfg.Logger,
		dead: make(chan struct{}),
		lost: make(chan struct{}),
	}

	// Later options win, so the caller can override the defaults but not the rules.
	options := append(l.defaults(), cfg.Options...)
	options = append(options, l.rules)

	conn, err := natsgo.Connect(cfg.URL, options...)
	if err != nil {
		var malformed *url.Error
		if errors.As(err, &malformed) { // it quotes the URL
			err = malformed.Err
		}
		return nil, fmt.Errorf("nats: connect: %w", err)
	}

	l.conn = conn
	l.js, err = jetstream.New(conn,
		jetstream.WithPublishAsyncTimeout(cfg.AckTimeout),
		jetstream.WithPublishAsyncMaxPending(inFlight),
	)
	if err != nil {
		conn.Close()
		return nil, fmt.Errorf("nats: %w", err)
	}

	// The client's callback may not have run yet.
	if conn.IsConnected() {
		l.up.Store(true)
	}
	return l, nil
}

// close closes the connection; call it once. It fails pending publishes, which the client would let time out.
func (l *link) close() {
	l.up.Store(false)
	close(l.lost)
	l.conn.Close()
}

func (l *link) defaults() []natsgo.Option {
	return []natsgo.Option{
		natsgo.Name(connectionName),
		natsgo.FlusherTimeout(writeTimeout),
		natsgo.PingInterval(pingInterval),
		natsgo.ErrorHandler(func(_ *natsgo.Conn, _ *natsgo.Subscription, err error) {
			l.log.Warn("nats.error", "error", withoutAddresses(err))
		}),
	}
}

// rules sets the options that a relay requires.
func (l *link) rules(o *natsgo.Options) error {
	o.ReconnectBufSize = -1 // buffered messages could be sent after being reported as failed
	o.AllowReconnect = true
	o.MaxReconnect = -1
	o.RetryOnFailedConnect = true
	o.IgnoreAuthErrorAbort = true    // or two auth errors in a row, as in a credential rotation, are fatal
	o.ReconnectOnFlusherError = true // or a failed write is detected only by a timeout

	l.wrapHandlers(o)
	return nil
}

// wrapHandlers makes the link see each change of the connection before the caller's handlers do.
func (l *link) wrapHandlers(o *natsgo.Options) {
	connected := o.ConnectedCB
	reconnected := o.ReconnectedCB
	disconnected := o.DisconnectedErrCB
	failed := o.ReconnectErrCB
	closed := o.ClosedCB

	o.ConnectedCB = func(c *natsgo.Conn) {
		l.connected()
		call(connected, c)
	}
	o.ReconnectedCB = func(c *natsgo.Conn) {
		l.connected()
		call(reconnected, c)
	}
	o.DisconnectedErrCB = func(c *natsgo.Conn, err error) {
		l.disconnected(err)
		callErr(disconnected, c, err)
	}
	o.ReconnectErrCB = func(c *natsgo.Conn, err error) {
		l.failed(err)
		callErr(failed, c, err)
	}
	o.ClosedCB = func(c *natsgo.Conn) {
		l.closed(c.LastError())
		call(closed, c)
	}
}

func (l *link) connected() {
	l.cause.Store(nil)
	l.up.Store(true)
	l.log.Info("nats.connected")
}

func (l *link) disconnected(err error) {
	l.up.Store(false)
	l.failed(err)
}

// failed records and logs a connection error, once for consecutive identical failures.
func (l *link) failed(err error) {
	if err == nil {
		return // we closed the connection
	}

	err = withoutAddresses(err)
	last := l.cause.Swap(&err)
	if last == nil || (*last).Error() != err.Error() {
		l.log.Warn("nats.not_connected", "error", err)
	}
}

func (l *link) closed(err error) {
	l.up.Store(false)
	select {
	case <-l.lost: // we closed the connection
	default:
		l.failed(err)
	}
	close(l.dead)
}

func call(handler natsgo.ConnHandler, c *natsgo.Conn) {
	if handler != nil {
		handler(c)
	}
}

func callErr(handler natsgo.ConnErrHandler, c *natsgo.Conn, err error) {
	if handler != nil {
		handler(c, err)
	}
}
