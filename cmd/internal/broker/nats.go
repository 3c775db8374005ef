package broker

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"log/slog"
	"net/url"
	"slices"
	"strings"
	"time"

	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/publishers/nats"
)

const (
	natsDialTimeout = 10 * time.Second
	// natsLookupTimeout is spent in full for a user who may only publish, because the server does not answer a forbidden request.
	natsLookupTimeout = 10 * time.Second
)

var (
	natsParameters = []string{"stream", "subject_prefix", "credsfile", "cacertfile", "certfile", "keyfile"}

	errMalformedNATS = errors.New("is malformed; write nats://user:password@host:4222,nats://… with special characters percent-encoded")
)

// natsPublisher adds what the other publishers have: a URL with parameters, and Ping.
type natsPublisher struct {
	*nats.Publisher
	cfg nats.Config
}

func openNATS(address string, log *slog.Logger) (publisher, error) {
	cfg, err := parseNATS(address)
	if err != nil {
		return nil, err
	}

	cfg.Logger = log
	p, err := nats.New(cfg)
	if invalid, ok := errors.AsType[*notifyq.InvalidError](err); ok {
		return nil, natsFieldError(invalid)
	}
	if err != nil {
		return nil, errors.New("is not valid for NATS") // the error might hold the value
	}

	return &natsPublisher{Publisher: p, cfg: cfg}, nil
}

func natsFieldError(invalid *notifyq.InvalidError) error {
	switch invalid.Field {
	case "nats Stream":
		return errors.New("parameter stream " + invalid.Rule)
	case "nats SubjectPrefix":
		return errors.New("parameter subject_prefix " + invalid.Rule)
	default:
		return invalid
	}
}

// parseNATS reads a URL such as nats://a:4222,nats://b:4222?stream=SHOP. Its errors never quote it.
func parseNATS(address string) (nats.Config, error) {
	servers, query, _ := strings.Cut(address, "?")
	if strings.Contains(query, "@") || strings.Contains(address, "#") {
		return nats.Config{}, errMalformedNATS
	}

	for server := range strings.SplitSeq(servers, ",") {
		if err := checkNATSServer(strings.TrimSpace(server)); err != nil {
			return nats.Config{}, err
		}
	}

	params, err := url.ParseQuery(query)
	if err != nil {
		return nats.Config{}, errMalformedNATS
	}

	for name, values := range params {
		if !slices.Contains(natsParameters, name) {
			return nats.Config{}, errors.New("has an unknown parameter; the parameters are " + strings.Join(natsParameters, ", "))
		}
		if len(values) > 1 || values[0] == "" {
			return nats.Config{}, errors.New("must have exactly one value for " + name)
		}
	}

	options, err := natsOptions(params)
	if err != nil {
		return nats.Config{}, err
	}

	return nats.Config{
		URL:           servers,
		Options:       options,
		SubjectPrefix: params.Get("subject_prefix"),
		Stream:        params.Get("stream"),
	}, nil
}

// checkNATSServer is stricter than the client, which ignores a path, and would take a part of a password for a host.
func checkNATSServer(server string) error {
	u, err := url.Parse(server)
	if err != nil {
		return errMalformedNATS
	}
	if u.Scheme != "nats" && u.Scheme != "tls" {
		return errMalformedNATS
	}
	if u.Path != "" && u.Path != "/" {
		return errors.New("must have no path; use ?stream= or ?subject_prefix=, and percent-encode a password")
	}
	return nil
}

// natsOptions reads each file once, to report a wrong one at startup. The client reads them again for each connection.
func natsOptions(params url.Values) ([]natsgo.Option, error) {
	if params.Has("certfile") != params.Has("keyfile") {
		return nil, errors.New("must have both certfile and keyfile, or neither")
	}

	files := []struct {
		param  string
		option natsgo.Option
		rule   string
	}{
		{"credsfile", natsgo.UserCredentials(params.Get("credsfile")), "a readable file with a user's JWT and seed"},
		{"cacertfile", natsgo.RootCAs(params.Get("cacertfile")), "a readable file of PEM certificates"},
		{"certfile", natsgo.ClientCert(params.Get("certfile"), params.Get("keyfile")), "a PEM certificate, and keyfile its unencrypted key"},
	}

	var options []natsgo.Option
	for _, file := range files {
		if !params.Has(file.param) {
			continue
		}
		if err := file.option(&natsgo.Options{}); err != nil {
			return nil, fmt.Errorf("parameter %s must name %s", file.param, file.rule)
		}
		options = append(options, file.option)
	}
	return options, nil
}

// Ping checks the address, TLS and the login on a separate connection. It checks JetStream and the stream if the user may ask.
func (p *natsPublisher) Ping(ctx context.Context) error {
	done := make(chan error, 1)
	go func() { done <- p.ping(ctx) }() // the client's Connect takes no context

	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return natsConnectError(ctx.Err())
	}
}

func (p *natsPublisher) ping(ctx context.Context) error {
	options := []natsgo.Option{
		natsgo.NoReconnect(),
		natsgo.Timeout(natsDialTimeout),
		natsgo.ErrorHandler(func(*natsgo.Conn, *natsgo.Subscription, error) {}), // the default writes to stderr
	}

	conn, err := natsgo.Connect(p.cfg.URL, append(options, p.cfg.Options...)...)
	if err != nil {
		return natsConnectError(err)
	}
	defer conn.Close()

	ctx, cancel := context.WithTimeout(ctx, natsLookupTimeout)
	defer cancel()

	err = lookUpStream(ctx, conn, p.cfg.Stream)
	switch {
	case errors.Is(err, jetstream.ErrStreamNotFound):
		return fmt.Errorf("nats: stream %q does not exist; create it, or correct ?stream= in the URL", p.cfg.Stream)
	case errors.Is(err, jetstream.ErrJetStreamNotEnabled), errors.Is(err, jetstream.ErrJetStreamNotEnabledForAccount):
		return errors.New("nats: JetStream is off; start the server with -js, and enable it for the user's account")
	default:
		return nil
	}
}

func lookUpStream(ctx context.Context, conn *natsgo.Conn, stream string) error {
	js, err := jetstream.New(conn)
	if err != nil {
		return err
	}

	if _, err := js.AccountInfo(ctx); err != nil {
		return err
	}
	if stream == "" {
		return nil
	}

	_, err = js.Stream(ctx, stream)
	return err
}

// natsConnectError replaces an error with its remedy. The client's own text can contain addresses.
func natsConnectError(err error) error {
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	switch {
	case errors.Is(err, natsgo.ErrAuthorization), errors.Is(err, natsgo.ErrAuthExpired), errors.Is(err, natsgo.ErrAuthRevoked):
		return errors.New("nats: the server refused the login; check the user and password, the token or credsfile")
	case untrusted:
		return errors.New("nats: the server's certificate is not trusted; check cacertfile and the host's name")
	case errors.Is(err, natsgo.ErrSecureConnWanted):
		return errors.New("nats: the server does not use TLS; use nats:// without certificate files")
	default:
		return errors.New("nats: cannot connect; check the host and port, that NATS is running, and certfile if it requires one")
	}
}
