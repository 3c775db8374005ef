package kafka

import (
	"bytes"
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"log/slog"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/sasl/plain"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/kafkatest"
)

const (
	user     = "relay-7"
	password = "s3cret/+@:?#%,é"
)

func loginURL(cluster *kafkatest.Cluster, password, mechanism string) string {
	return "kafka://" + url.UserPassword(user, password).String() + "@" + cluster.Addrs()[0] + "?sasl_mechanism=" + mechanism
}

// identity is a self-signed certificate for 127.0.0.1, which serves both brokers and clients.
type identity struct {
	certFile string
	keyFile  string
	pair     tls.Certificate
	pool     *x509.CertPool
}

func newIdentity(t *testing.T) identity {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	require.NoError(t, err)
	keyDER, err := x509.MarshalPKCS8PrivateKey(key)
	require.NoError(t, err)

	template := &x509.Certificate{
		NotBefore:   time.Now().Add(-time.Hour),
		NotAfter:    time.Now().Add(time.Hour),
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
	}
	template.Subject.CommonName = "notifyq test"
	certDER, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	require.NoError(t, err)

	id := identity{
		certFile: writePEM(t, "CERTIFICATE", certDER),
		keyFile:  writePEM(t, "PRIVATE KEY", keyDER),
		pool:     x509.NewCertPool(),
	}
	id.pair, err = tls.LoadX509KeyPair(id.certFile, id.keyFile)
	require.NoError(t, err)
	id.pool.AddCert(id.pair.Leaf)
	return id
}

func writePEM(t *testing.T, kind string, der []byte) string {
	t.Helper()
	path := filepath.Join(t.TempDir(), "file.pem")
	require.NoError(t, os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600))
	return path
}

func (id identity) trusted() string { return "cacertfile=" + url.QueryEscape(id.certFile) }

func (id identity) presented() string {
	return "certfile=" + url.QueryEscape(id.certFile) + "&keyfile=" + url.QueryEscape(id.keyFile)
}

// listeners has a cluster for each way to connect.
type listeners struct {
	id        identity
	login     *kafkatest.Cluster
	tls       *kafkatest.Cluster
	tlsLogin  *kafkatest.Cluster
	mutualTLS *kafkatest.Cluster
}

func startListeners(t *testing.T) listeners {
	id := newIdentity(t)
	topic := kfake.SeedTopics(1, "orders")
	certificates := []tls.Certificate{id.pair}
	encrypted := kfake.TLS(&tls.Config{Certificates: certificates})
	mutual := kfake.TLS(&tls.Config{Certificates: certificates, ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: id.pool})
	logins := []kfake.Opt{
		topic,
		kfake.EnableSASL(),
		kfake.Superuser("PLAIN", user, password),
		kfake.Superuser("SCRAM-SHA-256", user, password),
		kfake.Superuser("SCRAM-SHA-512", user, password),
	}

	return listeners{
		id:        id,
		login:     kafkatest.Start(t, logins...),
		tls:       kafkatest.Start(t, topic, encrypted),
		tlsLogin:  kafkatest.Start(t, append(logins, encrypted)...),
		mutualTLS: kafkatest.Start(t, topic, mutual),
	}
}

// secure changes a URL's scheme to kafkas.
func secure(url string) string { return "kafkas" + url[len("kafka"):] }

func TestTLSAndLogins(t *testing.T) {
	t.Parallel()
	l := startListeners(t)
	configs := map[string]Config{
		"PLAIN":              {URL: loginURL(l.login, password, "plain")},
		"SCRAM-SHA-256":      {URL: loginURL(l.login, password, "scram-sha-256")},
		"SCRAM-SHA-512":      {URL: loginURL(l.login, password, "SCRAM-SHA-512")},
		"the field SASL":     {URL: l.login.URL(), SASL: plain.Auth{User: user, Pass: password}.AsMechanism()},
		"TLS":                {URL: secure(l.tls.URL()) + "?" + l.id.trusted()},
		"the field TLS":      {URL: secure(l.tls.URL()), TLS: &tls.Config{RootCAs: l.id.pool}},
		"TLS and a login":    {URL: secure(loginURL(l.tlsLogin, password, "plain")) + "&" + l.id.trusted()},
		"client certificate": {URL: secure(l.mutualTLS.URL()) + "?" + l.id.trusted() + "&" + l.id.presented()},
	}

	for name, cfg := range configs {
		t.Run(name, func(t *testing.T) {
			p := newPublisher(t, cfg)
			require.NoError(t, p.Ping(testContext(t)))
			require.NoError(t, publish(t, p, newEvent("orders")))
		})
	}
}

