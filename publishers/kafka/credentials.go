package kafka

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"log/slog"
	"strings"

	"github.com/twmb/franz-go/pkg/sasl"
	"github.com/twmb/franz-go/pkg/sasl/plain"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/notifyq/notifyq/internal/base/guard"
	"github.com/notifyq/notifyq/internal/base/secret"
)

// login returns the URL's login, or else custom, which may be nil.
func (a *address) login(custom sasl.Mechanism) (sasl.Mechanism, error) {
	mechanism := strings.ToLower(a.params.Get("sasl_mechanism"))
	if a.user == nil && mechanism == "" {
		return custom, nil
	}
	if custom != nil {
		return nil, invalid("SASL", "must not be combined with a login in the URL")
	}

	user := a.user.Username()
	password, _ := a.user.Password()
	if user == "" || password == "" {
		return nil, invalid("URL", "must have both a user and a password to log in")
	}

	switch mechanism {
	case "plain":
		return plain.Auth{User: user, Pass: password}.AsMechanism(), nil
	case "scram-sha-256":
		return scram.Auth{User: user, Pass: password}.AsSha256Mechanism(), nil
	case "scram-sha-512":
		return scram.Auth{User: user, Pass: password}.AsSha512Mechanism(), nil
	default:
		return nil, invalidParam("sasl_mechanism", "must be plain, scram-sha-256 or scram-sha-512 to log in")
	}
}

// guardedLogin turns a panic in the application's mechanism into a failed login.
type guardedLogin struct {
	next sasl.Mechanism
	log  *slog.Logger
}

func (l guardedLogin) Name() string { return guard.Func(l.log, "SASL", l.next.Name)() }

func (l guardedLogin) Authenticate(ctx context.Context, host string) (sasl.Session, []byte, error) {
	session, first, err := guard.Func(l.log, "SASL", l.next.Authenticate)(ctx, host)
	if err != nil {
		return nil, nil, err
	}
	return guardedSession{next: session, log: l.log}, first, nil
}

func (l guardedLogin) Close() {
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

// tlsConfig returns nil for a plaintext connection.
func (a *address) tlsConfig(custom *tls.Config) (*tls.Config, error) {
	hasFiles := a.params.Has("cacertfile") || a.params.Has("certfile") || a.params.Has("keyfile")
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
	text, err := secret.ReadFile(a.params.Get(param))
	if err != nil {
		return nil, invalidParam(param, "must name a readable file: "+err.Error())
	}
	return []byte(text), nil
}
