// Package nginxtest runs nginx in front of a test's servers.
package nginxtest

import (
	"context"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"
)

const config = `
daemon off; pid nginx.pid;
events {}
http {
    access_log all.log; error_log all.log info;
    client_body_temp_path a; proxy_temp_path b; fastcgi_temp_path c; uwsgi_temp_path d; scgi_temp_path e;
    server { listen %s %s; %s }
}`

// Start runs nginx on loopback until the test ends or calls stop. rules is the content of its server block. nginx inherits its
// socket, so requests wait until it is ready. Outside CI, the test is skipped if nginx is not installed.
func Start(t *testing.T, rules string) (url string, stop func() (logs string)) {
	t.Helper()
	address, stop := start(t, "", rules)
	return "http://" + address, stop
}

// StartTLS is like Start, but nginx terminates TLS with the certificate and the key in keyPair, which is in PEM format.
func StartTLS(t *testing.T, keyPair []byte, rules string) (url string) {
	t.Helper()
	file := filepath.Join(t.TempDir(), "tls.pem")
	require.NoError(t, os.WriteFile(file, keyPair, 0o600))

	address, _ := start(t, "ssl", fmt.Sprintf("ssl_certificate %[1]q; ssl_certificate_key %[1]q; %s", file, rules))
	return "https://" + address
}

func start(t *testing.T, listenOptions, rules string) (address string, stop func() (logs string)) {
	t.Helper()
	if _, err := exec.LookPath("nginx"); err != nil && os.Getenv("CI") == "" {
		t.Skip("nginx is not installed")
	}

	listener, err := net.ListenTCP("tcp4", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	require.NoError(t, err)
	defer func() { _ = listener.Close() }()

	socket, err := listener.File()
	require.NoError(t, err)
	defer func() { _ = socket.Close() }()

	// The worker process of nginx drops root's privileges, and must reach its temporary files.
	dir := t.TempDir()
	require.NoError(t, os.Chmod(filepath.Dir(dir), 0o755))
	require.NoError(t, os.WriteFile(filepath.Join(dir, "nginx.conf"), fmt.Appendf(nil, config, listener.Addr(), listenOptions, rules), 0o600))

	ctx, cancel := context.WithCancel(t.Context())
	cmd := exec.CommandContext(ctx, "nginx", "-p", dir, "-c", "nginx.conf", "-e", "stderr")
	cmd.Env = []string{"NGINX=3;"}
	cmd.ExtraFiles = []*os.File{socket}
	cmd.Stderr = t.Output()
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) } // this also stops its worker

	stop = sync.OnceValue(func() string {
		cancel()
		_ = cmd.Wait() // it reports the cancellation

		logs, _ := os.ReadFile(filepath.Join(dir, "all.log"))
		return string(logs)
	})
	t.Cleanup(func() { stop() })

	require.NoError(t, cmd.Start())
	return listener.Addr().String(), stop
}
