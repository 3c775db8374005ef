package devdb

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"maps"
	"net"
	"net/url"
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"
)

const (
	superuser = "postgres"
	// readyTimeout covers a crash recovery on a slow disk.
	readyTimeout = time.Minute
	readyPoll    = 10 * time.Millisecond
	// portTries limits the retries when another process takes the port between our check and the server's bind.
	portTries = 10
	// The children of a killed server take a moment to exit, and the next server waits up to 5 s for them. On PostgreSQL 14,
	// children that were still starting may never exit, so they are killed after a second.
	leftoverTries   = 100
	leftoverPause   = 50 * time.Millisecond
	triesBeforeKill = 20 // tries
	// exitMissingDLL is STATUS_DLL_NOT_FOUND. Windows prints no message with it.
	exitMissingDLL = 0xC0000135
)

var errLeftovers = errors.New("processes from the server's previous run are still running")

// cluster is a private server: its folder, and its process while it runs.
type cluster struct {
	bin      string
	folder   *folder
	account  *account
	password string
	settings map[string]string
	port     int
	fast     bool
	pgCtl    bool // whether pg_ctl starts the server

	mu       sync.Mutex
	instance instance // nil while it is down
}

// instance is one run of a cluster's server.
type instance interface {
	ended() bool
	stop(shutdown) error
}

func newCluster(ctx context.Context, bin string, cfg Config) (*cluster, error) {
	c := &cluster{
		bin:      serverPath(bin),
		password: rand.Text(),
		settings: serverSettings(cfg),
		fast:     cfg.Fast,
		pgCtl:    cfg.pgCtl || runtime.GOOS == "windows",
	}

	if cfg.Fast && !c.pgCtl { // restoring from the cache runs postgres directly
		return c.create(ctx, cfg.Dir, func(ctx context.Context) error { return c.initializeCached(ctx, cfg.cache) })
	}

	return c.create(ctx, cfg.Dir, c.initialize)
}

// create makes the cluster's directory in parent, initializes its data, and starts it.
func (c *cluster) create(ctx context.Context, parent string, makeData func(context.Context) error) (*cluster, error) {
	var err error
	c.account, err = serverAccount()
	if err != nil {
		return nil, err
	}

	c.folder, err = newFolder(parent, c.account)
	if err != nil {
		return nil, err
	}

	if err := makeData(ctx); err != nil {
		return nil, errors.Join(err, c.remove())
	}
	if err := c.startOnFreePort(ctx); err != nil {
		return nil, errors.Join(err, c.remove())
	}
	return c, nil
}

func (c *cluster) startOnFreePort(ctx context.Context) error {
	for tries := 1; ; tries++ {
		port, err := freePort()
		if err != nil {
			return err
		}

		c.port = port
		err = c.start(ctx)
		if !errors.Is(err, errPortTaken) || tries == portTries {
			return err
		}
	}
}

// serverSettings override what initdb wrote.
func serverSettings(cfg Config) map[string]string {
	settings := map[string]string{
		"listen_addresses": "127.0.0.1",
		// No socket: TCP is all that is needed, and paths of temporary folders can be too long for one.
		"unix_socket_directories": "",
		"logging_collector":       "off",
	}

	if cfg.Fast {
		settings["fsync"] = "off"
		settings["synchronous_commit"] = "off"
		settings["full_page_writes"] = "off"
		settings["wal_init_zero"] = "off"
	}

	maps.Copy(settings, cfg.Settings)
	return settings
}

// initialize creates the data directory. Any local user can reach loopback, so connections require a password. initdb
// reads it from a file, because arguments are visible to all users.
func (c *cluster) initialize(ctx context.Context) error {
	passwordFile := filepath.Join(c.folder.path, "password")
	if err := c.folder.write("password", c.password); err != nil {
		return err
	}
	defer func() { _ = os.Remove(passwordFile) }() // on failure, it is removed with the directory

	args := append(initdbArgs(), "-D", c.dataDir(), "--pwfile="+passwordFile)
	return c.run(ctx, c.command(ctx, "initdb", args...))
}

func initdbArgs() []string {
	return []string{"-U", superuser, "-A", "scram-sha-256", "-E", "UTF8", "--locale=C", "-N"}
}

// run runs a PostgreSQL program to completion.
func (c *cluster) run(ctx context.Context, cmd *exec.Cmd) error {
	// Otherwise its children keep writing to the folder during removal.
	cmd.Cancel = func() error { return killGroup(cmd) }
	p, err := startProcess(cmd, c.logPath())
	if err != nil {
		return err
	}

	if err := p.wait(); err != nil {
		if cmd.ProcessState != nil && uint32(cmd.ProcessState.ExitCode()) == exitMissingDLL {
			err = fmt.Errorf("%w: a DLL is missing; install the Microsoft Visual C++ Redistributable for x64", err)
		}
		return fmt.Errorf("%s: %w\n%s", filepath.Base(cmd.Path), errors.Join(ctx.Err(), err), c.logTail())
	}
	return nil
}

// start starts the server if it is down, and returns when it accepts connections.
func (c *cluster) start(ctx context.Context) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.instance != nil && !c.instance.ended() {
		return nil
	}

	for tries := 1; ; tries++ {
		p, err := c.launch(ctx)
		if err == nil {
			c.instance = p
			return nil
		}
		if tries == leftoverTries || !errors.Is(err, errLeftovers) {
			return err
		}

		if tries >= triesBeforeKill {
			endLeftovers(c.dataDir())
		}

		time.Sleep(leftoverPause)
	}
}

