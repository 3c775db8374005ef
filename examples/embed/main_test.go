package main

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"fmt"
	"io"
	"net"
	"net/http"
	"net/http/httptest"
	"net/mail"
	"net/url"
	"os"
	"regexp"
	"strings"
	"sync"
	"testing"
	"time"

	gosmtp "github.com/emersion/go-smtp"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
)

const (
	reportsToken    = "a-token-for-bounce-mail"
	consolePassword = "a-console-password"
)

func TestMain(m *testing.M) {
	dbtest.ExtendTimeouts()
	dbtest.Main(m)
}

func TestGuideQuotesTheProgram(t *testing.T) {
	t.Parallel()
	page, err := os.ReadFile("../../docs/guides/embed.md")
	require.NoError(t, err)
	source, err := os.ReadFile("main.go")
	require.NoError(t, err)
	// The sections from this heading on have their own snippets.
	excerpts, _, found := strings.Cut(string(page), "### Export metrics")
	require.True(t, found)
	blocks := regexp.MustCompile("(?s)```go\n(.*?)```").FindAllStringSubmatch(excerpts, -1)
	require.NotEmpty(t, blocks)
	indentation := regexp.MustCompile(`(?m)^\t+`)
	for _, block := range blocks {
		require.Contains(t, indentation.ReplaceAllString(string(source), ""), indentation.ReplaceAllString(block[1], ""))
	}
}

func TestMissingSettingIsNamed(t *testing.T) {
	t.Parallel()
	require.EqualError(t, run(t.Context(), func(string) string { return "" }, nil, nil), "set DATABASE_URL")
}

func TestOrderIsConfirmedAndEveryRouteWorks(t *testing.T) {
	t.Parallel()
	s := start(t)

	s.order("1", "ann@example,test", http.StatusUnprocessableEntity)
	var orders int
	require.NoError(t, s.pool.QueryRow(t.Context(), "select count(*) from orders").Scan(&orders))
	require.Zero(t, orders, "an invalid address rolls back the order")

	s.order("1", "ann@example.test", http.StatusOK)
	s.order("1", "ann@example.test", http.StatusOK) // a repeated request sends nothing more
	confirmation := receive(t, s.mails)
	require.Equal(t, "Order 1", confirmation.Get("Subject"))
	s.accept <- struct{}{}
	job := s.job("confirmation-1")
	require.Equal(t, event{notifyq.TopicSent, job.ID.String()}, receive(t, s.events))

	s.request("POST", s.public+"/reports/smtp", "wrong", bounce(confirmation), http.StatusUnauthorized)
	s.request("POST", s.public+"/reports/smtp", reportsToken, bounce(confirmation), http.StatusOK)
	require.ElementsMatch(t, []string{notifyq.TopicBounced, notifyq.TopicSuppressionAdded},
		[]string{receive(t, s.events).topic, receive(t, s.events).topic})

	s.request("GET", s.private+"/livez", "", "", http.StatusOK)
	s.request("GET", s.private+"/readyz", "", "", http.StatusOK)
	require.Eventually(t, func() bool { // the worker registers in the background
		health, err := s.client.Health(t.Context(), notifyq.HealthParams{})
		return err == nil && health.Level == notifyq.HealthOK
	}, time.Minute, 50*time.Millisecond)
	s.request("GET", s.private+"/status", "", "", http.StatusOK)
	require.Contains(t, s.request("GET", s.private+"/metrics", "", "", http.StatusOK),
		`notifyq_provider_call_duration_seconds_count{channel="EMAIL"} 1`)

	page := "/queue/jobs/" + job.ID.String()
	s.request("GET", s.public+page, consolePassword, "", http.StatusNotFound)
	s.request("GET", s.private+page, "", "", http.StatusUnauthorized)
	require.NotContains(t, s.request("GET", s.private+page, consolePassword, "", http.StatusOK), "ann@example.test")
	s.request("POST", s.private+page+"/reveal", consolePassword, "reason=curious", http.StatusForbidden)
	s.request("POST", s.private+page+"/erase", consolePassword, "reason=curious", http.StatusForbidden)
}

func TestMarketingMailHasAWorkingUnsubscribeLink(t *testing.T) {
	t.Parallel()
	s := start(t)
	s.order("1", "ann@example.test", http.StatusOK)
	require.Empty(t, receive(t, s.mails).Get("List-Unsubscribe"))
	s.accept <- struct{}{}
	require.Equal(t, notifyq.TopicSent, receive(t, s.events).topic)

	_, err := s.client.SendNow(t.Context(), s.job("review-1").ID, notifyq.Operation{})
	require.NoError(t, err)
	link := strings.Trim(receive(t, s.mails).Get("List-Unsubscribe"), "<> ")
	s.accept <- struct{}{}
	require.Equal(t, notifyq.TopicSent, receive(t, s.events).topic)

	require.True(t, strings.HasPrefix(link, s.public+"/unsubscribe/"), link)
	s.request("POST", link, "", "List-Unsubscribe=One-Click", http.StatusOK)
	require.Equal(t, notifyq.TopicSuppressionAdded, receive(t, s.events).topic)
}

func TestShutdownFinishesARunningDelivery(t *testing.T) {
	t.Parallel()
	s := start(t)
	s.order("1", "ann@example.test", http.StatusOK)
	receive(t, s.mails)

	s.cancel()
	receive(t, s.closed) // the shutdown has begun, and the mail server has not replied yet
	s.accept <- struct{}{}
	require.NoError(t, s.wait())
	require.Equal(t, notifyq.StatusSent, s.job("confirmation-1").Status)
}

