//go:build unix

package smtp

import (
	"bytes"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/reports"
)

// eximConf has no SMTP transport, so mail cannot leave the machine. The limit per connection keeps its default.
const eximConf = `primary_hostname = mail.example.test
exim_path = DIR/exim4
spool_directory = DIR/spool
log_file_path = DIR/%slog
local_interfaces = 127.0.0.1.PORT
deliver_drop_privilege = true
keep_environment = LD_PRELOAD : ^NSS_WRAPPER_
tls_advertise_hosts =
acl_smtp_rcpt = accept

begin routers
aliases:
  driver = redirect
  allow_fail
  data = ${lookup{$local_part}lsearch{DIR/aliases}}
mailboxes:
  driver = accept
  transport = maildir

begin transports
maildir:
  driver = appendfile
  directory = DIR/mail
  maildir_format
  user = 65534
  group = 65534
`

const eximAliases = `left: :fail: No such user
full: :fail: Mailbox is full
member: :fail: No such user
team: member@example.test
`

// eximServer is a private Exim instance that delivers all mail to one maildir. It never runs its queue.
type eximServer struct {
	dir string
	cfg Config
}

func newExim(t *testing.T) *eximServer {
	t.Helper()
	cache, _ := os.UserCacheDir()
	program := filepath.Join(cache, "notifyq-tools", "exim", "exim4")
	if _, err := os.Stat(program); os.Geteuid() != 0 || err != nil && os.Getenv("CI") == "" {
		t.Skip("needs root and the Exim that .ci/setup unpacks")
	}
	dir, err := os.MkdirTemp("", "exim") // Exim's user cannot enter t.TempDir
	require.NoError(t, err)
	t.Cleanup(func() { _ = os.RemoveAll(dir) })
	require.NoError(t, os.Chown(dir, 65534, 65534))
	// A file that this process wrote could still be open in another test's child, and would then not be executable.
	require.NoError(t, exec.Command("install", program, dir).Run())
	ln := listen(t)
	s := &eximServer{dir, Config{Host: "127.0.0.1", Port: ln.Addr().(*net.TCPAddr).Port, From: testFrom, IdleTimeout: time.Hour}}
	for name, content := range map[string]string{
		"conf": strings.NewReplacer("DIR", dir, "PORT", strconv.Itoa(s.cfg.Port)).Replace(eximConf), "aliases": eximAliases,
		// Debian compiles this user into Exim. nss_wrapper provides it without changing the system.
		"passwd": "Debian-exim:x:65534:65534::/:/bin/false\n", "group": "Debian-exim:x:65534:\n",
	} {
		require.NoError(t, os.WriteFile(filepath.Join(dir, name), []byte(content), 0o644))
	}
	var output bytes.Buffer
	daemon := exec.Command(dir+"/exim4", "-C", dir+"/conf", "-bdf")
	daemon.Dir, daemon.Stderr = dir, &output
	daemon.Env = []string{"LD_PRELOAD=libnss_wrapper.so", "NSS_WRAPPER_PASSWD=" + dir + "/passwd", "NSS_WRAPPER_GROUP=" + dir + "/group"}
	daemon.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: 65534, Gid: 65534}}
	require.NoError(t, ln.Close())
	require.NoError(t, daemon.Start())
	t.Cleanup(func() {
		_ = daemon.Process.Kill()
		_ = daemon.Wait()
		if t.Failed() {
			t.Log(output.String(), s.log())
		}
	})
	s.awaitLog(t, "daemon started", 1)
	return s
}

func (s *eximServer) log() string {
	log, _ := os.ReadFile(filepath.Join(s.dir, "mainlog"))
	return string(log)
}

func (s *eximServer) awaitLog(t *testing.T, text string, n int) {
	t.Helper()
	require.Eventually(t, func() bool { return strings.Count(s.log(), text) >= n }, time.Minute, 10*time.Millisecond, text)
}

// mail waits until n messages have left the queue, and returns the files in the maildir.
func (s *eximServer) mail(t *testing.T, n int) []string {
	t.Helper()
	s.awaitLog(t, " Completed", n)
	files, err := filepath.Glob(filepath.Join(s.dir, "mail", "new", "*"))
	require.NoError(t, err)
	return files
}

func TestSystemEximDeliversEveryMailAtOnce(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := newExim(t)
	p := newProvider(t, s.cfg)
	counts := countTraffic(p)
	for range 30 {
		mustDeliver(t, p)
	}
	require.Zero(t, strings.Count(s.log(), "no immediate delivery"))
	require.Len(t, s.mail(t, 30), 30)
	require.EqualValues(t, 3, counts.dials.Load())
}

func TestSystemEximBounceIsRead(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := newExim(t)
	d := delivery(t, "subject", "s", "text", "t", "cc", "full@example.test", "bcc", "team@example.test")
	d.Key, d.Recipient = uuid.Must(uuid.NewV7()), "left@example.test"
	_, err := newProvider(t, s.cfg).Deliver(t.Context(), d)
	require.NoError(t, err)
	files := s.mail(t, 2) // the message and its bounce
	require.Len(t, files, 1)
	bounce, err := os.ReadFile(files[0])
	require.NoError(t, err)
	parsed, err := reports.ParseMail(bytes.NewReader(bounce))
	require.NoError(t, err)
	kinds := map[string]notifyq.ReportKind{}
	for _, r := range parsed {
		require.Equal(t, d.Key, r.JobID)
		kinds[r.Address] = r.Kind
	}
	require.Equal(t, map[string]notifyq.ReportKind{
		"left@example.test": notifyq.ReportBounced, "full@example.test": notifyq.ReportSoftBounced, "team@example.test": notifyq.ReportSoftBounced,
	}, kinds, "%s", bounce)
}
