package e2e_test

import (
	"fmt"
	"net/http"
	"net/http/httptest"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/dbtest"
)

// Common provider incidents must not lose or duplicate a message. The cases mostly wait, so they all run concurrently
// and count as one parallel test.
func TestSystemProviderIncidentsLoseNoMessage(t *testing.T) {
	begin(t)
	var days sync.WaitGroup
	for name, day := range map[string]func(*testing.T){
		"gateway restarts":                gatewayRestarts,
		"gateway limits the rate":         gatewayLimitsRate,
		"gateway refuses one":             gatewayRefusesOne,
		"gateway wants another try":       gatewayWantsAnotherTry,
		"mail server limits sessions":     mailServerLimitsSessions,
		"mail server greylists":           mailServerGreylists,
		"mail server takes its time":      mailServerTakesItsTime,
		"mail server knows no sender":     mailServerKnowsNoSender,
		"webhook receiver is unavailable": receiverIsUnavailable,
	} {
		days.Go(func() { t.Run(name, day) })
	}
	days.Wait()
}

// mails schedules emails and returns their ids.
func (c *caller) mails(count int) (ids []string) {
	c.t.Helper()
	items := make([]string, count)
	for i := range items {
		items[i] = notification(fmt.Sprintf("user-%d@shop.example", i), `"payload":{"subject":"hello","text":"hello"}`)
	}
	for _, r := range c.batch(`{"notifications":[` + strings.Join(items, ",") + `]}`) {
		ids = append(ids, r.ID)
	}
	return ids
}

// sends waits for these jobs to finish and requires that all are SENT. It reads the logs, because polling the API
// would keep a processor busy.
func (s *system) sends(ids ...string) {
	s.t.Helper()
	c := s.as(shop)
	var lost []string
	for _, id := range ids {
		until(s.t, "job "+id+" has ended", func() bool {
			return s.logged("job.sent", id)+s.logged("job.fail", id)+s.logged("job.dead_letter", id) > 0
		})
		if j := c.job(id); j.Status != "SENT" {
			lost = append(lost, j.Status+": "+*j.LastError)
		}
	}
	require.Empty(s.t, lost)
}

func gatewayRestarts(t *testing.T) {
	gateway := newGateway(t)
	s := assemble(t, 2, gateway.settings()...)
	gateway.fail(http.StatusServiceUnavailable)
	ids := s.as(shop).mails(20)
	time.AfterFunc(2*time.Second, func() { gateway.fail(0) })
	s.sends(ids...)
}

func gatewayLimitsRate(t *testing.T) {
	var mu sync.Mutex
	var second time.Time
	var calls int
	gateway := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		mu.Lock()
		defer mu.Unlock()
		if now := time.Now(); now.Sub(second) >= time.Second {
			second, calls = now, 0
		}
		if calls++; calls > 5 {
			w.Header().Set("Retry-After", "1")
			w.WriteHeader(http.StatusTooManyRequests)
		}
	}))
	t.Cleanup(gateway.Close)
	s := assemble(t, 1, "PROVIDER=http", "PROVIDER_URL="+gateway.URL)
	s.sends(s.as(shop).mails(40)...)
}

// A 403 may mean an account problem, but while other jobs succeed it fails only that job.
func gatewayRefusesOne(t *testing.T) {
	gateway := newGateway(t)
	s := assemble(t, 1, gateway.settings()...)
	c := s.as(shop)
	s.sends(c.schedule("first@shop.example").ID) // another destination works, however late the mails below start
	gateway.plan("refused", slices.Repeat([]int{http.StatusForbidden}, 100)...)
	refused := c.schedule("refused")
	// Only a success after the first refusal was recorded blames the job. The second call shows that it was.
	gateway.awaits("refused", 2)
	s.sends(c.mails(20)...)
	require.Zero(t, s.logged("provider.misconfigured", ""), "the provider is not reported as misconfigured")
	require.Equal(t, 6, c.ends(refused.ID, "FAILED").AttemptCount)
}