func TestWrongSettingGetsItsRemedy(t *testing.T) {
	t.Parallel()
	l := startListeners(t)
	other := newIdentity(t)
	disconnects := kafkatest.Start(t) // as Kafka does when it reads a TLS handshake; kfake would wait for more
	disconnects.Stop()

	mutual := secure(l.mutualTLS.URL()) + "?" + l.id.trusted()
	cases := []struct{ name, url, remedy string }{
		{"wrong PLAIN password", loginURL(l.login, "s3cret", "plain"), "check the user, password and sasl_mechanism"},
		{"wrong SCRAM password", loginURL(l.login, "s3cret", "scram-sha-512"), "check the user, password and sasl_mechanism"},
		{"no login", l.login.URL(), "add a user, password and sasl_mechanism"},
		{"no TLS", l.tls.URL(), "use kafkas://"},
		{"TLS on a plain port", secure(disconnects.URL()) + "?" + l.id.trusted(), "use kafka://"},
		{"unknown authority", secure(l.tls.URL()) + "?" + other.trusted(), "check cacertfile"},
		{"no client certificate", mutual, "check certfile"},
		{"wrong client certificate", mutual + "&" + other.presented(), "check certfile"},
	}

	for _, c := range cases {
		t.Run(c.name, func(t *testing.T) {
			t.Parallel()
			var log bytes.Buffer
			p := newPublisher(t, Config{URL: c.url, Logger: slog.New(slog.NewTextHandler(&log, nil))})

			err := publish(t, p, newEvent("orders"))
			require.True(t, notifyq.IsUnavailable(err), err)
			pingErr := p.Ping(testContext(t))
			require.Error(t, pingErr)

			for _, text := range []string{err.Error(), pingErr.Error(), log.String()} {
				require.Contains(t, text, c.remedy)
				require.NotContains(t, text, "s3cret")
				require.NotContains(t, text, user)
			}
		})
	}
}

// refuseLogins answers as Kafka does. kfake would only disconnect.
func refuseLogins(cluster *kafkatest.Cluster, key kmsg.Key, refusal *kerr.Error) {
	cluster.ControlKey(key.Int16(), func(r kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		response := r.ResponseKind()
		switch response := response.(type) {
		case *kmsg.SASLHandshakeResponse:
			response.ErrorCode = refusal.Code
		case *kmsg.SASLAuthenticateResponse:
			response.ErrorCode = refusal.Code
			response.ErrorMessage = new("Authentication failed for " + user)
		}
		return response, nil, true
	})
}

func startWithLogin(t *testing.T) *kafkatest.Cluster {
	return kafkatest.Start(t, kfake.SeedTopics(1, "orders"), kfake.EnableSASL(), kfake.Superuser("PLAIN", user, password))
}

func TestRefusedLoginIsNotTakenForAnOutageByPing(t *testing.T) {
	t.Parallel()
	cases := []struct {
		request kmsg.Key
		refusal *kerr.Error
		remedy  string
	}{
		{kmsg.SASLAuthenticate, kerr.SaslAuthenticationFailed, "refused the login; check the user, password"},
		{kmsg.SASLHandshake, kerr.UnsupportedSaslMechanism, "set sasl_mechanism"},
		{kmsg.SASLHandshake, kerr.IllegalSaslState, "remove the user and password"},
	}

	for _, c := range cases {
		cluster := startWithLogin(t)
		refuseLogins(cluster, c.request, c.refusal)

		err := connect(t, loginURL(cluster, password, "plain")).Ping(testContext(t))
		require.ErrorContains(t, err, c.remedy)
		require.NotContains(t, err.Error(), user)
		require.False(t, notifyq.IsUnavailable(err))
	}
}

