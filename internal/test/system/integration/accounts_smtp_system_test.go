package integration

import (
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/emersion/go-sasl"
	gosmtp "github.com/emersion/go-smtp"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/smtp"
)

// Of 200 tenants with their own SMTP servers, 10 hang and 10 refuse the login. All of them send HIGH jobs too.
func TestSystemBrokenSMTPAccountsDelayNoSharedMail(t *testing.T) {
	t.Parallel()
	const (
		silent   = 10
		refusing = 10
		healthy  = 180
	)

	for name, c := range map[string]struct {
		concurrency  int
		hanging      int64 // calls, at least
		accountsPass bool  // healthy accounts finish while those calls hang
	}{
		"the default slots":                   {concurrency: 10, hanging: 8},
		"three slots for each silent account": {concurrency: 3*silent + 3, hanging: 3 * silent, accountsPass: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newAccountServers(t)
			broken := append(s.addServers("silent", silent), s.addServers("refusing", refusing)...)
			working := s.addServers("healthy", healthy)
			s.addServers("shared", 1)

			s.mail(broken, notifyq.PriorityNormal, 4)
			s.mail(working, notifyq.PriorityNormal, 1)
			s.mail(working[:20], notifyq.PriorityHigh, 1)
			s.startWorker(c.concurrency)

			// The first round meets the backlog, and the others meet the calls that hang.
			var waits []time.Duration
			for range 4 {
				s.mail(broken, notifyq.PriorityHigh, 1)
				waits = append(waits, s.awaitSharedMail().Round(time.Millisecond))
				require.Eventually(t, func() bool { return s.hanging.Load() >= c.hanging }, patience, poll)
			}
			t.Logf("the longest waits of shared mail in each round were %v, beside %d calls that hang", waits, s.hanging.Load())

			if c.accountsPass {
				s.awaitSent("healthy", healthy+20)
			}
			require.Zero(t, s.count("@notification_attempts a join @notifications n using (id) where n.tenant like 'silent%'"),
				"a call that should hang has ended")

			s.release()
			s.awaitSent("healthy", healthy+20)
			s.awaitSent("silent", silent*8)
			require.Equal(t, refusing*8, s.count("@notification_queue where tenant like 'refusing%'"))
			require.Eventually(t, func() bool { return s.refused.Load() >= refusing }, patience, poll)
		})
	}
}

// accountServers is an SMTP server for each tenant, and a shared one. A mail's recipient names the server that must get it.
type accountServers struct {
	*bundle
	configs  map[string]smtp.Config // by tenant
	released chan struct{}
	release  func()
	hanging  atomic.Int64
	refused  atomic.Int64
	shared   chan time.Time // when each mail reached the shared server
	received sync.Map       // recipients
}

const sharedServer = "shared0"

func newAccountServers(t *testing.T) *accountServers {
	s := &accountServers{
		bundle:   newBundle(t),
		configs:  make(map[string]smtp.Config),
		released: make(chan struct{}),
		shared:   make(chan time.Time, 1000),
	}
	s.release = sync.OnceFunc(func() { close(s.released) })
	return s
}

// addServers starts n servers, and returns their tenants.
func (s *accountServers) addServers(kind string, n int) (tenants []string) {
	for i := range n {
		tenant := fmt.Sprint(kind, i)
		listener, err := net.Listen("tcp", "127.0.0.1:0")
		require.NoError(s.t, err)

		server := gosmtp.NewServer(gosmtp.BackendFunc(func(*gosmtp.Conn) (gosmtp.Session, error) {
			return &accountSession{servers: s, tenant: tenant}, nil
		}))
		server.AllowInsecureAuth = true
		go func() { _ = server.Serve(listener) }()
		s.t.Cleanup(func() {
			listener.Close()
			server.Close()
		})

		s.configs[tenant] = smtp.Config{
			Host:     "127.0.0.1",
			Port:     listener.Addr().(*net.TCPAddr).Port,
			Username: tenant,
			Password: "password of " + tenant,
			From:     "no-reply@" + tenant + ".example",
		}
		tenants = append(tenants, tenant)
	}
	return tenants
}

