package e2e_test

import (
	"crypto/tls"
	"crypto/x509"
	"errors"
	"fmt"
	"net/http"
	"net/mail"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/cloudtest"
	"github.com/notifyq/notifyq/providers/smtp"
)

// openSMTPDVariable names the directory in which Debian's opensmtpd package is unpacked.
const openSMTPDVariable = "NOTIFYQ_TEST_OPENSMTPD"

const (
	bounceToken   = "bounce-0123456789abcdef"
	loginURL      = "smtp://no-reply%40example.com:secret@127.0.0.1"
	submissionURL = loginURL + ":{submission}?tls=starttls"
	openSMTPDURL  = "smtp://127.0.0.1:{opensmtpd}"
)

func TestSystemRealMailServers(t *testing.T) {
	if os.Getenv(openSMTPDVariable) == "" {
		t.Skip("run .ci/release mail")
	}
	begin(t)
	for name, test := range map[string]func(*testing.T, *mailHost){
		"implicit TLS port":       implicitTLSPortIsNamed,
		"login on loopback":       loopbackLoginNamesStartTLS,
		"no login":                jobsWaitForALogin,
		"client not admitted":     refusedClientSuppressesNobody,
		"bounce through an alias": aliasReadsBounces,
		"bounce over IMAP":        fetchmailReadsBounces,
		"bounce from OpenSMTPD":   openSMTPDBounceIsRead,
		"OpenDKIM":                openDKIMSignsOneClick,
		"private CA":              privateCAIsTrusted,
	} {
		// They run one after another, because a port is free for a moment before its server binds it.
		t.Run(name, func(t *testing.T) { test(t, newMailHost(t)) })
	}
}

// recipe returns the code block of a guide that contains the marker. Pairs replace its example values, each of which must occur.
func recipe(t *testing.T, guide, marker string, pairs ...string) string {
	t.Helper()
	page, err := os.ReadFile("../../../../docs/guides/" + guide)
	require.NoError(t, err)
	blocks := regexp.MustCompile("(?s)```\\w+\n(.*?)```").FindAllStringSubmatch(string(page), -1)
	at := slices.IndexFunc(blocks, func(block []string) bool { return strings.Contains(block[1], marker) })
	require.GreaterOrEqual(t, at, 0, "%s has no block with %s", guide, marker)
	for pair := range slices.Chunk(pairs, 2) {
		require.Contains(t, blocks[at][1], pair[0])
	}
	return strings.NewReplacer(pairs...).Replace(blocks[at][1])
}

// sender returns the settings of a worker that trusts the host's CA.
func (h *mailHost) sender(url string, settings ...string) []string {
	return append([]string{
		"PROVIDER=smtp", "SMTP_URL=" + h.fill(url), "SMTP_FROM=no-reply@example.com", "SSL_CERT_FILE=" + h.dir + "/ca.pem",
	}, settings...)
}

// sendTest returns the output and the exit code of send-test.
func sendTest(t *testing.T, settings []string) (string, int) {
	t.Helper()
	command := exec.CommandContext(t.Context(), binary(t, "notifyq-worker"), "send-test", "EMAIL", "ann@example.com")
	command.Env = slices.Concat(cloudtest.Environ(), settings)
	output, err := command.CombinedOutput()
	require.NotNil(t, command.ProcessState, "%v", err)
	return string(output), command.ProcessState.ExitCode()
}

// mailTo schedules a new email to a user at example.com.
func (c *caller) mailTo(user string, members ...string) string {
	c.t.Helper()
	members = append(members, fmt.Sprintf(`"idempotencyKey":%q`, uuid.NewString()), `"payload":{"subject":"hello","text":"hello"}`)
	return c.schedule(user+"@example.com", members...).ID
}

// attempted waits until a job has an error or is sent.
func (c *caller) attempted(id string) (j job) {
	c.t.Helper()
	until(c.t, "job "+id+" is attempted", func() bool {
		j = c.job(id)
		return j.LastError != nil || j.Status == "SENT"
	})
	return j
}

func (c *caller) suppressedAddresses() (addresses []string) {
	c.t.Helper()
	var list struct{ Items []struct{ Address string } }
	c.get("/suppressions").want(http.StatusOK).into(&list)
	for _, item := range list.Items {
		addresses = append(addresses, item.Address)
	}
	return addresses
}

