package smtp

import (
	"cmp"
	"context"
	"crypto/tls"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"net/mail"
	"runtime"
	"strings"
	"time"

	"github.com/wneessen/go-mail/smtp"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/providers/internal/email"
)

// Provider sends email. It is safe for concurrent use. It reuses connections and closes them after
// Config.IdleTimeout, so it does not need to be closed.
type Provider struct {
	cfg      Config // with defaults filled in, without the password
	from     mail.Address
	idDomain string
	helo     string
	pool     *pool
	port     *portState
	history  *replyHistory
	tls      *tls.Config                      // nil for none
	auth     func(mechanism string) smtp.Auth // holds the password
	conceal  func(string) string              // redacts the password
	dial     dialFunc
}

var _ notifyq.Provider = (*Provider)(nil)

// New validates cfg and returns a Provider without connecting. If a field is invalid, it returns a
// *notifyq.InvalidError that names the field but omits its value.
func New(cfg Config) (*Provider, error) {
	cfg = cfg.trimmed()
	if err := cfg.validate(); err != nil {
		return nil, err
	}
	if cfg.Username != "" && cfg.Password == "" && cfg.Tokens == nil {
		return nil, invalid("Password", "is required with a Username, unless Tokens is set")
	}

	from, err := email.ParseSender(cfg.From)
	if err != nil {
		return nil, invalid("From", err.Error())
	}
	_, fromDomain, _ := strings.Cut(from.Address, "@")

	idDomain, err := domainOr("MessageIDDomain", cfg.MessageIDDomain, fromDomain)
	if err != nil {
		return nil, err
	}

	helo, err := domainOr("HELO", cfg.HELO, fromDomain)
	if err != nil {
		return nil, err
	}

	p := &Provider{
		cfg:      cfg.withDefaults(),
		from:     from,
		idDomain: idDomain,
		helo:     helo,
		pool:     &pool{idleTimeout: cmp.Or(cfg.IdleTimeout, defaultIdleTimeout)},
		port:     newPort(),
		history:  newHistory(),
		tls:      cfg.tlsConfig(),
		auth:     authOf(cfg),
		conceal:  concealerOf(cfg),
		dial:     dialerOf(cfg),
	}

	// Only auth and conceal keep the password, and functions print as addresses.
	p.cfg.Password = ""

	// A program that creates a provider for each email would otherwise accumulate connections until they time out.
	runtime.AddCleanup(p, func(idle *pool) { go idle.closeIdle() }, p.pool)
	return p, nil
}

// Deliver sends one email. The receipt's ProviderID is the server's queue ID, or else the Message-ID, and its Warning
// lists refused cc and bcc addresses by position. If the server rejects the email, the error wraps a *ReplyError. See
// the package documentation for the payload and error classes.
func (p *Provider) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	msg, err := p.compose(d)
	if err != nil {
		return notifyq.Receipt{}, notifyq.Permanent(fmt.Errorf("smtp: %w", err))
	}
	defer msg.release()
	return p.send(ctx, msg)
}

// CloseIdleConnections closes unused connections without waiting for Config.IdleTimeout. It takes at most a second and
// does not interrupt deliveries. The provider remains usable.
func (p *Provider) CloseIdleConnections() { p.pool.closeIdle() }

// Check validates a payload without sending it. The error wraps a *notifyq.InvalidError that names the field and the
// rule but omits the value.
func Check(payload json.RawMessage) error {
	return email.CheckForSMTP(payload)
}

func init() { core.RegisterCheck(Check) }

// CheckPayload is [Check], for users.Open.
func (*Provider) CheckPayload(payload json.RawMessage) error { return Check(payload) }

// DefaultTimeout is the 10 minutes that RFC 5321 gives a server to confirm a message. See notifyq.ProviderConfig.
func (*Provider) DefaultTimeout() time.Duration { return 10 * time.Minute }

// String returns the server URL without credentials.
func (p *Provider) String() string { return p.cfg.String() }

// authOf returns a constructor for PLAIN and LOGIN authentication. The last argument lets go-mail send a cleartext
// password, which validate allows only on loopback.
func authOf(cfg Config) func(mechanism string) smtp.Auth {
	return func(mechanism string) smtp.Auth {
		switch mechanism {
		case "PLAIN":
			return smtp.PlainAuth("", cfg.Username, cfg.Password, cfg.Host, true)
		case "LOGIN":
			return smtp.LoginAuth(cfg.Username, cfg.Password, cfg.Host, true)
		default:
			return nil
		}
	}
}

// concealerOf redacts the password in every encoding that is sent to a server.
func concealerOf(cfg Config) func(string) string {
	if cfg.Password == "" {
		return func(text string) string { return text }
	}

	authPlain := base64.StdEncoding.EncodeToString([]byte("\x00" + cfg.Username + "\x00" + cfg.Password))
	authLogin := base64.StdEncoding.EncodeToString([]byte(cfg.Password))

	replacer := strings.NewReplacer(
		authPlain, "[password]",
		authLogin, "[password]",
		cfg.Password, "[password]",
	)
	return replacer.Replace
}
