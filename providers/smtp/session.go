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
	provider       *Provider
	msg            *outgoingEmail
	conn           *conn
	reused         bool // conn came from the pool
	stage          stage
	pendingReplies int // commands whose replies have not been read
	dotSent        bool
	queueID        string // the server's queue ID, if any
	refused        []refusedCopy
}

// send delivers msg. It replaces a stale connection once, with a new one, because other idle ones may be stale too.
func (p *Provider) send(ctx context.Context, msg *outgoingEmail) (notifyq.Receipt, error) {
	s := &session{provider: p, msg: msg, stage: stageConnect}
	if ctx.Err() == nil {
		s.conn = p.pool.get()
		s.reused = s.conn != nil
	}

	err := s.run(ctx)
	if err != nil && ctx.Err() == nil && s.isStale(err) {
		s = &session{provider: p, msg: msg, stage: stageConnect}
		err = s.run(ctx)
	}
	if err != nil {
		return notifyq.Receipt{}, s.classifyFailure(ctx, err)
	}

	p.history.recordAccepted(msg.To.Email)
	return msg.receipt(s.queueID, s.refused, p.history), nil
}

// run connects if necessary, sends the message, and then pools or closes the connection.
func (s *session) run(ctx context.Context) error {
	if !s.reused {
		if err := s.dial(ctx); err != nil {
			s.provider.history.forgetAccepted()
			return err
		}
	}

	s.conn.socket.remaining = maxReplyBytes

	// Cancellation closes the connection, because the next command would overwrite a deadline.
	stop := context.AfterFunc(ctx, s.conn.close)
	err := s.exchange(ctx)
	if _, lost := errors.AsType[*net.OpError](err); lost || errors.Is(err, io.EOF) {
		s.provider.history.forgetAccepted()
	}

	// If stop returns false, the cancellation is already closing the connection, so it cannot be pooled.
	reusable := s.prepareForReuse(err)
	if stop() && reusable {
		s.provider.pool.put(s.conn)
	} else {
		s.conn.close()
	}
	return err
}

func (s *session) dial(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, s.provider.cfg.ConnectTimeout)
	defer cancel()

	socket, err := s.provider.dial(ctx, "tcp", s.provider.cfg.addr())
	if err != nil {
		return err
	}

	s.conn = &conn{socket: limitedConn{Conn: socket}, openedAt: time.Now()}
	return nil
}

func (s *session) exchange(ctx context.Context) error {
	if s.reused {
		limit := min(s.provider.cfg.CommandTimeout, staleTimeout)
		if deadline, ok := ctx.Deadline(); ok {
			limit = min(limit, time.Until(deadline)/2) // leave time for a replacement
		}
		return s.transact(limit)
	}

	if err := s.handshake(ctx); err != nil {
		return err
	}

	return s.transact(s.provider.cfg.CommandTimeout)
}

// prepareForReuse reports whether the connection can be reused after err. If not, it sends QUIT where that is safe.
func (s *session) prepareForReuse(err error) bool {
	var reusable bool
	switch {
	case err == nil:
		s.conn.refusals = 0
		reusable = true

	case isRefusal(err):
		if drainErr := s.conn.withTimeout(cleanupTimeout, s.drainReplies); drainErr != nil {
			return false
		}
		s.conn.refusals++
		reusable = s.resetAfter(replyError(s.stage, err, s.redact))

	case !notifyq.IsMisconfigured(err) && !notifyq.IsPermanent(err):
		return false // QUIT could become part of the message
	}

	if reusable && s.provider.pool.canReuse(s.conn) {
		return true
	}

	s.conn.quit()
	return false
}

// resetAfter sends RSET if a refusal concerns only this message, and reports whether the connection is ready for another.
func (s *session) resetAfter(reply *ReplyError) bool {
	if !s.stage.inMessage() || s.blamesConnection(reply) {
		return false
	}

	// Other outcomes close the connection: the server may be limiting connections, and a new login picks up
	// corrected permissions.
	result := matchingRow(reply, "").outcome
	if result != permanent && result != retried {
		return false
	}

	return s.conn.withTimeout(cleanupTimeout, s.conn.client.Reset) == nil
}

// isStale reports whether err may be caused by reusing the connection, and the server cannot have accepted the message.
func (s *session) isStale(err error) bool {
	if !s.reused || s.dotSent || notifyq.IsPermanent(err) {
		return false
	}
	if !isRefusal(err) {
		return true
	}

	reply := replyError(s.stage, err, s.redact)
	return s.blamesConnection(reply) && statedDelay(reply.Text, time.Now()) == 0
}

// blamesConnection reports whether a new connection might avoid the refusal. Any refusal of MAIL qualifies, because
// servers report idle timeouts, expired logins and per-connection limits there with many different codes.
func (s *session) blamesConnection(reply *ReplyError) bool {
	return s.stage == stageMAIL ||
		reply.Code == codeClosing ||
		reply.Code == codeAuthRequired ||
		sessionLimit.MatchString(reply.Text)
}

// classifyFailure classifies and redacts an error.
func (s *session) classifyFailure(ctx context.Context, err error) error {
	if reply := replyError(s.stage, err, s.redact); reply != nil {
		return s.classifyRefusal(reply)
	}

	_, badCertificate := errors.AsType[*tls.CertificateVerificationError](err)
	if badCertificate || notifyq.IsMisconfigured(err) {
		err = withRemedy(s.describeError(err), certificateRemedy(err))
		return notifyq.WithScope(notifyq.Misconfigured(err), notifyq.ScopeProvider)
	}
	if notifyq.IsPermanent(err) {
		return notifyq.Permanent(s.describeError(err))
	}

	if ctx.Err() != nil {
		err = context.Cause(ctx) // rather than "use of closed network connection"
	}
	handshakeRefused := ctx.Err() == nil && s.refusedHandshake(err)
	err = s.describeError(err)

	// After the final dot, the server may have accepted the message even though no reply arrived.
	if s.dotSent {
		return notifyq.Ambiguous(err)
	}
	if s.stage.inMessage() {
		return notifyq.NotSent(err)
	}

	// The server knows nothing about the message yet, so the failure concerns the whole provider.
	if handshakeRefused {
		err = withRemedy(err, checkCiphers)
	} else if !s.provider.port.greeted.Load() {
		err = withRemedy(err, "check the host and the port in the URL, and that no firewall blocks them")
	}
	return notifyq.WithScope(notifyq.Unavailable(err), notifyq.ScopeProvider)
}

// describeError adds the stage. An error that quotes a secret or an address is replaced by its redacted text.
func (s *session) describeError(err error) error {
	if s.provider.cfg.Guard != nil {
		err = withoutAddresses(err)
	}

	err = fmt.Errorf("smtp: %s: %w", s.stage, err)
	if text := s.redact(err.Error()); text != err.Error() {
		return errors.New(text)
	}
	return err
}

// redact redacts credentials and recipients from text that is stored with the job.
func (s *session) redact(text string) string {
	text = s.provider.conceal(text)
	if s.conn != nil && s.conn.token != "" {
		text = strings.ReplaceAll(text, s.conn.token, "[token]")
	}
	return s.msg.redact(text)
}
