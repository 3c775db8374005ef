package integration

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func TestEssentialCodeArrivesByEmailAfterAStop(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.setNews(notifyq.Policy{Essential: true})
	s.recordReports(notifyq.Report{Provider: "twilio", EventID: "1", Kind: notifyq.ReportStopped, Channel: "SMS", Address: annPhone})
	code := s.request(asSMSOrEmail)
	s.request(asSMSOrEmail, func(n *notifyq.Notification) { n.Category = "offers" })
	s.expectCalls(0, "EMAIL")
	s.expectJob(code, "CANCELLED suppressed")
	s.expectJob(s.job(code).FallbackID, "SENT")
}

func TestCodeThatIsEssentialInAnotherCaseArrivesByEmailAfterAStop(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.setNews(notifyq.Policy{Essential: true})
	s.suppress("SMS", annPhone, notifyq.SuppressionStop)
	code := s.request(asSMSOrEmail, inCategoryNamed("News"))
	s.expectCalls(0, "EMAIL")
	s.expectJob(s.job(code).FallbackID, "SENT")
}

func TestBounceAfterATimeoutStartsTheFallback(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.cfg.ReportWait = time.Hour
	s.cfg.Providers["EMAIL"] = notifyq.ProviderConfig{
		Timeout: 10 * time.Millisecond,
		Provider: notifyq.ProviderFunc(func(ctx context.Context, _ notifyq.Delivery) (notifyq.Receipt, error) {
			<-ctx.Done()
			return notifyq.Receipt{}, ctx.Err()
		}),
	}
	primary, fallback := s.requestPair(day)
	s.expectCalls(0)
	s.report(primary, notifyq.ReportBounced)
	s.expectCalls(0, "SMS")
	s.expectJob(fallback, "SENT")
	require.Len(t, s.attempts(primary), 1)
}
