package smtp

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"regexp"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
)

// staleTimeout limits the first reply on a reused connection, which a firewall may have dropped silently.
const staleTimeout = 5 * time.Second

// sessionLimit matches replies that a new connection avoids, such as "too many messages in this session".
var sessionLimit = regexp.MustCompile(`(?i)\b(?:this|per|one|single) (?:session|connection)\b|session (?:has )?expired`)

// session sends one message over one connection. It uses go-mail only for the handshake, because go-mail neither
// pipelines nor reports whether a connection was lost before or after the final dot.
type session struct {
	p       *Provider
	msg     *outgoing
	conn    *conn
	reused  bool // conn came from the pool
	at      stage
	pending int // commands whose replies have not been read
	dotSent bool
	queued  string // the server's queue ID, if any
	refused []refusedCopy
}

// send delivers msg. It replaces a stale connection once, with a new one, because other idle ones may be stale too.
func (p *Provider) send(ctx context.Context, msg *outgoing) (notifyq.Receipt, error) {
	s := &session{p: p, msg: msg, at: stageConnect}
	if ctx.Err() == nil {
		s.conn = p.pool.get()
		s.reused = s.conn != nil
	}

	err := s.run(ctx)
	if err != nil && ctx.Err() == nil && s.stale(err) {
		s = &session{p: p, msg: msg, at: stageConnect}
		err = s.run(ctx)
	}
	if err != nil {
		return notifyq.Receipt{}, s.failure(ctx, err)
	}

	p.history.accept(msg.To.Email)
	return msg.receipt(s.queued, s.refused, p.history), nil
}

// run connects if necessary, sends the message, and then pools or closes the connection.
func (s *session) run(ctx context.Context) error {
	if !s.reused {
		if err := s.dial(ctx); err != nil {
			s.p.history.forget()
			return err
		}
	}

	s.conn.socket.remaining = maxReplyBytes

	// Cancellation closes the connection, because the next command would overwrite a deadline.
	stop := context.AfterFunc(ctx, s.conn.close)
	err := s.exchange(ctx)
	if _, lost := errors.AsType[*net.OpError](err); lost || errors.Is(err, io.EOF) {
		s.p.history.forget()
	}

	reusable := s.finish(err)
	if stop() && reusable {
		s.p.pool.put(s.conn)
	} else {
		s.conn.close()
	}
	return err
}

func (s *session) dial(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, s.p.cfg.ConnectTimeout)
	defer cancel()

	socket, err := s.p.dial(ctx, "tcp", s.p.cfg.addr())
	if err != nil {
		return err
	}

	s.conn = &conn{socket: limitedConn{Conn: socket}, opened: time.Now()}
	return nil
}

func (s *session) exchange(ctx context.Context) error {
	if s.reused {
		limit := min(s.p.cfg.CommandTimeout, staleTimeout)
		if deadline, ok := ctx.Deadline(); ok {
			limit = min(limit, time.Until(deadline)/2) // leave time for a replacement
		}
		return s.transact(limit)
	}

	if err := s.handshake(ctx); err != nil {
		return err
	}

	return s.transact(s.p.cfg.CommandTimeout)
}

// finish reports whether the connection can be reused after err. If not, it sends QUIT where that is safe.
func (s *session) finish(err error) bool {
	var reusable bool
	switch {
	case err == nil:
		s.conn.refusals = 0
		reusable = true

	case isRefusal(err):
		if drainErr := s.conn.within(cleanupTimeout, s.drain); drainErr != nil {
			return false
		}
		s.conn.refusals++
		reusable = s.resetAfter(replyError(s.at, err, s.clean))

	case !notifyq.IsMisconfigured(err) && !notifyq.IsPermanent(err):
		return false // QUIT could become part of the message
	}

	if reusable && s.p.pool.accepts(s.conn) {
		return true
	}

	s.conn.quit()
	return false
}

// resetAfter sends RSET if a refusal concerns only this message, and reports whether the connection is ready for another.
func (s *session) resetAfter(reply *ReplyError) bool {
	if !s.at.inMessage() || s.blamesConnection(reply) {
		return false
	}

	// Other outcomes close the connection: the server may be limiting connections, and a new login picks up
	// corrected permissions.
	result := rowOf(reply, "").outcome
	if result != permanent && result != retried {
		return false
	}

	return s.conn.within(cleanupTimeout, s.conn.client.Reset) == nil
}

// stale reports whether err may be caused by reusing the connection, and the server cannot have accepted the message.
func (s *session) stale(err error) bool {
	if !s.reused || s.dotSent || notifyq.IsPermanent(err) {
		return false
	}
	if !isRefusal(err) {
		return true
	}

	reply := replyError(s.at, err, s.clean)
	return s.blamesConnection(reply) && statedDelay(reply.Text, time.Now()) == 0
}

// blamesConnection reports whether a new connection might avoid the refusal. Any refusal of MAIL qualifies, because
// servers report idle timeouts, expired logins and per-connection limits there with many different codes.
func (s *session) blamesConnection(reply *ReplyError) bool {
	return s.at == stageMAIL ||
		reply.Code == codeClosing ||
		reply.Code == codeAuthRequired ||
		sessionLimit.MatchString(reply.Text)
}

// failure classifies and redacts an error.
func (s *session) failure(ctx context.Context, err error) error {
	if reply := replyError(s.at, err, s.clean); reply != nil {
		return s.refusal(reply)
	}

	_, badCertificate := errors.AsType[*tls.CertificateVerificationError](err)
	if badCertificate || notifyq.IsMisconfigured(err) {
		err = withRemedy(s.described(err), certificateRemedy(err))
		return notifyq.WithScope(notifyq.Misconfigured(err), notifyq.ScopeProvider)
	}
	if notifyq.IsPermanent(err) {
		return notifyq.Permanent(s.described(err))
	}

	if ctx.Err() != nil {
		err = context.Cause(ctx) // rather than "use of closed network connection"
	}
	err = s.described(err)

	if s.dotSent {
		return notifyq.Ambiguous(err)
	}
	if s.at.inMessage() {
		return notifyq.NotSent(err)
	}

	// The server knows nothing about the message yet, so the failure concerns the whole provider.
	if !s.p.port.greeted.Load() {
		err = withRemedy(err, "check the host and the port in the URL, and that no firewall blocks them")
	}
	return notifyq.WithScope(notifyq.Unavailable(err), notifyq.ScopeProvider)
}

// described adds the stage. An error that quotes a secret or an address is replaced by its redacted text.
func (s *session) described(err error) error {
	err = fmt.Errorf("smtp: %s: %w", s.at, err)
	if text := s.clean(err.Error()); text != err.Error() {
		return errors.New(text)
	}
	return err
}

// clean redacts credentials and recipients from text that is stored with the job.
func (s *session) clean(text string) string {
	text = s.p.conceal(text)
	if s.conn != nil && s.conn.token != "" {
		text = strings.ReplaceAll(text, s.conn.token, "[token]")
	}
	return s.msg.redact(text)
}
