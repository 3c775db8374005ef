package broker

import (
	"context"
	"log/slog"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nats-server/v2/server"
	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nkeys"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/rabbittest"
	"github.com/notifyq/notifyq/publishers/nats"
)

func runNATS(t *testing.T, options *server.Options) *server.Server {
	t.Helper()
	options.Host = "127.0.0.1"
	options.Port = server.RANDOM_PORT
	options.AuthTimeout = time.Minute.Seconds()
	options.NoLog = true
	options.NoSigs = true

	running, err := server.NewServer(options)
	require.NoError(t, err)
	running.Start()
	t.Cleanup(running.Shutdown)
	require.True(t, running.ReadyForConnections(time.Minute))
	return running
}

// requireConnects publishes to a server without a stream, whose refusal shows that the publisher has connected.
func requireConnects(t *testing.T, p notifyq.Publisher) {
	t.Helper()
	sent, err := p.Start(t.Context(), notifyq.Event{ID: uuid.New(), Topic: "order.paid", Body: []byte("{}")})
	require.NoError(t, err)
	require.ErrorContains(t, sent.Wait(t.Context()), "no stream matches")
}

// startPatiently starts a publisher whose timeouts outlast a pause of the process.
func startPatiently(t *testing.T, cfg nats.Config) publisher {
	t.Helper()
	cfg.Options = append(cfg.Options, natsgo.Timeout(time.Minute))
	cfg.AckTimeout = time.Minute
	cfg.Logger = slog.New(slog.DiscardHandler)

	p, err := startNATS(cfg)
	require.NoError(t, err)
	t.Cleanup(p.Close)
	return p
}

// heldDialer connects once it is closed.
type heldDialer chan struct{}

func (d heldDialer) Dial(network, address string) (net.Conn, error) {
	<-d
	return net.Dial(network, address)
}

func TestOpenDoesNotWaitForNATS(t *testing.T) {
	t.Parallel()
	running := runNATS(t, &server.Options{})
	held := make(heldDialer)
	p := startPatiently(t, nats.Config{URL: running.ClientURL(), Options: []natsgo.Option{natsgo.SetCustomDialer(held)}})

	ended, cancel := context.WithCancel(t.Context())
	cancel()
	_, err := p.Start(ended, notifyq.Event{Topic: "order.paid"})
	close(held)
	require.True(t, notifyq.IsUnavailable(err), err)

	requireConnects(t, p)
}

func newKey(t *testing.T, kind nkeys.PrefixByte) (pair nkeys.KeyPair, public string) {
	t.Helper()
	pair, err := nkeys.CreatePair(kind)
	require.NoError(t, err)
	public, err = pair.PublicKey()
	require.NoError(t, err)
	return pair, public
}

// newUser returns a credentials file's text, and the seed in it.
func newUser(t *testing.T, account nkeys.KeyPair) (credentials, seed string) {
	t.Helper()
	user, public := newKey(t, nkeys.PrefixByteUser)
	token, err := jwt.NewUserClaims(public).Encode(account)
	require.NoError(t, err)
	private, err := user.Seed()
	require.NoError(t, err)

	text, err := jwt.FormatUserConfig(token, private)
	require.NoError(t, err)
	return string(text), string(private)
}