// These 4xx responses are not caused by the notification.
func gatewayWantsAnotherTry(t *testing.T) {
	gateway := newGateway(t)
	s := assemble(t, 1, gateway.settings()...)
	var ids []string
	for recipient, statuses := range map[string][]int{
		"slow":    {http.StatusRequestTimeout},
		"astray":  {http.StatusMisdirectedRequest},
		"locked":  {http.StatusLocked},
		"early":   {http.StatusTooEarly},
		"at work": {http.StatusGatewayTimeout, http.StatusConflict, http.StatusConflict}, // on the first request
	} {
		gateway.plan(recipient, statuses...)
		ids = append(ids, s.as(shop).schedule(recipient).ID)
	}
	s.sends(ids...)
}

// Microsoft 365 allows three sessions.
func mailServerLimitsSessions(t *testing.T) {
	free := make(chan struct{}, 3)
	s := assemble(t, 1, newMailServer(t, func(step string) string {
		if step != "." {
			return ""
		}
		select {
		case free <- struct{}{}:
			time.Sleep(100 * time.Millisecond)
			<-free
			return ""
		default:
			return "432 4.3.2 Concurrent connections limit exceeded"
		}
	})...)
	s.sends(s.as(shop).mails(40)...)
}

func mailServerGreylists(t *testing.T) {
	var tries atomic.Int32
	s := assemble(t, 1, newMailServer(t, func(step string) string {
		if step == "RCPT" && tries.Add(1) <= 6 {
			return "450 4.2.0 Recipient address rejected: Greylisted"
		}
		return ""
	})...)
	s.sends(s.as(shop).mails(1)...)
}

// RFC 5321 allows the server ten minutes. Timing out sooner would send the mail twice.
func mailServerTakesItsTime(t *testing.T) {
	var taken atomic.Int32
	s := assemble(t, 1, newMailServer(t, func(step string) string {
		if step == "." && taken.Add(1) == 1 {
			time.Sleep(12 * time.Second)
		}
		return ""
	})...)
	s.sends(s.as(shop).mails(1)...)
	require.EqualValues(t, 1, taken.Load())
}

// Amazon SES sends this reply after the message data until the sender is verified.
func mailServerKnowsNoSender(t *testing.T) {
	var verified atomic.Bool
	s := assemble(t, 1, newMailServer(t, func(step string) string {
		if step == "." && !verified.Load() {
			return "554 Message rejected: Email address is not verified."
		}
		return ""
	})...)
	ids := s.as(shop).mails(20)
	time.AfterFunc(time.Second, func() { verified.Store(true) })
	s.sends(ids...)
}

// The outage lasts longer than ten attempts take with these retry delays.
func receiverIsUnavailable(t *testing.T) {
	receiver := newReceiver(t)
	s := assemble(t, 1, append(receiver.settings(), "BASE_RETRY_DELAY_MS=200", "MAX_RETRY_DELAY_MS=400")...)
	receiver.fail(http.StatusInternalServerError)
	// The circuit opens only when three events fail. An event that is alone for longer uses its attempts, as it should.
	answer := receiver.hold()
	ids := s.as(shop).mails(5)
	s.sends(ids...)
	until(t, "three events have arrived", func() bool {
		arrived := 0
		for _, id := range ids {
			arrived += len(receiver.of(id))
		}
		return arrived >= 3
	})
	answer()
	time.AfterFunc(4*time.Second, func() { receiver.fail(0) })
	until(t, "nothing waits for it any more", func() bool {
		return s.logged("event.published", "")+s.logged("event.parked", "") == 5
	})
	require.Zero(t, s.logged("event.parked", ""))
}

// A worker that defaulted to the mock provider would mark undelivered jobs as SENT.
func TestSystemWorkerRequiresAProvider(t *testing.T) {
	begin(t)
	db := dbtest.New(t)
	worker := launch(t, "notifyq-worker", []string{"DATABASE_URL=" + db.URL, "DATABASE_SCHEMA=" + db.Schema, "PORT=0"})
	defer func() {
		if !worker.hasExited() {
			worker.kill()
		}
	}()
	until(t, "it starts or gives up", func() bool { return worker.hasExited() || worker.base() != "" })
	require.Empty(t, worker.base(), "it delivers")
	require.Equal(t, 2, worker.code())
	require.Contains(t, worker.log()+worker.stderr.String(), "PROVIDER: is required: use smtp, http")
}