func (c *cluster) launch(ctx context.Context) (instance, error) {
	start := c.startDirectly
	if c.pgCtl {
		start = c.startWithPgCtl
	}

	// The log also holds earlier runs, whose messages must not be taken for the cause of this failure.
	logOffset := len(c.readLog())
	server, err := start(ctx)
	if err != nil {
		return nil, c.handleLaunchFailure(server, logOffset, err)
	}
	return server, nil
}

// handleLaunchFailure stops a server that did not become ready. If the server has exited, it adds the cause to err.
func (c *cluster) handleLaunchFailure(server instance, logOffset int, err error) error {
	switch {
	case server == nil:
		return err
	case !server.ended():
		return errors.Join(err, server.stop(immediateShutdown))
	case strings.Contains(c.readLog()[logOffset:], "is still in use"):
		return fmt.Errorf("%w: %w", errLeftovers, err)
	case !portFree(c.port):
		return fmt.Errorf("%w: %w", errPortTaken, err)
	default:
		return err
	}
}

// startDirectly also returns the instance if it started but did not become ready.
func (c *cluster) startDirectly(ctx context.Context) (instance, error) {
	args := []string{"-D", c.dataDir(), "-p", strconv.Itoa(c.port)}
	for _, name := range slices.Sorted(maps.Keys(c.settings)) {
		args = append(args, "-c", name+"="+c.settings[name])
	}

	// The server must outlive ctx.
	p, err := startProcess(c.command(context.WithoutCancel(ctx), "postgres", args...), c.logPath())
	if err != nil {
		return nil, err
	}

	return p, c.awaitReady(ctx, p)
}

func (c *cluster) awaitReady(ctx context.Context, p *process) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()

	tick := time.NewTicker(readyPoll)
	defer tick.Stop()

	for {
		select {
		case <-p.done:
			return fmt.Errorf("the server exited during startup: %w\n%s", p.err, c.logTail())
		case <-ctx.Done():
			return fmt.Errorf("the server did not become ready: %w\n%s", ctx.Err(), c.logTail())
		case <-tick.C:
			if c.isReady(p.pid()) {
				return nil
			}
		}
	}
}

// isReady reads the status in postmaster.pid. It also checks the PID, because the file may be left over from a killed process.
func (c *cluster) isReady(pid int) bool {
	const (
		pidLine    = 0
		statusLine = 7
	)

	text, err := os.ReadFile(filepath.Join(c.dataDir(), "postmaster.pid"))
	if err != nil {
		return false
	}
	lines := strings.Split(string(text), "\n")
	if len(lines) <= statusLine {
		return false
	}

	return strings.TrimSpace(lines[pidLine]) == strconv.Itoa(pid) && strings.TrimSpace(lines[statusLine]) == "ready"
}

// halt stops the server if it is running, and keeps its data.
func (c *cluster) halt(how shutdown) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	if c.instance == nil {
		return nil
	}

	if err := c.instance.stop(how); err != nil {
		return err
	}

	c.instance = nil
	return nil
}

// remove skips the shutdown checkpoint, because the data is deleted anyway.
func (c *cluster) remove() error {
	return errors.Join(c.halt(immediateShutdown), c.folder.remove())
}

func (c *cluster) url() string {
	u := url.URL{
		Scheme:   "postgres",
		User:     url.UserPassword(superuser, c.password),
		Host:     net.JoinHostPort("127.0.0.1", strconv.Itoa(c.port)),
		Path:     "/postgres",
		RawQuery: "sslmode=disable",
	}
	return u.String()
}

func (c *cluster) dataDir() string { return filepath.Join(c.folder.path, "data") }
func (c *cluster) logPath() string { return filepath.Join(c.folder.path, "server.log") }

// command prepares a PostgreSQL program. It inherits few variables, because those such as PGDATA and PGPORT would change
// its behaviour, and its messages must be in English.
func (c *cluster) command(ctx context.Context, name string, args ...string) *exec.Cmd {
	cmd := exec.CommandContext(ctx, filepath.Join(c.bin, executable(name)), args...)
	cmd.Dir = c.folder.path
	cmd.Env = []string{"PATH=" + os.Getenv("PATH"), "LC_ALL=C", "TZ=UTC"}
	if shell := os.Getenv("COMSPEC"); shell != "" { // on Windows, initdb and pg_ctl run the server through it
		cmd.Env = append(cmd.Env, "COMSPEC="+shell)
	}

	// Tests open thousands of short sessions. Huge pages spare them most page faults, and about 6% of their CPU time.
	if c.fast {
		cmd.Env = append(cmd.Env, "GLIBC_TUNABLES=glibc.malloc.hugetlb=1:glibc.malloc.top_pad=16777216:glibc.malloc.mmap_threshold=33554432")
	}

	cmd.SysProcAttr = processAttributes(c.account)
	return cmd
}

// readLog returns the server's output so far.
func (c *cluster) readLog() string {
	text, err := os.ReadFile(c.logPath())
	if err != nil {
		return ""
	}
	return string(text)
}

// logTail returns the end of the log, for error messages.
func (c *cluster) logTail() string {
	const limit = 2 << 10
	text := c.readLog()
	return strings.TrimSpace(text[max(0, len(text)-limit):])
}
