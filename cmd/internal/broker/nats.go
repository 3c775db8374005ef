package broker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/natserror"
	"github.com/notifyq/notifyq/internal/base/registration"
	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/publishers/nats"
)

const (
	natsDialTimeout = 10 * time.Second
	// natsLookupTimeout is spent in full for a user who may only publish, because the server does not answer a forbidden request.
	natsLookupTimeout = 10 * time.Second
)

var (
	natsParameters = []string{"stream", "subject_prefix", "credsfile", "cacertfile", "certfile", "keyfile"}

	errMalformedNATS = errors.New("is malformed; write nats://user:password@host-1:4222,host-2:4222 with special characters percent-encoded")

	errNATSNotConnected = errors.New("nats: not connected")
	errNATSFiles        = errors.New("nats: a file that the URL names has become unreadable; restore it")
)

// natsPublisher adds what the other publishers have: a URL with parameters, Ping, and a first connection in the background.
// nats.New waits 2 s for each silent server, which would delay the worker's notifications.
type natsPublisher struct {
	registration.Slot

	cfg     nats.Config
	stop    context.CancelFunc
	opened  chan struct{}
	current *nats.Publisher // set before opened is closed; nil if Close came first
}

func openNATS(address string, log *slog.Logger) (publisher, error) {
	cfg, err := parseNATS(address)
	if err != nil {
		return nil, err
	}

	cfg.Logger = log
	return startNATS(cfg)
}

func startNATS(cfg nats.Config) (publisher, error) {
	destination, err := validateNATS(cfg)
	if err != nil {
		return nil, err
	}

	ctx, stop := context.WithCancel(context.Background())
	p := &natsPublisher{
		Slot:   destination,
		cfg:    cfg,
		stop:   stop,
		opened: make(chan struct{}),
	}

	go p.open(ctx)
	return p, nil
}

// validateNATS creates a publisher that cannot use the network, and returns its destination.
func validateNATS(cfg nats.Config) (registration.Slot, error) {
	cfg.Logger = slog.New(slog.DiscardHandler)
	cfg.Options = []natsgo.Option{natsgo.SkipHostLookup(), natsgo.SetCustomDialer(offlineDialer{})}

	p, err := nats.New(cfg)
	if invalid, ok := errors.AsType[*notifyq.InvalidError](err); ok {
		return registration.Slot{}, natsFieldError(invalid)
	}
	if err != nil {
		return registration.Slot{}, errors.New("is not valid for NATS") // the error might hold the value
	}

	defer p.Close()
	return destinationOf(p), nil
}

type offlineDialer struct{}

func (offlineDialer) Dial(string, string) (net.Conn, error) { return nil, errors.ErrUnsupported }

// open fails only while one of the URL's files is unreadable, as during its renewal.
func (p *natsPublisher) open(ctx context.Context) {
	defer close(p.opened)

	for failures := 0; ctx.Err() == nil; failures++ {
		opened, err := nats.New(p.cfg)
		if err == nil {
			p.current = opened
			return
		}

		if failures == 0 {
			p.cfg.Logger.WarnContext(ctx, "nats.not_connected", "error", errNATSFiles)
		}
		timing.Sleep(ctx, natsgo.DefaultReconnectWait)
	}
}

// Start first waits for the first attempt to connect.
func (p *natsPublisher) Start(ctx context.Context, e notifyq.Event) (notifyq.Pending, error) {
	select {
	case <-p.opened:
	case <-ctx.Done():
		return nil, notifyq.Unavailable(errNATSNotConnected)
	}

	if p.current == nil {
		return nil, notifyq.Unavailable(errNATSNotConnected)
	}
	return p.current.Start(ctx, e)
}

func (p *natsPublisher) Close() {
	p.stop()
	<-p.opened
	if p.current != nil {
		p.current.Close()
	}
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

// parseNATS reads a URL such as nats://a:4222,b:4222?stream=SHOP. Its errors never quote it.
func parseNATS(address string) (nats.Config, error) {
	list, query, _ := strings.Cut(address, "?")
	if strings.Contains(query, "@") || strings.Contains(address, "#") {
		return nats.Config{}, errMalformedNATS
	}
	if strings.Contains(query, "?") { // the rest would become a part of the subjects or of the stream's name
		return nats.Config{}, errors.New("must separate its parameters with &")
	}

	servers, err := natsServers(list)
	if err != nil {
		return nats.Config{}, err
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

	if !params.Has("credsfile") {
		shareFirstLogin(servers)
	}

	return nats.Config{
		URL:           strings.Join(servers, ","),
		Options:       options,
		SubjectPrefix: params.Get("subject_prefix"),
		Stream:        params.Get("stream"),
	}, nil
}

// natsServers returns a complete URL for each server. In tls://user:password@a,b, the host b gets the scheme and the login of the
// URL before it.
func natsServers(list string) ([]string, error) {
	var servers []string
	var schemeAndLogin string
	for server := range strings.SplitSeq(list, ",") {
		server = strings.TrimSpace(server)
		scheme, rest, isComplete := strings.Cut(server, "://")

		switch {
		case server == "":
			continue
		case isComplete:
			schemeAndLogin = scheme + "://" + rest[:strings.LastIndex(rest, "@")+1]
		case len(servers) == 0 || strings.Contains(server, "@"): // the comma may be a part of a password
			return nil, errMalformedNATS
		case strings.Count(server, ":") > 1 && server[0] != '[':
			return nil, errors.New("must have IPv6 addresses in brackets, as in [::1]:4222")
		default:
			server = schemeAndLogin + server
		}

		if err := checkNATSServer(server); err != nil {
			return nil, err
		}
		servers = append(servers, server)
	}
	return servers, nil
}

// shareFirstLogin completes the servers that have no login as the publisher would, because Ping connects without the publisher.
func shareFirstLogin(servers []string) {
	first := slices.IndexFunc(servers, userInfo.MatchString)
	if first < 0 {
		return
	}

	login := userInfo.FindString(servers[first])
	for i, server := range servers {
		if !userInfo.MatchString(server) {
			servers[i] = strings.Replace(server, "://", login, 1)
		}
	}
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
	if u.Port() != "" && !isPort(u.Port()) {
		return errors.New("must have ports from 1 to 65535")
	}
	return nil
}

func isPort(text string) bool {
	port, err := strconv.ParseUint(text, 10, 16)
	return err == nil && port != 0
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
		{"credsfile", natsCredentials(params.Get("credsfile")), "a readable file with a user's JWT and seed"},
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

// natsCredentials checks the file's content. The client would take any text for the JWT, and send even a private key to the server.
func natsCredentials(path string) natsgo.Option {
	return func(o *natsgo.Options) error {
		if err := natsgo.UserCredentials(path)(o); err != nil {
			return err
		}

		jwt, err := o.UserJWT()
		if err != nil {
			return err
		}
		if !strings.HasPrefix(jwt, "eyJ") || strings.ContainsAny(jwt, " \n") { // eyJ encodes the start of a JSON object
			return errors.New("the file has no JWT")
		}

		_, err = o.SignatureCB(nil)
		return err
	}
}

// Ping checks the address, TLS and the login on a separate connection. It checks JetStream and the stream if the user may ask.
func (p *natsPublisher) Ping(ctx context.Context) error {
	done := make(chan error, 1)
	go func() { done <- p.ping(ctx) }() // the client's Connect takes no context

	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return natserror.WithRemedy(ctx.Err())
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
		return natserror.WithRemedy(err)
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
