// Package rabbittest runs a real RabbitMQ on loopback.
//
//	exchange := rabbittest.NewExchange(t)
//	publisher, err := rabbitmq.New(rabbitmq.Config{URL: exchange.URL()})
//	messages := exchange.Messages(t)
//
// A test skips unless NOTIFYQ_TEST_RABBITMQ names the directory of conda-forge's rabbitmq-server. List it in .ci/skips among
// the tests of the step brokers. The tests of a binary share one server, which ends with their process.
package rabbittest

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"sync"
	"testing"
	"time"

	amqp "github.com/rabbitmq/amqp091-go"
)

const (
	// User may do everything in the virtual host "/". It is also the name in the client certificate.
	User = "relay-user"
	// LimitedUser may only publish to amq.topic, and only topics that begin with "allowed.".
	LimitedUser = "limited-user"
	// FewChannelsUser is like User, but Control can limit it without affecting other tests.
	FewChannelsUser = "few-channels-user"
	// Password belongs to every user.
	Password = "s3cret-password"

	// MaxMessageBytes is the server's max_message_size.
	MaxMessageBytes = 256 << 10

	startTimeout = 5 * time.Minute
)

var (
	//go:embed supervise.sh
	supervisor string
	//go:embed definitions.json
	definitions string
)

// Server is a RabbitMQ node.
type Server struct {
	Addr    string
	TLSAddr string // accepts a client certificate, but does not require one

	// These are PEM files. The server's certificate names 127.0.0.1 and broker.test.
	CAFile   string
	CertFile string
	KeyFile  string

	prefix string
	dir    string
	env    []string

	supervisor *exec.Cmd
	stdin      io.WriteCloser
}

var shared = sync.OnceValues(func() (*Server, error) {
	s, err := configure(os.Getenv("NOTIFYQ_TEST_RABBITMQ"))
	if err != nil {
		return nil, err
	}
	return s, s.start()
})

// Shared returns the server, and starts it on first use.
func Shared(t testing.TB) *Server {
	t.Helper()
	if os.Getenv("NOTIFYQ_TEST_RABBITMQ") == "" {
		t.Skip("needs RabbitMQ; run .ci/release brokers")
	}

	s, err := shared()
	check(t, err)
	return s
}

// Kill ends the server with SIGKILL, and keeps its data. A test that calls it must not be parallel.
func (s *Server) Kill(t testing.TB) {
	t.Helper()
	t.Cleanup(func() { s.Start(t) })

	_, err := io.WriteString(s.stdin, "\n")
	check(t, err)
	check(t, s.supervisor.Wait())
	s.supervisor = nil
}

// Start starts the server after Kill, on the same ports. It returns once a client can log in.
func (s *Server) Start(t testing.TB) {
	t.Helper()
	if s.supervisor == nil {
		check(t, s.start())
	}
}

// Control runs rabbitmqctl, which takes seconds of CPU time.
func (s *Server) Control(t testing.TB, args ...string) {
	t.Helper()
	output, err := s.command(s.program("rabbitmqctl"), args...).CombinedOutput()
	if err != nil {
		t.Fatalf("rabbittest: rabbitmqctl: %v\n%s", err, output)
	}
}

// Do calls f with a channel on a new connection of User, and fails the test if f fails.
func (s *Server) Do(t testing.TB, f func(*amqp.Channel) error) {
	t.Helper()
	conn, err := amqp.Dial(s.url())
	check(t, err)
	defer conn.Close()

	ch, err := conn.Channel()
	check(t, err)
	check(t, f(ch))
}

func (s *Server) url() string { return "amqp://" + User + ":" + Password + "@" + s.Addr }

func (s *Server) program(name string) string {
	return filepath.Join(s.prefix, "lib", "rabbitmq", "sbin", name)
}

func (s *Server) command(name string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(context.Background(), name, args...)
	cmd.Dir = s.dir
	cmd.Env = s.env
	return cmd
}

func (s *Server) start() (err error) {
	exited := filepath.Join(s.dir, "exited")
	if err := os.RemoveAll(exited); err != nil {
		return err
	}

	s.supervisor = s.command("sh", "-c", supervisor, "sh", s.program("rabbitmq-server"), s.dir)
	s.stdin, err = s.supervisor.StdinPipe()
	if err != nil {
		return err
	}
	if err := s.supervisor.Start(); err != nil {
		return err
	}

	for deadline := time.Now().Add(startTimeout); time.Now().Before(deadline); time.Sleep(100 * time.Millisecond) {
		if s.ready() {
			return nil
		}
		if _, err := os.Stat(exited); err == nil {
			break
		}
	}

	output, _ := os.ReadFile(filepath.Join(s.dir, "server.log"))
	return fmt.Errorf("the server did not start:\n%s", output)
}

