package httpclient

import (
	"crypto/tls"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTLSVersion(t *testing.T) {
	t.Parallel()
	require.EqualValues(t, tls.VersionTLS12, TLS(nil).MinVersion)
	own := &tls.Config{ServerName: "x"}
	got := TLS(own)
	require.EqualValues(t, tls.VersionTLS12, got.MinVersion)
	require.Equal(t, "x", got.ServerName)
	require.Zero(t, own.MinVersion, "the caller's configuration is not modified")
	require.EqualValues(t, tls.VersionTLS13, TLS(&tls.Config{MinVersion: tls.VersionTLS13}).MinVersion)
}
