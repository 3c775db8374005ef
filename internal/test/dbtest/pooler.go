package dbtest

import (
	"context"
	"fmt"
	"net"
	"net/url"
	"os"
	"os/exec"
	"os/user"
	"path/filepath"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
)

// poolerConfig ignores extra_float_digits, which lib/pq always sends. Any PgBouncer that serves lib/pq needs this setting.
const poolerConfig = `
[databases]
* = host=%[1]s port=%[2]s user=%[3]s password=%[4]s
[pgbouncer]
listen_addr = 127.0.0.1
listen_port = %[5]d
unix_socket_dir =
auth_type = any
pool_mode = transaction
default_pool_size = %[6]d
max_client_conn = 2000
ignore_startup_parameters = extra_float_digits
%[7]s
`

// Pooler is a PgBouncer, by default in transaction mode.
type Pooler struct {
	url  string
	args []string
	cmd  *exec.Cmd
}

// NewPooler is StartPooler for tests that need only the URL.
func NewPooler(t testing.TB, address string, conns int, settings ...string) string {
	t.Helper()
	return StartPooler(t, address, conns, settings...).URL()
}

// StartPooler runs a PgBouncer with conns server connections in front of the server at address until the test ends. It skips the
// test if PgBouncer is not installed. settings are further lines of its configuration, such as "pool_mode = session".
func StartPooler(t testing.TB, address string, conns int, settings ...string) *Pooler {
	t.Helper()
	program, err := exec.LookPath("pgbouncer")
	if err != nil {
		t.Skip("needs PgBouncer on PATH")
	}

	server, err := url.Parse(address)
	if err != nil {
		t.Fatal("dbtest: the server's URL must be in the form postgres://…")
	}

	port := freePort(t)
	password, _ := server.User.Password()
	text := fmt.Sprintf(poolerConfig, server.Hostname(), server.Port(), server.User.Username(), password, port, conns, strings.Join(settings, "\n"))
	config := filepath.Join(t.TempDir(), "pgbouncer.ini")
	if err := os.WriteFile(config, []byte(text), 0o600); err != nil {
		t.Fatal(err)
	}

	p := &Pooler{args: []string{program, "-q", config}}
	if os.Geteuid() == 0 { // PgBouncer refuses to run as root; it reads its configuration before switching users
		p.args = append(p.args, "-u", unprivileged(t))
	}

	u := *server
	u.Host = net.JoinHostPort("127.0.0.1", strconv.Itoa(port))
	p.url = u.String()
	p.Start(t)
	t.Cleanup(p.Kill)
	return p
}

// URL returns the URL that connects through the pooler.
func (p *Pooler) URL() string { return p.url }

// Kill kills the pooler, which closes all its connections.
func (p *Pooler) Kill() {
	_ = p.cmd.Process.Kill()
	_ = p.cmd.Wait()
}

// Start starts the pooler again, at the same address.
func (p *Pooler) Start(t testing.TB) {
	t.Helper()

	// The pooler must outlive the test's context, because its clients need it while they shut down.
	p.cmd = exec.CommandContext(context.WithoutCancel(t.Context()), p.args[0], p.args[1:]...)
	if err := p.cmd.Start(); err != nil {
		t.Fatal(err)
	}
	awaitPooler(t, p.url)
}

func unprivileged(t testing.TB) string {
	t.Helper()
	for _, name := range []string{"postgres", "nobody"} {
		if _, err := user.Lookup(name); err == nil {
			return name
		}
	}

	t.Skip("PgBouncer refuses to run as root, and there is no user postgres or nobody to run it as")
	return ""
}

func freePort(t testing.TB) int {
	t.Helper()
	var listen net.ListenConfig
	l, err := listen.Listen(t.Context(), "tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = l.Close() }()

	return l.Addr().(*net.TCPAddr).Port
}

func awaitPooler(t testing.TB, address string) {
	t.Helper()
	var err error
	for range 200 {
		var conn *pgx.Conn
		conn, err = pgx.Connect(t.Context(), address)
		if err == nil {
			_ = conn.Close(t.Context())
			return
		}
		time.Sleep(25 * time.Millisecond)
	}

	t.Fatalf("dbtest: PgBouncer does not respond: %v", err)
}