// requireRemedy checks that a job waits, and that the job, status and send-test name the remedy.
func (s *system) requireRemedy(j job, settings []string, remedy string) {
	s.t.Helper()
	require.Contains(s.t, []string{"PENDING", "PROCESSING"}, j.Status)
	require.Contains(s.t, *j.LastError, remedy)
	terminal := s.terminal(owner)
	until(s.t, "status names "+remedy, func() bool {
		printed, _ := terminal.run("status")
		return strings.Contains(printed, remedy)
	})
	printed, code := sendTest(s.t, settings)
	require.Contains(s.t, printed, remedy)
	require.Equal(s.t, 1, code)
}

func implicitTLSPortIsNamed(t *testing.T, h *mailHost) {
	h.startPostfix()
	settings := h.sender(loginURL + ":{smtps}")
	s := assemble(t, 1, settings...)
	c, start := s.as(owner), time.Now()
	j := c.attempted(c.mailTo("ann"))
	require.Less(t, time.Since(start), 30*time.Second)
	if j.Status != "SENT" {
		s.requireRemedy(j, settings, "smtps://")
		s.workers[0].kill()
		s.worker(h.sender(strings.Replace(loginURL, "smtp", "smtps", 1) + ":{smtps}")...)
	}
	h.awaitMail("ann", 1)
}

func loopbackLoginNamesStartTLS(t *testing.T, h *mailHost) {
	h.startPostfix()
	settings := h.sender(loginURL + ":{submission}")
	s := assemble(t, 1, settings...)
	c := s.as(owner)
	s.requireRemedy(c.attempted(c.mailTo("ann")), settings, "?tls=starttls")
	printed, code := sendTest(t, h.sender(submissionURL))
	require.Zero(t, code, printed)
	h.awaitMail("ann", 1)
}

func jobsWaitForALogin(t *testing.T, h *mailHost) {
	h.startPostfix()
	settings := h.sender("smtp://127.0.0.1:{submission}?tls=starttls")
	s := assemble(t, 1, settings...)
	c := s.as(owner)
	ids := []string{c.mailTo("ann")}
	require.Contains(t, *c.attempted(ids[0]).LastError, "5.7.1")
	for range 10 {
		ids = append(ids, c.mailTo("ann"), c.mailTo("bob"))
	}
	printed, _ := sendTest(t, settings)
	require.Contains(t, printed, "misconfigured")
	require.Contains(t, printed, "login")
	s.workers[0].terminate()
	require.Zero(t, s.workers[0].code())
	for _, id := range ids {
		require.Equal(t, "PENDING", c.job(id).Status)
	}

	s.worker(h.sender(submissionURL)...)
	for _, id := range ids {
		c.ends(id, "SENT")
	}
	h.awaitMail("ann", 11)
	h.awaitMail("bob", 10)
	require.Empty(t, c.suppressedAddresses())
}

func refusedClientSuppressesNobody(t *testing.T, h *mailHost) {
	stop := h.startOpenSMTPD("match from src 192.0.2.1 for rcpt-to <addresses> action keep")
	c := assemble(t, 1, h.sender(openSMTPDURL)...).as(owner)
	for _, user := range []string{"ann", "bob", "gone"} {
		require.Contains(t, *c.ends(c.mailTo(user), "FAILED").LastError, "550 Invalid recipient")
	}
	require.Empty(t, c.suppressedAddresses())

	stop()
	h.startOpenSMTPD("match from src 127.0.0.1 for rcpt-to <addresses> action keep")
	for _, user := range []string{"ann", "bob"} {
		id := c.ends(c.mailTo(user), "SENT").ID
		until(t, user+" has the mail", func() bool { return strings.Contains(h.read("kept/"+user), id) })
	}
	require.Contains(t, *c.ends(c.mailTo("gone"), "FAILED").LastError, "550 Invalid recipient")
	c.requireOnlySuppressed("gone", "FAILED")
}

// requireOnlySuppressed waits for a suppression, and checks that it stops mail to this user and that there is no other.
// The stopped job is FAILED after a refusal, and CANCELLED after a bounce.
func (c *caller) requireOnlySuppressed(user, status string) {
	c.t.Helper()
	until(c.t, "an address is suppressed", func() bool { return len(c.suppressedAddresses()) > 0 })
	require.Equal(c.t, "suppressed", *c.ends(c.mailTo(user), status).Reason)
	require.Equal(c.t, []string{user + "@example.com"}, c.suppressedAddresses())
}

