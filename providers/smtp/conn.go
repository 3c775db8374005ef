package smtp

import (
	"errors"
	"net"
	"time"

	"github.com/wneessen/go-mail/smtp"
)

const (
	// maxReplyBytes limits what a server may send during one delivery, including certificates, because textproto would
	// buffer an endless reply.
	maxReplyBytes = 1 << 20
	// cleanupTimeout limits QUIT and RSET, which cannot change the outcome.
	cleanupTimeout = time.Second
)

var errReplyTooLong = errors.New("the server sent more than 1 MiB")

// conn is a connection to the server. It belongs to either one session or the pool.
type conn struct {
	socket    limitedConn  // below TLS
	client    *smtp.Client // nil before the greeting
	token     string       // the XOAUTH2 token, kept for redaction
	openedAt  time.Time
	refusals  int         // consecutive refused messages
	mails     int         // MAIL commands so far
	maxMails  int         // the server's limit on them, or 0
	idleTimer *time.Timer // runs while the connection is idle
}

func (c *conn) offers(extension string) bool {
	offered, _ := c.client.Extension(extension)
	return offered
}

// withTimeout runs f with a deadline on the connection.
func (c *conn) withTimeout(limit time.Duration, f func() error) error {
	if err := c.socket.SetDeadline(time.Now().Add(limit)); err != nil {
		return err
	}
	return f()
}

// quit closes the connection gracefully. The server must be waiting for a command.
func (c *conn) quit() {
	if c.client != nil && c.client.HasConnection() {
		_ = c.withTimeout(cleanupTimeout, c.client.Quit)
	}
	c.close()
}

// close interrupts any I/O, and makes the server discard an unfinished message. It is safe to call concurrently.
func (c *conn) close() { _ = c.socket.Close() }

// limitedConn fails reads after a number of bytes.
type limitedConn struct {
	net.Conn
	remaining int
}

func (c *limitedConn) Read(p []byte) (int, error) {
	if c.remaining <= 0 {
		return 0, errReplyTooLong
	}
	n, err := c.Conn.Read(p[:min(len(p), c.remaining)])
	c.remaining -= n
	return n, err
}
