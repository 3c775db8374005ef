package smtp

import (
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/level"
)

const postfixMaster = "/usr/lib/postfix/sbin/master"

const postfixMainCF = `compatibility_level = 3.6
queue_directory = DIR/queue
data_directory = DIR/data
maillog_file = DIR/log
maillog_file_prefixes = DIR
myhostname = mail.example.test
mydestination =
alias_maps =
inet_interfaces = 127.0.0.1
inet_protocols = ipv4
smtpd_peername_lookup = no
smtpd_relay_restrictions = reject_unauth_destination
smtpd_tls_security_level = encrypt
smtpd_tls_chain_files = DIR/etc/tls.pem
in_flow_delay = 0
virtual_mailbox_domains = example.test
virtual_mailbox_base = DIR/mail
virtual_mailbox_maps = inline:{u@example.test=u/, copy@example.test=copy/}
# The aliases make Postfix accept these addresses and bounce them afterwards.
virtual_alias_maps = inline:{left@example.test=left@example.test, full@example.test=full@example.test}
transport_maps = inline:{ {full@example.test = error:5.2.2 Mailbox full} }
virtual_uid_maps = static:65534
virtual_gid_maps = static:65534
`

// postfixMasterCF has no SMTP client, so mail cannot leave the machine.
const postfixMasterCF = `ADDRESS inet n - n - - smtpd -o smtpd_timeout=TIMEOUT
cleanup unix n - n - 0 cleanup
qmgr unix n - n 300 1 qmgr
tlsmgr unix - - n - 1 tlsmgr
rewrite unix - - n - - trivial-rewrite
bounce unix - - n - 0 bounce
defer unix - - n - 0 bounce
error unix - - n - - error
proxymap unix - - n - - proxymap
anvil unix - - n - 1 anvil
virtual unix - n n - - virtual
postlog unix-dgram n - n - 1 postlogd
`

// postfixServer is a private Postfix instance that requires STARTTLS and delivers to maildirs.
type postfixServer struct {
	dir    string
	cfg    Config
	master *exec.Cmd
}

// newPostfix starts a server that disconnects idle clients after timeout.
func newPostfix(t *testing.T, timeout string) *postfixServer {
	t.Helper()
	if _, err := os.Stat(postfixMaster); os.Geteuid() != 0 || err != nil && os.Getenv("CI") == "" {
		t.Skip("needs root and Debian's postfix package")
	}
	dir, err := os.MkdirTemp("", "postfix") // Postfix's users cannot enter t.TempDir
	require.NoError(t, err)
	certificate, roots := newCertificate(t)
	ln := listen(t)
	s := &postfixServer{dir: dir, cfg: Config{
		Host: "127.0.0.1", Port: ln.Addr().(*net.TCPAddr).Port, From: testFrom,
		TLS: TLSStartTLS, TLSConfig: &tls.Config{RootCAs: roots}, IdleTimeout: time.Hour,
	}}
	t.Cleanup(func() {
		s.stop()
		if t.Failed() {
			t.Log(s.log())
		}
		_ = os.RemoveAll(dir)
	})
	setup := exec.Command("sh", "-ec", `chmod 755 .; install -d etc queue/pid; install -d -o 65534 mail; install -d -o postfix data
		cd queue; install -d -o postfix active bounce corrupt defer deferred hold incoming private public trace`)
	setup.Dir = dir
	output, err := setup.CombinedOutput()
	require.NoError(t, err, "%s", output)

	key, err := x509.MarshalPKCS8PrivateKey(certificate.PrivateKey)
	require.NoError(t, err)
	fill := strings.NewReplacer("DIR", dir, "ADDRESS", s.cfg.addr(), "TIMEOUT", timeout).Replace
	for name, content := range map[string]string{
		"main.cf": fill(postfixMainCF), "master.cf": fill(postfixMasterCF),
		"tls.pem": string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})) +
			string(pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate.Certificate[0]})),
	} {
		path := filepath.Join(dir, "etc", name)
		require.NoError(t, os.WriteFile(path, []byte(content), 0o644))
		// Postfix waits before it reads a file that has just changed.
		require.NoError(t, os.Chtimes(path, time.Time{}, time.Now().Add(-time.Minute)))
	}
	require.NoError(t, ln.Close())
	s.start(t)
	return s
}