func (s *accountServers) startWorker(concurrency int) {
	shared, err := smtp.New(s.configs[sharedServer])
	require.NoError(s.t, err)
	s.t.Cleanup(shared.CloseIdleConnections)

	route := failover(notifyq.ProviderConfig{Name: "shared", Provider: shared})
	route.LookUp = func(_ context.Context, tenant string) (notifyq.Provider, error) {
		cfg, ok := s.configs[tenant]
		if !ok {
			return nil, nil
		}
		return smtp.New(cfg)
	}

	cfg := s.routed(route)
	cfg.Concurrency = concurrency
	cfg.PollInterval = 0
	cfg.Retry = notifyq.RetryPolicy{}
	setHeuristics(&cfg, true)

	s.start(cfg)
	s.t.Cleanup(s.release) // before the worker drains
}

// mail schedules n mails for each tenant.
func (s *accountServers) mail(tenants []string, priority notifyq.Priority, n int) {
	next := 0
	s.scheduleMany(n*len(tenants), func(job *notifyq.Notification) {
		job.Tenant = tenants[next%len(tenants)]
		next++

		server := job.Tenant
		if _, ok := s.configs[server]; !ok {
			server = sharedServer
		}

		job.Recipient = server + "+" + job.IdempotencyKey + "@example.test"
		job.Priority = priority
		job.Payload = []byte(`{"subject":"Hello","text":"Hello"}`)
	})
}

// awaitSharedMail sends mail of each priority, with a tenant that has no account and without a tenant. It returns the longest wait.
func (s *accountServers) awaitSharedMail() (longest time.Duration) {
	tenants := []string{"plain", ""}
	for _, priority := range []notifyq.Priority{notifyq.PriorityLow, notifyq.PriorityNormal, notifyq.PriorityHigh} {
		began := time.Now()
		s.mail(tenants, priority, 1)

		for range tenants {
			select {
			case arrived := <-s.shared:
				longest = max(longest, arrived.Sub(began))
			case <-time.After(patience):
				require.FailNow(s.t, "shared mail did not arrive", "priority %v", priority)
			}
		}
	}
	return longest
}

func (s *accountServers) awaitSent(kind string, n int) {
	s.t.Helper()
	query := s.sql(`select count(*) from @notification_outcomes where status = 2 and starts_with(tenant, $1)`)
	require.Eventually(s.t, func() bool {
		var sent int
		err := s.Pool.QueryRow(s.t.Context(), query, kind).Scan(&sent)
		return err == nil && sent == n
	}, patience, poll, "%d mails of %s accounts", n, kind)
}

type accountSession struct {
	servers *accountServers
	tenant  string
}

func (*accountSession) AuthMechanisms() []string               { return []string{sasl.Plain} }
func (*accountSession) Mail(string, *gosmtp.MailOptions) error { return nil }
func (*accountSession) Reset()                                 {}
func (*accountSession) Logout() error                          { return nil }

func (a *accountSession) Auth(string) (sasl.Server, error) {
	return sasl.NewPlainServer(func(_, _, password string) error {
		assert.Equal(a.servers.t, "password of "+a.tenant, password)
		if strings.HasPrefix(a.tenant, "refusing") {
			a.servers.refused.Add(1)
			return gosmtp.ErrAuthFailed
		}
		return nil
	}), nil
}

func (a *accountSession) Rcpt(to string, _ *gosmtp.RcptOptions) error {
	assert.True(a.servers.t, strings.HasPrefix(to, a.tenant+"+"), "the server of %s got the mail to %s", a.tenant, to)
	_, repeated := a.servers.received.LoadOrStore(to, true)
	assert.False(a.servers.t, repeated, "%s got two mails", to)
	return nil
}

func (a *accountSession) Data(io.Reader) error {
	switch {
	case a.tenant == sharedServer:
		a.servers.shared <- time.Now()
	case strings.HasPrefix(a.tenant, "silent"):
		a.servers.hanging.Add(1)
		<-a.servers.released
	}
	return nil
}
