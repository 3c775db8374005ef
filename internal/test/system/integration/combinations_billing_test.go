package integration

import (
	"net/http"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/resend"
)

func TestQuotaAndUsageCountMailsThatWereDeliveredDespiteAnError(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	var delivered sync.Map // by idempotency key, so Resend delivers each mail once
	url := vendorServer(t, http.StatusGatewayTimeout, `{}`, func(r *http.Request) { delivered.Store(r.Header.Get("Idempotency-Key"), true) })
	vendor, err := resend.New(resend.Config{Key: "re_key", From: "shop@example.test", URL: url})
	require.NoError(t, err)
	s.cfg.Providers["EMAIL"] = notifyq.ProviderConfig{Provider: vendor}
	s.setDailyQuota("EMAIL", 2)
	s.requests(6, toNewPerson, withAttempts(2))

	var mails int
	for range 2 { // the second run shows that the reports free no quota
		s.after(0)
		mails = 0
		for key := range delivered.Range {
			s.report(uuid.MustParse(key.(string)), notifyq.ReportDelivered)
			mails++
		}
	}
	require.Equal(t, map[string]int{"delivered": 2, "billed": 2}, map[string]int{"delivered": mails, "billed": s.billed()})
}

// On a Citus cluster with a separate node, the CTEs of one statement see each other's writes.
func TestJobThatAReportSettlesIsBilledOnce(t *testing.T) {
	t.Parallel()
	eachOnStage(t, map[string]bool{"without events": false, "with events": true}, func(t *testing.T, s *stage, events bool) {
		s.cfg.ReportWait, s.cfg.RecordEvents = time.Hour, events
		s.answer("EMAIL", notifyq.Ambiguous(errNo))
		retrying, parked := s.request(), s.request(func(n *notifyq.Notification) { n.OnAmbiguous = notifyq.AmbiguousPark })
		s.expectCalls(0, "EMAIL", "EMAIL")
		s.expectJob(retrying, "PENDING")
		s.expectJob(parked, "DEAD_LETTERED ambiguous")
		require.Zero(t, s.billed())

		for i, id := range []uuid.UUID{retrying, parked} {
			for _, kind := range []notifyq.ReportKind{notifyq.ReportSent, notifyq.ReportDelivered, notifyq.ReportDelivered} {
				s.report(id, kind)
				s.expectJob(id, "SENT reported")
				require.Equal(t, i+1, s.billed())
			}
		}
	})
}