func (s *postfixServer) start(t *testing.T) {
	t.Helper()
	starts := strings.Count(s.log(), "daemon started")
	master := exec.Command(postfixMaster, "-c", filepath.Join(s.dir, "etc"), "-e", "300") // exits even if the test crashes
	require.NoError(t, master.Start())
	s.master = master
	s.awaitLog(t, "daemon started", starts+1)
}

func (s *postfixServer) stop() {
	if s.master != nil {
		_ = s.master.Process.Signal(syscall.SIGTERM)
		_ = s.master.Wait()
		s.master = nil
	}
}

func (s *postfixServer) log() string {
	log, _ := os.ReadFile(filepath.Join(s.dir, "log"))
	return string(log)
}

func (s *postfixServer) awaitLog(t *testing.T, text string, n int) {
	t.Helper()
	require.Eventually(t, func() bool { return strings.Count(s.log(), text) >= n }, time.Minute, 10*time.Millisecond, text)
}

// addMailbox restarts the server with one more mailbox.
func (s *postfixServer) addMailbox(t *testing.T, name string) {
	t.Helper()
	s.stop()

	path := filepath.Join(s.dir, "etc", "main.cf")
	settings, err := os.ReadFile(path)
	require.NoError(t, err)

	const list = "virtual_mailbox_maps = inline:{"
	changed := strings.Replace(string(settings), list, list+name+"@example.test="+name+"/, ", 1)
	require.NoError(t, os.WriteFile(path, []byte(changed), 0o644))
	require.NoError(t, os.Chtimes(path, time.Time{}, time.Now().Add(-time.Minute)))
	s.start(t)
}

// requireMail waits until n messages have left the queue, and checks that the mailbox has each one once.
func (s *postfixServer) requireMail(t *testing.T, mailbox string, n int) {
	t.Helper()
	s.awaitLog(t, ": removed", n)
	files, err := filepath.Glob(filepath.Join(s.dir, "mail", mailbox, "new", "*"))
	require.NoError(t, err)
	ids := map[string]bool{}
	for _, file := range files {
		content, err := os.ReadFile(file)
		require.NoError(t, err)
		_, rest, _ := strings.Cut(string(content), "\nMessage-ID: ")
		id, _, _ := strings.Cut(rest, "\n")
		ids[id] = true
	}
	require.Len(t, files, n)
	require.Len(t, ids, n)
}

func TestSystemPostfixDisconnectsIdleClient(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := newPostfix(t, "2s")
	p := newProvider(t, s.cfg)
	counts := countTraffic(p)
	mustDeliver(t, p)
	s.awaitLog(t, "timeout after END-OF-MESSAGE", 1)
	mustDeliver(t, p)
	require.EqualValues(t, 2, counts.dials.Load())
	s.requireMail(t, "u", 2)
}

func TestSystemPostfixRestarts(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := newPostfix(t, "300s")
	p := newProvider(t, s.cfg)
	counts := countTraffic(p)
	const connections, mails = 4, 40
	for round := 1; round <= 2; round++ {
		var senders errgroup.Group
		senders.SetLimit(connections)
		for range mails {
			d := delivery(t)
			senders.Go(func() error { _, err := p.Deliver(t.Context(), d); return err })
		}
		require.NoError(t, senders.Wait())
		require.LessOrEqual(t, counts.dials.Swap(0), int64(connections))
		s.requireMail(t, "u", round*mails)
		s.stop()
		_, err := p.Deliver(t.Context(), delivery(t))
		require.True(t, notifyq.IsUnavailable(err), "%v", err)
		counts.dials.Store(0)
		s.start(t)
	}
	require.NotContains(t, s.log(), "improper command pipelining")
}

func TestSystemPostfixRefusesRecipients(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := newPostfix(t, "300s")
	p := newProvider(t, s.cfg)
	d := delivery(t, "subject", "s", "text", "t", "cc", "gone@example.test", "bcc", "copy@example.test")
	d.Recipient = "unknown@example.test"
	_, err := p.Deliver(t.Context(), d)
	requireClass(t, "permanent", err)

	d.Recipient = "u@example.test"
	receipt, err := p.Deliver(t.Context(), d)
	require.NoError(t, err)
	require.Contains(t, receipt.Warning, "cc[0] (5.1.1)")
	s.requireMail(t, "u", 1)
	s.requireMail(t, "copy", 1)
	require.Contains(t, s.log(), receipt.ProviderID+": removed")
}
