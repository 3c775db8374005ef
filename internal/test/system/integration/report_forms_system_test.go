package integration

import (
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

const annNational = "(415) 555-0100"

// toNational leaves the number unconverted, as scheduling from SQL does.
func toNational(n *notifyq.Notification) {
	asSMS(n)
	n.Recipient = annNational
}

func (s *stage) convertNumbers() {
	s.client = s.newClient(s.Pool, notifyq.ClientConfig{Recipients: map[notifyq.Channel]func(string) (string, error){
		"SMS": func(number string) (string, error) {
			return "+1" + strings.NewReplacer("+1", "", "(", "", ")", "", " ", "", "-", "").Replace(number), nil
		},
	}})
}

// phoneReport is about Ann's number in international form, and occurred some minutes ago.
func phoneReport(job uuid.UUID, kind notifyq.ReportKind, minutesAgo time.Duration) notifyq.Report {
	r := annReport(job, kind, "", minutesAgo)
	r.Channel, r.Address = "SMS", annPhone
	return r
}

func TestSystemStopOnANationalJobCoversBothForms(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	job := s.sent(toNational)
	s.recordReports(phoneReport(job, notifyq.ReportStopped, 9))
	s.request(toNational)
	s.request(asSMS)
	s.expectCalls(0)

	s.recordReports(phoneReport(uuid.Nil, notifyq.ReportRestarted, 5))
	s.expectEntries()
	s.recordReports(phoneReport(job, notifyq.ReportStopped, 7))
	s.expectEntries()

	s.recordReports(phoneReport(job, notifyq.ReportStopped, 3))
	s.ok(errorOf(s.client.Erase(t.Context(), notifyq.EraseParams{Recipient: annNational, Operation: operator})))
	require.Zero(t, s.count("@suppressions where address is not null"))
}

func TestSystemStartKeepsTheStopOfAForeignNumberWithTheSameDigits(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	swiss := phoneReport(uuid.Nil, notifyq.ReportStopped, 9)
	swiss.Address = "+4155550100"
	s.recordReports(swiss, phoneReport(uuid.Nil, notifyq.ReportRestarted, 7))
	s.recordReports(phoneReport(uuid.Nil, notifyq.ReportRestarted, 5))
	s.expectEntries("*//stop")
}

func TestSystemRefusalOfANationalNumberEndsWithStart(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.answer("SMS", notifyq.Suppress(errNo, notifyq.SuppressionStop))
	s.request(toNational)
	s.expectCalls(0, "SMS")
	s.expectEntries("shop//stop")
	s.recordReports(phoneReport(uuid.Nil, notifyq.ReportRestarted, 0))
	s.expectEntries()
}

func TestSystemRefusalOfANationalNumberBlocksItsInternationalForm(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.answer("SMS", notifyq.Suppress(errNo, notifyq.SuppressionStop))
	refused := s.request(toNational)
	s.convertNumbers()
	s.startWorker()
	s.awaitEnd(refused)
	require.Equal(t, notifyq.ReasonSuppressed, s.awaitEnd(s.request(asSMS)).Reason)
}

func TestSystemRedriveOfANationalNumberRemovesItsInternationalForm(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.answer("SMS", notifyq.Suppress(errNo, notifyq.SuppressionInvalid))
	refused := s.request(toNational)
	s.convertNumbers()
	s.after(0)
	s.expectEntries("shop//invalid")

	s.ok(errorOf(s.client.Redrive(t.Context(), refused, operator)))
	s.expectEntries()
}

func TestSystemStopWithoutAnAddressConvertsANationalJob(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	job := s.sent(toNational)
	s.convertNumbers()
	s.recordReports(reportOf(job, notifyq.ReportStopped))
	s.request(asSMS)
	s.expectCalls(0)
	s.ok(errorOf(s.client.Suppressions().Remove(t.Context(), notifyq.SuppressionFilter{Channel: "SMS", Address: annPhone, Reason: "stop"}, operator)))
	s.expectEntries()
}

func TestSystemLateStopYieldsToItsOwnTenantsStart(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	a, b := s.sent(asSMS, forTenant("a")), s.sent(asSMS, forTenant("b"))
	s.recordReports(phoneReport(a, notifyq.ReportRestarted, 5))
	s.recordReports(phoneReport(a, notifyq.ReportStopped, 9), phoneReport(b, notifyq.ReportStopped, 9))
	s.expectEntries("b//stop")
	s.ok(errorOf(s.client.Erase(t.Context(), notifyq.EraseParams{Recipient: annPhone, Operation: operator})))
	require.Zero(t, s.count("@delivery_reports where address is not null"))
}

func TestSystemShortProviderIDDoesNotMatchAnotherNationalNumber(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.sent(asSMS, func(n *notifyq.Notification) { n.Recipient = "07700 900123" })
	s.exec(`update @notification_outcomes set provider_id = '1'`)
	bounce := phoneReport(uuid.Nil, notifyq.ReportBounced, 0)
	bounce.ProviderID = "1"
	s.recordReports(bounce)
	require.Zero(t, s.count("@notifications where delivery_state is not null"))
}

func TestSystemErasedJobKeepsEveryOptOut(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	job := s.sent()
	s.ok(errorOf(s.client.Erase(t.Context(), notifyq.EraseParams{Recipient: annMail, Operation: operator})))
	s.recordReports(annReport(job, notifyq.ReportUnsubscribed, "news", 9))
	back := annReport(job, notifyq.ReportResubscribed, "news", 7)
	back.Detail = "by " + annMail
	s.recordReports(back)
	s.recordReports(annReport(job, notifyq.ReportUnsubscribed, "news", 5))
	s.recordReports(annReport(job, notifyq.ReportUnsubscribed, "", 3))
	s.expectEntries("shop/news/unsubscribe", "shop//unsubscribe")
	require.Zero(t, s.count("@delivery_reports where address is not null or detail is not null"))
}

func TestSystemDeadTokenIsNotJudgedLikeAMailServersReply(t *testing.T) {
	t.Parallel()
	eachOnStage(t, map[string]string{
		"expired": "push subscription has unsubscribed or expired", "blocked": "Forbidden: bot was blocked by the user",
	}, func(t *testing.T, s *stage, detail string) {
		t.Helper()
		r := reportOf(s.sent(func(n *notifyq.Notification) { n.Channel, n.Recipient = "PUSH", "device-1" }), notifyq.ReportBounced)
		r.Detail = detail
		s.recordReports(r)
		s.expectEntries("shop//bounce")
	})
}

func TestSystemLinkOfANationalJobBlocksItsInternationalForm(t *testing.T) {
	t.Parallel()
	eachOnStage(t, map[string]bool{"handler converts": true, "handler does not": false}, func(t *testing.T, s *stage, converts bool) {
		t.Helper()
		s.cfg.UnsubscribeURL = "https://shop.example/u"
		s.ok(s.client.Policies().Set(t.Context(), "news", notifyq.Policy{Unsubscribe: true}, operator))
		job, list := s.request(toNational), s.client.Suppressions()
		s.convertNumbers()
		if converts {
			list = s.client.Suppressions()
		}
		s.startWorker()
		s.awaitEnd(job)
		token := strings.TrimPrefix(s.fake.Deliveries()[0].UnsubscribeURL, s.cfg.UnsubscribeURL+"/")
		s.ok(errorOf(list.Unsubscribe(t.Context(), token)))
		require.Equal(t, notifyq.ReasonSuppressed, s.awaitEnd(s.request(asSMS)).Reason)
		s.ok(errorOf(list.Resubscribe(t.Context(), token)))
		s.expectEntries()
	})
}