// shop is the running program with its database, mail server and webhook receiver.
type shop struct {
	t               *testing.T
	public, private string // base URLs
	pool            *pgxpool.Pool
	client          *notifyq.Client
	mails           chan mail.Header
	accept          chan struct{} // lets the mail server reply to one message
	events          chan event
	closed          chan struct{} // the private listener was closed
	cancel          func()
	wait            func() error
}

type event struct{ topic, jobID string }

func start(t *testing.T) *shop {
	s := &shop{
		t: t, mails: make(chan mail.Header, 10), accept: make(chan struct{}, 1), events: make(chan event, 10), closed: make(chan struct{}),
	}
	public, private := listen(t), listen(t)
	s.public, s.private = "http://"+public.Addr().String(), "http://"+private.Addr().String()
	secret := base64.StdEncoding.EncodeToString([]byte("a secret of at least 24 bytes"))
	env := map[string]string{
		"DATABASE_URL": dbtest.NewDatabase(t), // not a schema, because the program uses the default one
		"SMTP_URL":     s.serveMail(), "PUBLIC_URL": s.public, "REPORTS_SMTP_TOKEN": reportsToken, "CONSOLE_PASSWORD": consolePassword,
		"WEBHOOK_URL": s.serveWebhooks(secret), "WEBHOOK_SECRET": secret, "WEBHOOK_ALLOW_CIDRS": "127.0.0.0/8",
	}
	var err error
	s.pool, err = pgxpool.New(t.Context(), env["DATABASE_URL"])
	require.NoError(t, err)
	t.Cleanup(s.pool.Close)
	s.client, err = notifyq.NewClient(s.pool, dbtest.WithMargins(notifyq.ClientConfig{}))
	require.NoError(t, err)

	ctx, cancel := context.WithCancel(t.Context())
	watched := watchedListener{private, sync.OnceFunc(func() { close(s.closed) })}
	done := make(chan error, 1)
	go func() {
		done <- run(ctx, func(name string) string { return env[name] }, public, watched)
		watched.Close() // fails waiting requests if the program did not start
	}()
	s.cancel, s.wait = cancel, sync.OnceValue(func() error { return <-done })
	t.Cleanup(func() { assert.NoError(t, s.wait()) })
	return s
}

func listen(t *testing.T) net.Listener {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { listener.Close() })
	return listener
}

type watchedListener struct {
	net.Listener
	onClose func()
}

func (l watchedListener) Close() error {
	l.onClose()
	return l.Listener.Close()
}

func (s *shop) serveMail() (url string) {
	listener := listen(s.t)
	server := gosmtp.NewServer(gosmtp.BackendFunc(func(*gosmtp.Conn) (gosmtp.Session, error) { return mailSession{s}, nil }))
	go func() { _ = server.Serve(listener) }()
	s.t.Cleanup(func() { server.Close() })
	return "smtp://" + listener.Addr().String() + "?idleTimeout=0"
}

type mailSession struct{ shop *shop }

func (mailSession) Mail(string, *gosmtp.MailOptions) error { return nil }
func (mailSession) Rcpt(string, *gosmtp.RcptOptions) error { return nil }
func (mailSession) Reset()                                 {}
func (mailSession) Logout() error                          { return nil }

func (m mailSession) Data(r io.Reader) error {
	message, err := mail.ReadMessage(r)
	if err != nil {
		return err
	}
	m.shop.mails <- message.Header
	select {
	case <-m.shop.accept:
	case <-m.shop.t.Context().Done():
	}
	return nil
}

func (s *shop) serveWebhooks(secret string) (url string) {
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		body, err := io.ReadAll(r.Body)
		assert.NoError(s.t, err)
		_, err = notifyq.VerifyWebhook(r.Header, body, []string{secret}, 0)
		assert.NoError(s.t, err)
		var fields struct{ JobID string }
		assert.NoError(s.t, json.Unmarshal(body, &fields))
		s.events <- event{r.Header.Get("X-Webhook-Topic"), fields.JobID}
	}))
	s.t.Cleanup(server.Close)
	return server.URL
}

func (s *shop) order(id, email string, status int) {
	s.t.Helper()
	s.request("POST", s.private+"/orders", "", url.Values{"id": {id}, "email": {email}}.Encode(), status)
}

// request checks the response's status and returns its body.
func (s *shop) request(method, url, password, body string, status int) string {
	s.t.Helper()
	r, err := http.NewRequestWithContext(s.t.Context(), method, url, strings.NewReader(body))
	require.NoError(s.t, err)
	r.Close = true
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	r.SetBasicAuth("ann", password)
	response, err := http.DefaultClient.Do(r)
	require.NoError(s.t, err)
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	require.NoError(s.t, err)
	require.Equal(s.t, status, response.StatusCode, "%s %s: %s", method, url, text)
	return string(text)
}

func (s *shop) job(key string) notifyq.Job {
	s.t.Helper()
	job, err := s.client.GetByKey(s.t.Context(), key)
	require.NoError(s.t, err)
	return job
}

func receive[T any](t *testing.T, c <-chan T) (value T) {
	t.Helper()
	select {
	case value = <-c:
	case <-time.After(time.Minute):
		t.Fatalf("no %T arrived", value)
	}
	return value
}

// bounce returns the delivery status notification that a mail server sends for an unknown mailbox.
func bounce(original mail.Header) string {
	return strings.ReplaceAll(fmt.Sprintf(`From: MAILER-DAEMON@example.test
Content-Type: multipart/report; report-type=delivery-status; boundary=b

--b
Content-Type: message/delivery-status

Reporting-MTA: dns; example.test

Final-Recipient: rfc822; ann@example.test
Action: failed
Status: 5.1.1

--b
Content-Type: text/rfc822-headers

Message-ID: %s

--b--
`, original.Get("Message-ID")), "\n", "\r\n")
}
