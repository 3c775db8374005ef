package e2e_test

import (
	"context"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// The configurations below have placeholders: {dir}, and a port for each name in mailPorts.
var mailPorts = []string{"plain", "submission", "smtps", "imaps", "milter", "opensmtpd"}

const mailSetup = `chmod 755 .
install -d etc queue/pid
install -d -o 65534 mail kept
install -d -o postfix data
(cd queue; install -d -o postfix active bounce corrupt defer deferred flush hold incoming private public trace)
key='-newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes -days 2'
openssl req -x509 $key -subj /CN=private-ca -keyout ca.key -out ca.pem
openssl req -x509 $key -subj /CN=localhost -CA ca.pem -CAkey ca.key -keyout tls.key -out tls.pem \
	-addext basicConstraints=CA:FALSE -addext subjectAltName=IP:127.0.0.1,DNS:localhost
`

// Postfix accepts any address at example.com except gone@, and bounces those that Dovecot does not know.
const postfixMain = `compatibility_level = 3.6
queue_directory = {dir}/queue
data_directory = {dir}/data
maillog_file = {dir}/postfix.log
maillog_file_prefixes = {dir}
myhostname = mx.example.com
mydestination = mx.example.com
alias_maps = hash:{dir}/aliases
alias_database =
biff = no
inet_interfaces = 127.0.0.1
inet_protocols = ipv4
mynetworks = 192.0.2.0/24
smtpd_peername_lookup = no
default_transport = error:5.4.4 relaying is off
relay_transport = error:5.4.4 relaying is off
in_flow_delay = 0
virtual_mailbox_domains = example.com
virtual_transport = lmtp:unix:private/dovecot
smtpd_recipient_restrictions = check_recipient_access inline:{ {gone@example.com = 550 5.1.1 User unknown} }
smtpd_sasl_type = dovecot
smtpd_sasl_path = private/auth
smtpd_tls_cert_file = {dir}/tls.pem
smtpd_tls_key_file = {dir}/tls.key
smtpd_tls_security_level = may
`

// postfixLogin has the options of the submission ports in Postfix's own master.cf.
const postfixLogin = ` -o smtpd_sasl_auth_enable=yes -o smtpd_tls_auth_only=yes -o smtpd_relay_restrictions=` +
	` -o smtpd_recipient_restrictions=permit_sasl_authenticated,reject`

// postfixMaster has no SMTP client, so mail cannot leave the machine.
const postfixMaster = `127.0.0.1:{plain} inet n - n - - smtpd
127.0.0.1:{submission} inet n - n - - smtpd -o smtpd_tls_security_level=encrypt` + postfixLogin + `
127.0.0.1:{smtps} inet n - n - - smtpd -o smtpd_tls_wrappermode=yes` + postfixLogin + `
cleanup unix n - n - 0 cleanup
qmgr unix n - n 300 1 qmgr
tlsmgr unix - - n - 1 tlsmgr
rewrite unix - - n - - trivial-rewrite
bounce unix - - n - 0 bounce
defer unix - - n - 0 bounce
trace unix - - n - 0 bounce
flush unix n - n - 0 flush
error unix - - n - - error
retry unix - - n - - error
local unix - n n - - local
lmtp unix - - n - - lmtp
proxymap unix - - n - - proxymap
anvil unix - - n - 1 anvil
scache unix - - n - 1 scache
postlog unix-dgram n - n - 1 postlogd
`

const dovecotConf = `base_dir = {dir}/run
state_dir = {dir}/state
log_path = {dir}/dovecot.log
hostname = mx.example.com
postmaster_address = postmaster@example.com
protocols = lmtp imap
listen = 127.0.0.1
ssl_cert = <{dir}/tls.pem
ssl_key = <{dir}/tls.key
auth_mechanisms = plain login
mail_location = maildir:{dir}/mail/%n
mail_plugins = quota
plugin {
  quota = maildir
  quota_grace = 0
}
passdb {
  driver = passwd-file
  args = {dir}/users
}
userdb {
  driver = passwd-file
  args = {dir}/users
  default_fields = uid=65534 gid=65534 home={dir}/mail/%n
}
service auth {
  unix_listener {dir}/queue/private/auth {
    user = postfix
  }
}
service lmtp {
  unix_listener {dir}/queue/private/dovecot {
    user = postfix
  }
}
service imap-login {
  inet_listener imap {
    port = 0
  }
  inet_listener imaps {
    port = {imaps}
  }
}
`

const dovecotUsers = `no-reply@example.com:{PLAIN}secret::::::
ann@example.com:{PLAIN}secret::::::
bob@example.com:{PLAIN}secret::::::
full@example.com:{PLAIN}secret::::::userdb_quota_rule=*:bytes=1
`

const openDKIMConf = `Mode s
Domain example.com
Selector test
KeyFile {dir}/dkim.key
RequireSafeKeys no
Socket inet:{milter}@127.0.0.1
`

// The action keep stores each user's latest message in the directory kept.
const openSMTPDConf = `listen on 127.0.0.1 port {opensmtpd} hostname mx.example.com
table addresses { "ann@example.com", "bob@example.com" }
table users { "@" = "nobody" }
action keep mda "/bin/sh {dir}/keep %{rcpt.user}" virtual <users>
`

// OpenSMTPD's users and directories are compiled in. They exist only in its mount namespace.
const openSMTPDStart = `{ cat /etc/passwd; echo opensmtpd:x:64001:64001::/:/bin/false; echo opensmtpq:x:64002:64002::/:/bin/false; } >passwd
{ cat /etc/group; echo opensmtpd:x:64001:; echo opensmtpq:x:64002:; } >group
echo 'nameserver 127.0.0.1' >resolv.conf
for file in passwd group resolv.conf; do mount --bind $file /etc/$file; done
for dir in /run /var/spool /var/lib; do mount -t tmpfs -o mode=755 none $dir; done
mkdir -p /var/lib/opensmtpd/empty
mount --bind "$0/usr/libexec" /usr/libexec
exec "$0/usr/sbin/smtpd" -d -f "$PWD/smtpd.conf"
`

// mailHost is a directory with a private CA, in which a test runs real mail servers on loopback.
type mailHost struct {
	t    *testing.T
	dir  string
	fill func(string) string // replaces the placeholders
}

func newMailHost(t *testing.T) *mailHost {
	t.Helper()
	dir, err := os.MkdirTemp("", "mx") // the servers' users cannot enter t.TempDir
	require.NoError(t, err)
	h := &mailHost{t: t, dir: dir}
	t.Cleanup(func() {
		if logs, _ := filepath.Glob(dir + "/*.log"); t.Failed() {
			for _, log := range logs {
				t.Logf("%s:\n%s", filepath.Base(log), h.read(filepath.Base(log)))
			}
		}
		_ = os.RemoveAll(dir)
	})
	pairs := []string{"{dir}", dir}
	for _, name := range mailPorts {
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		require.NoError(t, err)
		defer listener.Close() // only at the end, so that the ports differ
		_, port, _ := net.SplitHostPort(listener.Addr().String())
		pairs = append(pairs, "{"+name+"}", port)
	}
	h.fill = strings.NewReplacer(pairs...).Replace
	h.shell(mailSetup)
	return h
}

func (h *mailHost) write(name, content string, mode os.FileMode) {
	h.t.Helper()
	path := filepath.Join(h.dir, name)
	require.NoError(h.t, os.WriteFile(path, []byte(h.fill(content)), mode))
	// Postfix waits before it reads a file that has just changed.
	require.NoError(h.t, os.Chtimes(path, time.Time{}, time.Now().Add(-time.Minute)))
}

// read returns "" for a file that does not exist yet.
func (h *mailHost) read(name string) string {
	content, _ := os.ReadFile(filepath.Join(h.dir, name))
	return string(content)
}

// shell runs a script that must succeed, and returns its output.
func (h *mailHost) shell(script string) string {
	h.t.Helper()
	command := exec.CommandContext(h.t.Context(), "sh", "-ec", h.fill(script))
	command.Dir = h.dir
	output, err := command.CombinedOutput()
	require.NoError(h.t, err, "%s\n%s", script, output)
	return string(output)
}

// serve runs a server until stop is called or the test ends, and waits until it listens on a port.
func (h *mailHost) serve(name, port string, args ...string) (stop func()) {
	h.t.Helper()
	log, err := os.Create(filepath.Join(h.dir, name+"-output.log"))
	require.NoError(h.t, err)
	defer log.Close()
	ctx, cancel := context.WithCancel(context.Background())
	server := exec.CommandContext(ctx, args[0], args[1:]...)
	server.Dir = h.dir
	server.Stdout, server.Stderr = log, log
	server.WaitDelay = patience
	server.Cancel = func() error { return server.Process.Signal(syscall.SIGTERM) }
	exited := make(chan struct{})
	stop = func() { cancel(); <-exited }
	require.NoError(h.t, server.Start())
	go func() { _ = server.Wait(); close(exited) }()
	h.t.Cleanup(stop)
	until(h.t, name+" listens", func() bool {
		select {
		case <-exited:
			h.t.Fatal(name + " did not start")
		default:
		}
		conn, err := net.Dial("tcp", h.fill("127.0.0.1:"+port))
		return err == nil && conn.Close() == nil
	})
	return stop
}

// startPostfix starts Postfix with Dovecot. The settings are further lines of main.cf.
func (h *mailHost) startPostfix(settings ...string) {
	h.t.Helper()
	h.write("users", dovecotUsers, 0o644)
	h.write("dovecot.conf", dovecotConf, 0o644)
	h.write("etc/main.cf", postfixMain+strings.Join(append(settings, ""), "\n"), 0o644)
	h.write("etc/master.cf", postfixMaster, 0o644)
	h.shell("touch aliases; /usr/sbin/postalias -c {dir}/etc {dir}/aliases")
	h.serve("dovecot", "{imaps}", "/usr/sbin/dovecot", "-F", "-c", h.dir+"/dovecot.conf")
	h.serve("postfix", "{submission}", "/usr/lib/postfix/sbin/master", "-c", h.dir+"/etc", "-e", "900")
}

func (h *mailHost) startOpenDKIM(settings string) (stop func()) {
	h.t.Helper()
	h.shell("openssl genrsa -out dkim.key 2048")
	h.write("opendkim.conf", openDKIMConf+settings, 0o644)
	return h.serve("opendkim", "{milter}", "/usr/sbin/opendkim", "-f", "-x", h.dir+"/opendkim.conf")
}

// startOpenSMTPD starts OpenSMTPD with these rules. A relay action must name a host on loopback.
func (h *mailHost) startOpenSMTPD(rules ...string) (stop func()) {
	h.t.Helper()
	h.write("keep", `cat >{dir}/kept/.$$ && mv {dir}/kept/.$$ {dir}/kept/"$1"`, 0o644)
	h.write("smtpd.conf", openSMTPDConf+strings.Join(rules, "\n")+"\n", 0o644)
	return h.serve("opensmtpd", "{opensmtpd}", "unshare", "--mount", "sh", "-ec", openSMTPDStart, os.Getenv(openSMTPDVariable))
}

// mailbox returns a Dovecot user's messages, and counts those that are unread.
func (h *mailHost) mailbox(user string) (messages []string, unread int) {
	for _, folder := range []string{"cur", "new"} {
		folder = filepath.Join("mail", user, folder)
		files, _ := os.ReadDir(filepath.Join(h.dir, folder))
		for _, file := range files {
			messages = append(messages, h.read(filepath.Join(folder, file.Name())))
			if _, flags, _ := strings.Cut(file.Name(), ":2,"); !strings.Contains(flags, "S") {
				unread++
			}
		}
	}
	return messages, unread
}

// awaitMail waits until a Dovecot user has this many messages.
func (h *mailHost) awaitMail(user string, count int) (messages []string) {
	h.t.Helper()
	until(h.t, user+" has mail", func() bool {
		messages, _ = h.mailbox(user)
		return len(messages) >= count
	})
	require.Len(h.t, messages, count)
	return messages
}