// ready checks both listeners, which open one after the other.
func (s *Server) ready() bool {
	secure, err := new(net.Dialer).DialContext(context.Background(), "tcp", s.TLSAddr)
	if err != nil {
		return false
	}
	defer secure.Close()

	conn, err := amqp.Dial(s.url())
	if err != nil {
		return false
	}
	return conn.Close() == nil
}

const configuration = `listeners.tcp.1 = %s
listeners.ssl.1 = %s
distribution.listener.interface = 127.0.0.1
ssl_options.cacertfile = %[3]s/ca.pem
ssl_options.certfile = %[3]s/server.pem
ssl_options.keyfile = %[3]s/server.key
ssl_options.verify = verify_peer
ssl_options.fail_if_no_peer_cert = false
auth_mechanisms.1 = PLAIN
auth_mechanisms.2 = EXTERNAL
auth_mechanisms.3 = AMQPLAIN
ssl_cert_login_from = common_name
definitions.import_backend = local_filesystem
definitions.local.path = %[3]s/definitions.json
max_message_size = %d
# A busy machine can exceed the defaults of 5 and 10 seconds.
ssl_handshake_timeout = 60000
handshake_timeout = 60000
log.console = true
log.console.level = warning
log.file = false
`

// Erlang must not busy-wait, start an epmd that outlives it, or listen beyond loopback.
const erlangFlags = "+sbwt none +sbwtdcpu none +sbwtdio none -start_epmd false -kernel inet_dist_use_interface {127,0,0,1}"

func configure(prefix string) (*Server, error) {
	ports, err := freePorts(4)
	if err != nil {
		return nil, err
	}

	dir, err := os.MkdirTemp("", "rabbitmq")
	if err != nil {
		return nil, err
	}

	s := &Server{
		Addr:     "127.0.0.1:" + ports[0],
		TLSAddr:  "127.0.0.1:" + ports[1],
		CAFile:   filepath.Join(dir, "ca.pem"),
		CertFile: filepath.Join(dir, "client.pem"),
		KeyFile:  filepath.Join(dir, "client.key"),
		prefix:   prefix,
		dir:      dir,
		env: []string{
			"PATH=" + filepath.Join(prefix, "bin") + ":" + os.Getenv("PATH"),
			"HOME=" + dir,
			"LANG=C.UTF-8",
			"ERL_FLAGS=" + erlangFlags,
			"ERL_EPMD_ADDRESS=127.0.0.1",
			"ERL_EPMD_PORT=" + ports[2],
			"RABBITMQ_DIST_PORT=" + ports[3],
			"RABBITMQ_NODENAME=test@localhost",
			"RABBITMQ_SCHEDULER_BIND_TYPE=u",
			"RABBITMQ_CONFIG_FILE=" + filepath.Join(dir, "rabbitmq.conf"),
			"RABBITMQ_ENABLED_PLUGINS_FILE=" + filepath.Join(dir, "plugins"),
			"RABBITMQ_MNESIA_BASE=" + filepath.Join(dir, "data"),
			"RABBITMQ_LOG_BASE=" + dir,
			"RUNNING_UNDER_SYSTEMD=true", // makes the start script exec the server
		},
	}

	return s, errors.Join(
		WriteCertificates(dir),
		os.WriteFile(filepath.Join(dir, "rabbitmq.conf"), fmt.Appendf(nil, configuration, s.Addr, s.TLSAddr, dir, MaxMessageBytes), 0o600),
		os.WriteFile(filepath.Join(dir, "plugins"), []byte("[rabbitmq_auth_mechanism_ssl].\n"), 0o600),
		os.WriteFile(filepath.Join(dir, "definitions.json"), []byte(definitions), 0o600),
	)
}

// freePorts stays below the ephemeral range, so that no other test takes a port while the server is down.
func freePorts(n int) ([]string, error) {
	var ports []string
	for port := 20_000 + rand.IntN(10_000); port < 32_768; port++ {
		listener, err := new(net.ListenConfig).Listen(context.Background(), "tcp", "127.0.0.1:"+strconv.Itoa(port))
		if err != nil {
			continue
		}
		listener.Close()

		ports = append(ports, strconv.Itoa(port))
		if len(ports) == n {
			return ports, nil
		}
	}
	return nil, errors.New("no ports are free")
}

func check(t testing.TB, err error) {
	t.Helper()
	if err != nil {
		t.Fatalf("rabbittest: %v", err)
	}
}