func TestNATSLogsInWithACredentialsFile(t *testing.T) {
	t.Parallel()
	operator, operatorKey := newKey(t, nkeys.PrefixByteOperator)
	account, accountKey := newKey(t, nkeys.PrefixByteAccount)
	token, err := jwt.NewAccountClaims(accountKey).Encode(operator)
	require.NoError(t, err)

	accounts := &server.MemAccResolver{}
	require.NoError(t, accounts.Store(accountKey, token))
	running := runNATS(t, &server.Options{TrustedKeys: []string{operatorKey}, AccountResolver: accounts})

	parse := func(text string) (nats.Config, error) {
		path := filepath.Join(t.TempDir(), "user.creds")
		require.NoError(t, os.WriteFile(path, []byte(text), 0o600))
		return parseNATS(running.ClientURL() + "?credsfile=" + path)
	}

	credentials, seed := newUser(t, account)
	for _, text := range []string{credentials, strings.ReplaceAll(credentials, "\n", "\r\n")} {
		cfg, err := parse(text)
		require.NoError(t, err)
		p := startPatiently(t, cfg)
		requireConnects(t, p)
		require.ErrorContains(t, p.Ping(t.Context()), "JetStream is off") // so it has logged in
	}

	otherAccount, _ := newKey(t, nkeys.PrefixByteAccount)
	stranger, _ := newUser(t, otherAccount)
	cfg, err := parse(stranger)
	require.NoError(t, err)
	require.ErrorContains(t, startPatiently(t, cfg).Ping(t.Context()), "the credentials file")

	withoutSeed, withoutJWT, _ := strings.Cut(credentials, "*****")
	for _, text := range []string{"", seed, withoutSeed, withoutJWT} {
		_, err := parse(text)
		require.EqualError(t, err, "parameter credsfile must name a readable file with a user's JWT and seed")
	}
}

func TestNATSUsesTheCertificatesInItsURL(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	require.NoError(t, rabbittest.WriteCertificates(dir))
	file := func(name string) string { return filepath.Join(dir, name) }

	secure, err := server.GenTLSConfig(&server.TLSConfigOpts{
		CertFile: file("server.pem"),
		KeyFile:  file("server.key"),
		CaFile:   file("ca.pem"),
		Verify:   true,
	})
	require.NoError(t, err)

	running := runNATS(t, &server.Options{
		TLSConfig:  secure,
		TLSVerify:  true,
		TLSTimeout: time.Minute.Seconds(),
	})

	trusting := "?cacertfile=" + file("ca.pem")
	for query, want := range map[string]string{
		"":       "the worker's cacertfile",
		trusting: "client certificate if it requires one",
		trusting + "&certfile=" + file("client.pem") + "&keyfile=" + file("client.key"): "JetStream is off", // so it has connected
	} {
		b, err := Open("tls://"+running.Addr().String()+","+query, nil, slog.New(slog.DiscardHandler))
		require.NoError(t, err)
		err = b.Ping(t.Context())
		b.Close()
		require.ErrorContains(t, err, want)
	}
}

func TestNATSHostsShareTheSchemeAndLogin(t *testing.T) {
	t.Parallel()
	for address, want := range map[string]string{
		"nats://a,b":                       "nats://a,nats://b",
		"tls://u:p%2C@a:1 , b:2,?stream=S": "tls://u:p%2C@a:1,tls://u:p%2C@b:2",
		"nats://token@[::1]:1,,[::2]/":     "nats://token@[::1]:1,nats://token@[::2]/",
		"nats://u:p@a,nats://b":            "nats://u:p@a,nats://u:p@b",
		"nats://u:p@a,tls://v:q@b,c":       "nats://u:p@a,tls://v:q@b,tls://v:q@c",
	} {
		cfg, err := parseNATS(address)
		require.NoError(t, err, address)
		require.Equal(t, want, cfg.URL)
	}
}

func TestNATSLogsInAtTheSecondHostWhileTheFirstIsDown(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	require.NoError(t, rabbittest.WriteCertificates(dir))
	secure, err := server.GenTLSConfig(&server.TLSConfigOpts{
		CertFile: filepath.Join(dir, "server.pem"),
		KeyFile:  filepath.Join(dir, "server.key"),
	})
	require.NoError(t, err)

	for address, options := range map[string]*server.Options{
		"nats://ann:secret@HOSTS": {Username: "ann", Password: "secret"},
		"tls://token@HOSTS?cacertfile=" + filepath.Join(dir, "ca.pem"): {
			Authorization: "token",
			TLSConfig:     secure,
			TLSTimeout:    time.Minute.Seconds(),
		},
	} {
		first := runNATS(t, &server.Options{})
		hosts := first.Addr().String() + ", " + runNATS(t, options).Addr().String()
		first.Shutdown()

		cfg, err := parseNATS(strings.Replace(address, "HOSTS", hosts, 1))
		require.NoError(t, err)
		requireConnects(t, startPatiently(t, cfg))
	}
}
