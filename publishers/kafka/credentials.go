package kafka

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/notifyq/notifyq/internal/base/guard"
	"github.com/notifyq/notifyq/internal/base/secretfile"
)

// loginFailureLasts exceeds the pause between a client's attempts to connect.
const loginFailureLasts = 2 * time.Second

// login returns the URL's login, or else custom, which may be nil.
func (a *address) login(custom sasl.Mechanism) (sasl.Mechanism, error) {
	mechanism := strings.ToLower(a.params.Get("sasl_mechanism"))
	if a.user == nil && mechanism == "" {
		return custom, nil
	}
	if custom != nil {
		if a.user == nil && strings.EqualFold(mechanism, custom.Name()) {
			return custom, nil
		}
		return nil, invalid("SASL", "must not be combined with a login in the URL")
	}

	user := a.user.Username()
	password, _ := a.user.Password()

	var login sasl.Mechanism
	switch mechanism {
	case "plain":
		login = plain.Auth{User: user, Pass: password}.AsMechanism()
	case "scram-sha-256":
		login = scram.Auth{User: user, Pass: password}.AsSha256Mechanism()
	case "scram-sha-512":
		login = scram.Auth{User: user, Pass: password}.AsSha512Mechanism()
	default:
		const rule = "must be plain, scram-sha-256 or scram-sha-512, or aws_msk_iam in notifyq-worker; for others, set kafka.Config.SASL in Go"
		return nil, invalidParam("sasl_mechanism", rule)
	}

	if user == "" || password == "" {
		return nil, invalid("URL", "must have both a user and a password to log in")
	}
	return login, nil
}

// loginError means that the application's mechanism could not begin a login, usually for lack of credentials.
type loginError struct {
	err error
	at  time.Time
}

func (e *loginError) Error() string { return "kafka: cannot log in: " + e.err.Error() }

func (e *loginError) Unwrap() error { return e.err }

// recentLoginError reveals why a producer cannot connect. It retries silently, while older connections still work.
func (s *settings) recentLoginError() error {
	login, ok := s.sasl.(*guardedLogin)
	if !ok {
		return nil
	}

	failure := login.failure.Load()
	if failure == nil || time.Since(failure.at) > loginFailureLasts {
		return nil
	}
	return failure
}

// guardedLogin turns a panic in the application's mechanism into a failed login.
type guardedLogin struct {
	next    sasl.Mechanism
	log     *slog.Logger
	failure atomic.Pointer[loginError] // nil after a success
}

func (l *guardedLogin) Name() string { return guard.Func(l.log, "SASL", l.next.Name)() }

func (l *guardedLogin) Authenticate(ctx context.Context, host string) (sasl.Session, []byte, error) {
	session, first, err := guard.Func(l.log, "SASL", l.next.Authenticate)(ctx, host)
	if err != nil {
		failure := &loginError{err: withoutAddresses(err), at: time.Now()}
		if ctx.Err() == nil { // otherwise the client was closed
			l.failure.Store(failure)
		}
		return nil, nil, failure
	}

	l.failure.Store(nil)
	return guardedSession{next: session, log: l.log}, first, nil
}

func (l *guardedLogin) Close() {
	if closer, ok := l.next.(sasl.ClosingMechanism); ok {
		guard.Func(l.log, "SASL", closer.Close)()
	}
}

type guardedSession struct {
	next sasl.Session
	log  *slog.Logger
}

func (s guardedSession) Challenge(challenge []byte) (done bool, response []byte, err error) {
	return guard.Func(s.log, "SASL", sasl.Session.Challenge)(s.next, challenge)
}

// tlsFiles follows the renewals of the URL's certificates.
type tlsFiles struct {
	address *address
	log     *slog.Logger

	mu      sync.Mutex
	last    *tls.Config
	failing bool
}

// load returns the last valid contents. A renewal may be half written, or a program may have deleted the files after New.
func (f *tlsFiles) load() *tls.Config {
	f.mu.Lock()
	defer f.mu.Unlock()

	cfg, err := f.address.tlsConfig(nil)
	if err != nil {
		if !f.failing {
			f.log.Warn("kafka.tls_reload_failed", "error", err)
		}
		f.failing = true
		return f.last
	}

	f.last = cfg
	f.failing = false
	return cfg
}

func (s *settings) currentTLS() *tls.Config {
	if s.tlsFiles == nil {
		return s.tls
	}
	return s.tlsFiles.load()
}

func (a *address) hasTLSFiles() bool {
	return a.params.Has("cacertfile") || a.params.Has("certfile") || a.params.Has("keyfile")
}

// tlsConfig returns nil for a plaintext connection.
func (a *address) tlsConfig(custom *tls.Config) (*tls.Config, error) {
	hasFiles := a.hasTLSFiles()
	switch {
	case a.scheme == "kafka" && (hasFiles || custom != nil):
		return nil, invalid("URL", "must begin with kafkas:// to use TLS settings")
	case a.scheme == "kafka":
		return nil, nil
	case custom != nil && hasFiles:
		return nil, invalid("TLS", "must not be combined with cacertfile, certfile or keyfile in the URL")
	case custom != nil:
		return custom.Clone(), nil
	}

	authorities, err := a.authorities()
	if err != nil {
		return nil, err
	}

	certificates, err := a.certificates()
	if err != nil {
		return nil, err
	}
	return &tls.Config{RootCAs: authorities, Certificates: certificates}, nil
}

func (a *address) authorities() (*x509.CertPool, error) {
	if !a.params.Has("cacertfile") {
		return nil, nil
	}

	text, err := a.readFile("cacertfile")
	if err != nil {
		return nil, err
	}

	pool := x509.NewCertPool()
	if !pool.AppendCertsFromPEM(text) {
		return nil, invalidParam("cacertfile", "must name a file of PEM certificates")
	}
	return pool, nil
}

func (a *address) certificates() ([]tls.Certificate, error) {
	if a.params.Has("certfile") != a.params.Has("keyfile") {
		return nil, invalid("URL", "must have both certfile and keyfile, or neither")
	}
	if !a.params.Has("certfile") {
		return nil, nil
	}

	certificate, err := a.readFile("certfile")
	if err != nil {
		return nil, err
	}

	key, err := a.readFile("keyfile")
	if err != nil {
		return nil, err
	}

	pair, err := tls.X509KeyPair(certificate, key)
	if err != nil {
		return nil, invalid("URL", "must name a PEM certificate in certfile, and its unencrypted key in keyfile")
	}
	return []tls.Certificate{pair}, nil
}

func (a *address) readFile(param string) ([]byte, error) {
	text, err := secretfile.Read(a.params.Get(param))
	if err != nil {
		return nil, invalidParam(param, "must name a readable file: "+err.Error())
	}
	return []byte(text), nil
}
