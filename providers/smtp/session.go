package smtp

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"io"
	"net"
	"net/textproto"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/wneessen/go-mail/smtp"

	"github.com/notifyq/notifyq"
)

// quitTimeout limits QUIT, which cannot change the outcome.
const quitTimeout = time.Second

var (
	errNoStartTLS = errors.New("the server does not offer STARTTLS; to send unencrypted, set TLS to none")
	errNoAuth     = errors.New("the server offers neither AUTH PLAIN nor AUTH LOGIN")
	errNoXOAUTH2  = errors.New("the server does not offer AUTH XOAUTH2")
	errNoToken    = errors.New("cannot obtain an access token")
	errNoSMTPUTF8 = errors.New("an address needs SMTPUTF8, which the server does not offer")
)

// session is one connection for one message.
//
// It drives go-mail's protocol client step by step, instead of its Send. Send replaces the deadline of the context by
// its own, can't tell a connection lost before the dot from one lost after it, reports an accepted message as failed
// when the RSET behind it fails, and says QUIT after a failure to render, which makes the writer below it end the half
// message with a dot first.
type session struct {
	p      *Provider
	msg    *message
	conn   *conn
	client *smtp.Client
	at     stage
	asked  bool   // the dot was handed to the network
	queued string // what the server calls the message, or empty
	token  string // of XOAUTH2
}

// send delivers msg and returns the server's queue ID, if any, or a classified error.
func (p *Provider) send(ctx context.Context, msg *message) (queued string, err error) {
	s := &session{p: p, msg: msg, at: stageConnect}
	dialCtx, cancel := context.WithTimeout(ctx, p.cfg.ConnectTimeout)
	raw, err := p.dial(dialCtx, "tcp", p.cfg.addr())
	cancel()
	if err != nil {
		return "", s.failure(ctx, err)
	}
	s.conn = newConn(raw)
	// Closing is final: no later deadline of ours can revive the connection, as one set in a race could.
	closeConn := func() { _ = raw.Close() }
	defer closeConn()
	defer context.AfterFunc(ctx, closeConn)()

	if err = s.open(ctx); err == nil {
		err = s.transfer()
	}
	var failure error
	if err != nil {
		failure = s.failure(ctx, err)
	}
	if err == nil || inStep(err) {
		s.quit()
	}
	return s.queued, failure
}

// open runs the session up to, but not including, MAIL.
func (s *session) open(ctx context.Context) error {
	var stream net.Conn = s.conn
	if s.p.cfg.TLS == TLSImplicit {
		s.at = stageTLS
		secured := tls.Client(s.conn, s.p.tls)
		if err := s.within(s.p.cfg.ConnectTimeout, func() error { return secured.HandshakeContext(ctx) }); err != nil {
			return err
		}
		stream = secured
	}
	s.at = stageGreeting
	err := s.within(s.p.cfg.CommandTimeout, func() (err error) {
		s.client, err = smtp.NewClient(stream, s.p.cfg.Host)
		return err
	})
	if err != nil {
		return err
	}
	s.at = stageEHLO
	if err := s.within(s.p.cfg.CommandTimeout, func() error { return s.client.Hello(s.p.helo) }); err != nil {
		return err
	}
	if s.p.cfg.TLS == TLSStartTLS {
		s.at = stageSTARTTLS
		if offered, _ := s.client.Extension("STARTTLS"); !offered {
			return notifyq.Misconfigured(errNoStartTLS)
		}
		if err := s.within(s.p.cfg.ConnectTimeout, func() error { return s.client.StartTLS(s.p.tls) }); err != nil {
			return err
		}
	}
	if s.p.cfg.Username == "" {
		return nil
	}
	s.at = stageAUTH
	auth, err := s.credentials(ctx)
	if err != nil {
		return err
	}
	return s.within(s.p.cfg.CommandTimeout, func() error { return s.client.Auth(auth) })
}

// credentials are for the best mechanism that the server offers.
func (s *session) credentials(ctx context.Context) (smtp.Auth, error) {
	_, offered := s.client.Extension("AUTH")
	mechanisms := strings.Fields(strings.ToUpper(offered))
	if s.p.cfg.Tokens != nil {
		if !slices.Contains(mechanisms, "XOAUTH2") {
			return nil, notifyq.Misconfigured(errNoXOAUTH2)
		}
		ctx, cancel := context.WithTimeout(ctx, s.p.cfg.ConnectTimeout)
		defer cancel()
		token, err := s.p.cfg.Tokens.Token(ctx)
		if err != nil || token == "" {
			return nil, withoutToken(err)
		}
		s.token = token
		return smtp.XOAuth2Auth(s.p.cfg.Username, token), nil
	}
	for _, mechanism := range []string{"PLAIN", "LOGIN"} {
		if slices.Contains(mechanisms, mechanism) {
			return s.p.auth(mechanism), nil
		}
	}
	return nil, notifyq.Misconfigured(errNoAuth)
}