// Any other outcome would count as a failure of each event, and park them all in the end.
func TestRevokedLoginPausesTheRelay(t *testing.T) {
	t.Parallel()
	cluster := startWithLogin(t)
	var log bytes.Buffer
	p := newPublisher(t, Config{URL: loginURL(cluster, password, "plain"), Logger: slog.New(slog.NewTextHandler(&log, nil))})
	require.NoError(t, p.Ping(testContext(t)))

	// Ping's connection stays open, so the cluster looks healthy at first.
	refuseLogins(cluster, kmsg.SASLAuthenticate, kerr.SaslAuthenticationFailed)
	e := newEvent("orders")
	err := publish(t, p, e)
	require.ErrorContains(t, err, "refused the login")
	require.True(t, notifyq.IsUnavailable(err))

	// Soon, events fail before they are buffered.
	require.Eventually(t, func() bool {
		pending, err := p.Start(t.Context(), e)
		if err == nil {
			_ = pending.Wait(t.Context())
			return false
		}
		return notifyq.IsUnavailable(err) && strings.Contains(err.Error(), "refused the login")
	}, patience, 10*time.Millisecond)
	require.Contains(t, log.String(), "refused the login")

	cluster.Restart()
	retry(t, p, e)
}

func copyFile(t *testing.T, from, to string) {
	t.Helper()
	text, err := os.ReadFile(from)
	require.NoError(t, err)
	require.NoError(t, os.WriteFile(to, text, 0o600))
}

func TestNewConnectionsUseRenewedCertificates(t *testing.T) {
	t.Parallel()
	old := newIdentity(t)
	renewed := newIdentity(t)
	var accepted atomic.Pointer[identity]
	accepted.Store(&old)

	cluster := kafkatest.Start(t, kfake.SeedTopics(1, "orders"), kfake.TLS(&tls.Config{
		GetConfigForClient: func(*tls.ClientHelloInfo) (*tls.Config, error) {
			id := accepted.Load()
			return &tls.Config{Certificates: []tls.Certificate{id.pair}, ClientAuth: tls.RequireAndVerifyClientCert, ClientCAs: id.pool}, nil
		},
	}))

	var log bytes.Buffer
	p := newPublisher(t, Config{
		URL:    secure(cluster.URL()) + "?" + old.trusted() + "&" + old.presented(),
		Logger: slog.New(slog.NewTextHandler(&log, nil)),
	})

	// The certificate is written before its key.
	copyFile(t, renewed.certFile, old.certFile)
	require.NoError(t, p.Ping(testContext(t)))
	warning := log.String()
	require.NoError(t, publish(t, p, newEvent("orders")))

	copyFile(t, renewed.keyFile, old.keyFile)
	accepted.Store(&renewed)
	cluster.Disconnect()
	require.NoError(t, p.Ping(testContext(t)))
	retry(t, p, newEvent("orders"))

	require.NoError(t, os.Remove(old.keyFile))
	cluster.Disconnect()
	require.NoError(t, p.Ping(testContext(t)))
	require.Contains(t, warning, "kafka.tls_reload_failed")
}

func TestMissingCredentialsPauseTheRelay(t *testing.T) {
	t.Parallel()
	var missing atomic.Bool
	login := plain.Plain(func(context.Context) (plain.Auth, error) {
		if missing.Load() {
			return plain.Auth{}, errors.New("the vault is sealed")
		}
		return plain.Auth{User: user, Pass: password}, nil
	})

	cluster := kafkatest.Start(t,
		kfake.NumBrokers(2),
		kfake.SeedTopics(1, "orders"),
		kfake.EnableSASL(),
		kfake.Superuser("PLAIN", user, password),
	)
	require.NoError(t, cluster.MoveTopicPartition("orders", 0, 0))
	p := newPublisher(t, Config{URL: cluster.URL(), SASL: login})
	require.NoError(t, publish(t, p, newEvent("orders")))

	// The open connections keep working, but the new leader needs another.
	missing.Store(true)
	require.NoError(t, cluster.MoveTopicPartition("orders", 0, 1))
	e := newEvent("orders")
	require.EqualError(t, publish(t, p, e), "kafka: cannot log in: the vault is sealed")
	require.Eventually(t, func() bool { return notifyq.IsUnavailable(publish(t, p, e)) }, patience, 10*time.Millisecond)

	missing.Store(false)
	retry(t, p, e)
}