// awaitBounce waits until a bounce of the job is recorded.
func (c *caller) awaitBounce(id string) {
	c.t.Helper()
	until(c.t, "job "+id+" has bounced", func() bool {
		var j struct{ DeliveryState string }
		c.get("/notifications/" + id).want(http.StatusOK).into(&j)
		return strings.Contains(j.DeliveryState, "bounced")
	})
}

// installCLI puts the CLI and its token where any user can read them. It returns the replacements for the guide's command.
func (h *mailHost) installCLI(apiURL string) []string {
	h.t.Helper()
	h.shell(fmt.Sprintf("install -m 755 %q notifyq", binary(h.t, "notifyq")))
	h.write("token", bounceToken+"\n", 0o644)
	return []string{"/usr/local/bin/notifyq", "{dir}/notifyq", "https://notifyq.example.com", apiURL, "/etc/notifyq/smtp-token", "{dir}/token"}
}

func aliasReadsBounces(t *testing.T, h *mailHost) {
	s := assemble(t, 1, h.sender(submissionURL, "SMTP_FROM=no-reply@mx.example.com", "REPORTS_SMTP_TOKEN="+bounceToken)...)
	pairs := append(h.installCLI(s.api.base()), "support@example.com", "ann@example.com")
	h.write("aliases", recipe(t, "bounces.md", "no-reply: ", pairs...), 0o644)
	h.startPostfix()
	c := s.as(owner)
	c.awaitBounce(c.mailTo("full"))
	c.awaitBounce(c.mailTo("left"))
	c.requireOnlySuppressed("left", "CANCELLED")
	h.awaitMail("ann", 2) // the second target
}

func fetchmailReadsBounces(t *testing.T, h *mailHost) {
	h.startPostfix()
	s := assemble(t, 1, h.sender(submissionURL, "REPORTS_SMTP_TOKEN="+bounceToken)...)
	c := s.as(owner)
	full, left := c.mailTo("full"), c.mailTo("left")
	c.mailTo("no-reply") // ordinary mail
	h.awaitMail("no-reply", 3)
	command := strings.TrimSpace(recipe(t, "bounces.md", "--fetchmailrc", "/etc/notifyq", "{dir}"))
	command = "FETCHMAILHOME={dir} SSL_CERT_FILE=ca.pem " + command + " --pidfile {dir}/fetchmail.pid "
	fetch := func(api *process, flags string, wantUnread int) string {
		t.Helper()
		pairs := append(h.installCLI(api.base()), "imap.example.com", "localhost", "993", "{imaps}", "PASSWORD", "secret")
		h.write("fetchmailrc", recipe(t, "bounces.md", "protocol imap", pairs...), 0o600)
		printed := h.shell(command + flags)
		messages, unread := h.mailbox("no-reply")
		require.Len(t, messages, 3, printed)
		require.Equal(t, wantUnread, unread, printed)
		return printed
	}

	down := s.start("notifyq-api")
	down.kill()
	require.Contains(t, fetch(down, "", 3), "connection refused")
	require.Contains(t, fetch(s.start("notifyq-api", "REPORTS_SMTP_TOKEN=other-"+bounceToken), "", 3), "the token is missing or wrong")
	require.Empty(t, c.suppressedAddresses())

	printed := fetch(s.api, "", 0)
	require.Equal(t, 2, strings.Count(printed, "1 stored"), printed)
	require.Contains(t, printed, "0 stored, 0 already known, 1 skipped")
	c.awaitBounce(full)
	c.awaitBounce(left)
	c.requireOnlySuppressed("left", "CANCELLED")

	require.Contains(t, fetch(s.api, "|| echo exit code $?", 0), "exit code 1")
	printed = fetch(s.api, "--all", 0)
	require.Equal(t, 2, strings.Count(printed, "0 stored, 1 already known"), printed)

	h.shell("doveadm -c dovecot.conf mailbox create -u no-reply@example.com Bounces")
	h.shell("doveadm -c dovecot.conf copy -u no-reply@example.com Bounces mailbox INBOX from MAILER-DAEMON")
	h.write("fetchmailrc", strings.Replace(h.read("fetchmailrc"), "keep", "folder Bounces keep", 1), 0o600)
	printed = h.shell(command + "--all")
	require.Equal(t, strings.Repeat("Reports: 0 stored, 1 already known, 0 skipped.\n", 2), regexp.MustCompile(`(?m)^fetchmail: .*\n`).ReplaceAllString(printed, ""))
}

