package broker

import (
	"log/slog"
	"path/filepath"
	"testing"
	"time"

	"github.com/nats-io/nats-server/v2/server"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/rabbittest"
)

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

	running, err := server.NewServer(&server.Options{
		Host:       "127.0.0.1",
		Port:       server.RANDOM_PORT,
		TLSConfig:  secure,
		TLSVerify:  true,
		TLSTimeout: time.Minute.Seconds(),
		NoLog:      true,
		NoSigs:     true,
	})
	require.NoError(t, err)
	running.Start()
	defer running.Shutdown()
	require.True(t, running.ReadyForConnections(time.Minute))

	trusting := "?cacertfile=" + file("ca.pem")
	for query, want := range map[string]string{
		"":       "check cacertfile",
		trusting: "certfile if it requires one",
		trusting + "&certfile=" + file("client.pem") + "&keyfile=" + file("client.key"): "JetStream is off", // so it has connected
	} {
		b, err := Open("tls://"+running.Addr().String()+query, slog.New(slog.DiscardHandler))
		require.NoError(t, err)
		err = b.Ping(t.Context())
		b.Close()
		require.ErrorContains(t, err, want)
	}
}
