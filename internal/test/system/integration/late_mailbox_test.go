package integration

import (
	"context"
	"strings"
	"sync"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/level"
)

var errNoMailbox = notifyq.Suppress(errNo, notifyq.SuppressionBounce)

// possibleOptOut is a refusal like Postmark's 406.
type possibleOptOut struct{ error }

func (possibleOptOut) MayBeOptOut() bool { return true }

func asHighAndSensitive(n *notifyq.Notification) {
	n.Priority = notifyq.PriorityHigh
	n.Sensitive = true
}

// refuseOnce has the provider refuse one email with err, and accept the later ones.
func (s *stage) refuseOnce(err error, edits ...requestEdit) {
	s.t.Helper()
	s.answer("EMAIL", err)
	s.request(edits...)
	s.after(0)
	s.answer("EMAIL", nil)
	require.NotZero(s.t, s.count("@suppressions"))
}

func TestSuccessRemovesTheRefusalThatItPassed(t *testing.T) {
	t.Parallel()
	eachOnStage(t, map[string]requestEdit{
		"login code": asHighAndSensitive,
		"essential":  inCategoryNamed("receipts"),
	}, func(t *testing.T, s *stage, exempt requestEdit) {
		s.cfg.RecordEvents = true
		s.ok(s.client.Policies().Set(t.Context(), "receipts", notifyq.Policy{Essential: true}, operator))
		s.refuseOnce(errNoMailbox)

		s.request(exempt, func(n *notifyq.Notification) { n.Recipient = strings.ToUpper(annMail) })
		s.expectCalls(0, "EMAIL")
		s.expectEntries()
		require.Zero(t, s.count(`@outbox_events where topic = $1`, notifyq.TopicSuppressionRemoved), "that event is for opt-outs")

		s.request()
		s.expectCalls(0, "EMAIL")
	})
}

func TestSuccessKeepsWhatItDoesNotDisprove(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	eachOnStage(t, map[string]func(*stage){
		"a STOP":      func(s *stage) { s.refuseOnce(notifyq.Suppress(errNo, notifyq.SuppressionStop)) },
		"an opt-out":  func(s *stage) { s.refuseOnce(notifyq.Suppress(errNo, notifyq.SuppressionUnsubscribe)) },
		"maybe one":   func(s *stage) { s.refuseOnce(notifyq.Suppress(possibleOptOut{errNo}, notifyq.SuppressionBounce)) },
		"a report":    func(s *stage) { s.recordReports(annReport(s.sent(), notifyq.ReportBounced, "", 0)) },
		"an operator": func(s *stage) { s.suppress("EMAIL", annMail, notifyq.SuppressionBounce) },
		"all tenants": func(s *stage) {
			s.addSuppression(notifyq.Suppression{AllTenants: true, Channel: "EMAIL", Address: annMail, Reason: notifyq.SuppressionBounce})
		},
		"another tenant": func(s *stage) { s.refuseOnce(errNoMailbox, func(n *notifyq.Notification) { n.Tenant = "club" }) },
		"a subchannel": func(s *stage) {
			s.cfg.Providers["EMAIL.news"] = s.cfg.Providers["EMAIL"]
			s.answer("EMAIL.news", errNoMailbox)
			s.refuseOnce(nil, func(n *notifyq.Notification) { n.Channel = "EMAIL.news" })
		},
		"a copy": func(s *stage) {
			s.refuseOnce(errNoMailbox, func(n *notifyq.Notification) { n.Recipient = "bob@example.test" })
		},
	}, func(t *testing.T, s *stage, addEntry func(*stage)) {
		addEntry(s)
		code := s.request(asHighAndSensitive, inCategoryNamed("login"), func(n *notifyq.Notification) {
			n.Payload = []byte(`{"subject":"Hello","text":"123456","cc":["bob@example.test"]}`)
		})
		s.after(0)
		s.expectJob(code, "SENT")
		require.Equal(t, 1, s.count("@suppressions"))
	})
}

func TestOnlyASuccessOfTheSameProviderRemovesARefusal(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := newStage(t)
	sendCode := func(primary error) []string {
		s.routeEmail(alwaysReturns(primary), alwaysReturns(nil))
		code := s.request(asHighAndSensitive)
		s.after(0)
		return s.providersOf(code)
	}

	sendCode(errNoMailbox)
	sendCode(notifyq.Permanent(errNo))
	s.expectEntries("shop//bounce")

	require.Contains(t, sendCode(notifyq.Rejected(errNo)), "secondary")
	s.expectEntries("shop//bounce")

	sendCode(nil)
	s.expectEntries()
}

func TestSuccessKeepsARefusalThatChangedDuringItsCall(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	refuseAgain := func(s *stage) { s.await(s.request(asHighAndSensitive), notifyq.StatusFailed) }
	eachOnStage(t, map[string]func(*stage){
		"repeated": refuseAgain,
		"extended": func(s *stage) {
			s.exec(`update @suppressions set expires_at = expires_at - interval '1 day'`)
			refuseAgain(s)
		},
		"made again": func(s *stage) {
			s.exec(`delete from @suppressions`)
			refuseAgain(s)
		},
		"confirmed": func(s *stage) { s.suppress("EMAIL", annMail, notifyq.SuppressionBounce) },
	}, func(t *testing.T, s *stage, change func(*stage)) {
		s.refuseOnce(errNoMailbox)
		accept := s.holdNextEmail()
		code := s.request(asHighAndSensitive)
		s.startWorker()

		accept(func() { change(s) })
		s.await(code, notifyq.StatusSent)
		s.expectEntries("shop//bounce")
	})
}

func TestLateWorkerCannotRemoveARefusal(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := newStage(t)
	s.refuseOnce(errNoMailbox)
	accept := s.holdNextEmail()
	s.request(asHighAndSensitive)
	worker := s.startWorker()

	accept(func() { s.exec(`update @notification_queue set claim_token = gen_random_uuid()`) })
	s.ok(worker.stop())
	s.expectEntries("shop//bounce")
}

// holdNextEmail makes the next call wait, and refuses the later ones. accept runs meanwhile during that call, which then succeeds.
func (s *stage) holdNextEmail() (accept func(meanwhile func())) {
	started := make(chan struct{})
	released, release := context.WithCancel(s.t.Context())

	var once sync.Once
	s.answers["EMAIL"] = func(notifyq.Delivery) error {
		first := false
		once.Do(func() { first = true })
		if !first {
			return errNoMailbox
		}

		close(started)
		<-released.Done()
		return nil
	}

	return func(meanwhile func()) {
		defer release()
		<-started
		meanwhile()
	}
}