// withoutToken keeps the text of an error that was marked for notifyq. Any other may hold a secret.
func withoutToken(err error) error {
	if notifyq.IsMisconfigured(err) || notifyq.IsUnavailable(err) {
		return err
	}
	return errNoToken
}

// transfer hands the message over. It returns nil once the server has accepted it.
func (s *session) transfer() error {
	// go-mail asks for SMTPUTF8 whenever it is offered. A relay then can't pass the message on to a server without it.
	s.client.SkipSMTPUTF8(!s.msg.utf8)
	s.at = stageMAIL
	if offered, _ := s.client.Extension("SMTPUTF8"); s.msg.utf8 && !offered {
		return notifyq.Permanent(errNoSMTPUTF8)
	}
	limit := s.p.cfg.CommandTimeout
	err := s.within(limit, func() error { return s.client.Mail("<" + s.p.from.Address + ">") })
	if err != nil {
		return err
	}
	s.at = stageRCPT
	err = s.within(limit, func() error { return s.client.Rcpt("<" + s.msg.recipient.Wire + ">") })
	if err != nil {
		return err
	}
	s.at = stageDATA
	var writer io.WriteCloser
	err = s.within(limit, func() (err error) { writer, err = s.client.Data(); return err })
	if err != nil {
		return err
	}
	s.at = stageContent
	err = s.within(s.p.cfg.DataTimeout, func() error { _, err := writer.Write(s.msg.content); return err })
	if err != nil {
		return err
	}
	s.at = stageDot
	return s.within(s.p.cfg.DataTimeout, func() error { return s.finish(writer) })
}

// finish sends the dot and reads the reply.
func (s *session) finish(writer io.WriteCloser) error {
	before := s.conn.written
	err := writer.Close() // reports only the reply; conn records whether the dot was written
	s.asked = !s.conn.broken && s.conn.written > before
	if closer, ok := writer.(*smtp.DataCloser); ok {
		s.queued = queueID(closer.ServerResponse())
	}
	// go-mail expects 250, and other codes accept too.
	if reply := replyError(s.at, err, s.clean); reply != nil && rowOf(reply, afterDot).outcome == accepted {
		return nil
	}
	return err
}

func (s *session) within(limit time.Duration, command func() error) error {
	if err := s.conn.SetDeadline(time.Now().Add(limit)); err != nil {
		return err
	}
	return command()
}

// quit sends QUIT and ignores errors.
func (s *session) quit() {
	if s.client != nil && s.client.HasConnection() {
		_ = s.within(quitTimeout, s.client.Quit)
	}
}

// inStep reports whether the server is waiting for a command. Otherwise QUIT could end up inside the message.
func inStep(err error) bool {
	var reply *textproto.Error
	return errors.As(err, &reply) || notifyq.IsMisconfigured(err) || notifyq.IsPermanent(err)
}

// failure gives an error of the dialogue its class and its text.
func (s *session) failure(ctx context.Context, err error) error {
	if reply := replyError(s.at, err, s.clean); reply != nil {
		var wait time.Duration
		if s.at.inMessage() {
			wait = s.p.cfg.RetryDelay
		}
		return classify(reply, s.at.moment(s.msg.utf8), wait)
	}
	var certificate *tls.CertificateVerificationError
	switch {
	case notifyq.IsMisconfigured(err) || errors.As(err, &certificate):
		return notifyq.WithScope(notifyq.Misconfigured(s.described(err)), notifyq.ScopeProvider)
	case notifyq.IsPermanent(err):
		return notifyq.Permanent(s.described(err))
	}
	if ctx.Err() != nil {
		err = context.Cause(ctx) // rather than "use of closed network connection"
	}
	switch err = s.described(err); {
	case s.asked:
		return notifyq.Ambiguous(err)
	case s.at.inMessage():
		return notifyq.NotSent(err)
	default:
		return notifyq.WithScope(notifyq.Unavailable(err), notifyq.ScopeProvider) // the server knows nothing about the message yet
	}
}

// described adds the stage. An error that quotes what must not be kept is replaced by its cleaned text.
func (s *session) described(err error) error {
	err = fmt.Errorf("smtp: %s: %w", s.at, err)
	if text := s.clean(err.Error()); text != err.Error() {
		return errors.New(text)
	}
	return err
}

// clean takes the password and the recipient out of a text that is going to be kept with the job.
func (s *session) clean(text string) string {
	text = s.p.conceal(text)
	if s.token != "" {
		text = strings.ReplaceAll(text, s.token, "[token]")
	}
	for _, address := range []string{s.msg.given, s.msg.recipient.Wire} {
		text = regexp.MustCompile(`(?i)`+regexp.QuoteMeta(address)).ReplaceAllLiteralString(text, "[recipient]")
	}
	return text
}