// OpenSMTPD writes no Diagnostic-Code.
func openSMTPDBounceIsRead(t *testing.T, h *mailHost) {
	h.startPostfix()
	h.startOpenSMTPD(`action forward relay host smtp+notls://127.0.0.1:{plain}`,
		`match from local for domain mx.example.com action keep`, `match from local for domain example.com action forward`)
	s := assemble(t, 1, h.sender(openSMTPDURL, "SMTP_FROM=no-reply@mx.example.com", "REPORTS_SMTP_TOKEN="+bounceToken)...)
	c := s.as(owner)
	id := c.mailTo("gone")
	until(t, "the bounce arrives", func() bool { return h.read("kept/no-reply") != "" })
	require.NotContains(t, h.read("kept/no-reply"), "Diagnostic-Code")
	h.installCLI(s.api.base())
	require.Contains(t, h.shell("./notifyq bounce -url "+s.api.base()+" -key-file token <kept/no-reply"), "1 stored")
	require.Contains(t, c.get("/notifications/"+id+"/history").want(http.StatusOK).body, "User unknown")
	c.requireOnlySuppressed("gone", "CANCELLED")
}

func openDKIMSignsOneClick(t *testing.T, h *mailHost) {
	h.startPostfix("smtpd_milters = inet:127.0.0.1:{milter}")
	c := assemble(t, 1, h.sender(submissionURL, "PUBLIC_URL=https://notifyq.example.com")...).as(owner)
	c.do(http.MethodPut, "/policies/news", `{"unsubscribe":true}`).want(http.StatusOK)
	signed := func(user, settings string) []string {
		t.Helper()
		defer h.startOpenDKIM(settings)()
		c.mailTo(user, `"category":"news"`)
		message, err := mail.ReadMessage(strings.NewReader(h.awaitMail(user, 1)[0]))
		require.NoError(t, err)
		require.NotEmpty(t, message.Header.Get("List-Unsubscribe-Post"))
		_, list, _ := strings.Cut(strings.Join(strings.Fields(message.Header.Get("DKIM-Signature")), ""), ";h=")
		list, _, _ = strings.Cut(list, ";")
		return strings.Split(list, ":")
	}
	defaults := signed("ann", "")
	require.Subset(t, defaults, []string{"From", "Subject", "List-Unsubscribe"})
	require.ElementsMatch(t, append(defaults, "List-Unsubscribe-Post"), signed("bob", recipe(t, "preferences.md", "SignHeaders")))
}

func privateCAIsTrusted(t *testing.T, h *mailHost) {
	h.startPostfix()
	untrusting := h.sender(submissionURL, "SSL_CERT_FILE=")
	printed, code := sendTest(t, untrusting)
	require.Contains(t, printed, "unknown authority")
	require.Equal(t, 1, code)
	variable := strings.Fields(recipe(t, "email.md", "notifyq-worker", "/etc/notifyq", h.dir))[0]
	printed, code = sendTest(t, append(untrusting, variable))
	require.Zero(t, code, printed)
	h.awaitMail("ann", 1)

	source, err := os.ReadFile("real_mail_test.go")
	require.NoError(t, err)
	require.Contains(t, strings.ReplaceAll(string(source), "\n\t", "\n"), recipe(t, "email.md", "RootCAs"), "trusting must be the guide's code")
	cfg, err := smtp.ParseURL(h.fill(submissionURL))
	require.NoError(t, err)
	cfg.From = "no-reply@example.com"
	provider, err := trusting(cfg, []byte(h.read("ca.pem")))
	require.NoError(t, err)
	defer provider.CloseIdleConnections()
	_, err = provider.Deliver(t.Context(), notifyq.Delivery{
		Key: uuid.New(), Channel: notifyq.ChannelEmail, Recipient: "bob@example.com", Payload: []byte(`{"subject":"hello","text":"hello"}`),
	})
	require.NoError(t, err)
	h.awaitMail("bob", 1)
}

func trusting(cfg smtp.Config, caPEM []byte) (*smtp.Provider, error) {
	roots := x509.NewCertPool()
	if !roots.AppendCertsFromPEM(caPEM) {
		return nil, errors.New("the CA file has no certificate")
	}
	cfg.TLSConfig = &tls.Config{RootCAs: roots}
	return smtp.New(cfg)
}
