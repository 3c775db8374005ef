package reports

import (
	"cmp"
	"context"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/bounce"
)

type ses struct{ sns *sns }

func (c Config) newSES(topics []string) (source, error) {
	verifier, err := newSNS(topics, c.Transport)
	if err != nil {
		return source{}, err
	}

	v := ses{sns: verifier}
	return source{
		channel:           notifyq.ChannelEmail,
		maxBytes:          maxBodyBytes,
		dropsUnauthorized: true,
		parse:             v.parse,
	}, nil
}

func (v ses) parse(ctx context.Context, r *request) ([]notifyq.Report, error) {
	m, err := decode[snsMessage](r.body)
	if err != nil {
		return nil, err
	}
	if err := v.sns.verify(ctx, &m, r.now); err != nil {
		return nil, err
	}

	if m.Type == "SubscriptionConfirmation" {
		return nil, v.sns.confirmSubscription(ctx, &m)
	}

	isJSON := strings.HasPrefix(strings.TrimSpace(m.Message), "{") // SES tests a topic with plain text
	if m.Type != "Notification" || !isJSON {
		return skippedEvent(), nil
	}

	event, err := decodeLists[sesEvent]([]byte(m.Message))
	if err != nil {
		return nil, err
	}
	return event.reports(&m), nil
}

// sesEvent is a configuration set's event, or an identity's notification, which has no tags.
type sesEvent struct {
	EventType        string
	NotificationType string
	Mail             struct {
		MessageID   string
		Destination []string
		Tags        struct{ Notifyq [1]string }
	}
	Bounce struct {
		Timestamp         string
		BounceType        string
		BounceSubType     string
		BouncedRecipients []sesRecipient
	}
	Complaint struct {
		Timestamp             string
		ComplaintFeedbackType string
		ComplaintSubType      string
		ComplainedRecipients  []sesRecipient
	}
	Delivery struct {
		Timestamp  string
		Recipients []string
	}
	DeliveryDelay struct {
		Timestamp         string
		DelayType         string
		DelayedRecipients []sesRecipient
	}
	Reject       struct{ Reason string }
	Failure      struct{ ErrorMessage string }
	Subscription struct{ OldTopicPreferences, NewTopicPreferences struct{ UnsubscribeAll bool } }
}

// sesGlobalListPeriod is the longest that SES's global list keeps an address that has bounced for any customer. Mail to it
// counts towards the account's bounce rate, unlike mail to an address on the account's own list.
const sesGlobalListPeriod = 14 * 24 * time.Hour

type sesRecipient struct{ EmailAddress, Status, DiagnosticCode string }

func (e *sesEvent) reports(m *snsMessage) []notifyq.Report {
	timestamp := cmp.Or(e.Bounce.Timestamp, e.Complaint.Timestamp, e.Delivery.Timestamp, e.DeliveryDelay.Timestamp, m.Timestamp)
	report := notifyq.Report{
		EventID:    m.MessageID,
		JobID:      jobID(e.Mail.Tags.Notifyq[0]),
		ProviderID: e.Mail.MessageID,
		At:         eventTime(timestamp),
	}

	switch cmp.Or(e.EventType, e.NotificationType) {
	case "Send":
		report.Kind = notifyq.ReportAccepted
	case "Reject", "Rendering Failure":
		report.Kind = notifyq.ReportDropped
		report.Detail = cmp.Or(e.Reject.Reason, e.Failure.ErrorMessage)
	case "Subscription":
		report.Kind = e.subscriptionKind()
	case "Delivery":
		report.Kind = notifyq.ReportDelivered
		return reportsFor(report, e.Delivery.Recipients...)
	case "DeliveryDelay":
		report.Kind = notifyq.ReportDelayed
		report.Code = e.DeliveryDelay.DelayType
		return sesReports(report, e.DeliveryDelay.DelayedRecipients)
	case "Bounce":
		report.Kind = sesBounceKind(e.Bounce.BounceType, e.Bounce.BounceSubType)
		report.Code = e.Bounce.BounceSubType
		if e.Bounce.BounceType == "Permanent" && e.Bounce.BounceSubType == "Suppressed" {
			report.Kind = notifyq.ReportBounced
			report.SuppressFor = sesGlobalListPeriod
		}
		return sesReports(report, e.Bounce.BouncedRecipients)
	case "Complaint":
		report.Kind = feedbackKind(cmp.Or(e.Complaint.ComplaintFeedbackType, "abuse"))
		report.Code = e.Complaint.ComplaintFeedbackType
		if sesWithheld(e.Complaint.ComplaintSubType) {
			report.Kind = notifyq.ReportDropped
			report.Code = e.Complaint.ComplaintSubType
		}
		return sesReports(report, e.Complaint.ComplainedRecipients)
	}

	return reportsFor(report, e.Mail.Destination...)
}

func (e *sesEvent) subscriptionKind() notifyq.ReportKind {
	switch {
	case len(e.Mail.Destination) != 1:
		return ""
	case e.Subscription.NewTopicPreferences.UnsubscribeAll:
		return notifyq.ReportUnsubscribed
	case e.Subscription.OldTopicPreferences.UnsubscribeAll:
		return notifyq.ReportResubscribed
	default:
		return ""
	}
}

func sesReports(common notifyq.Report, recipients []sesRecipient) []notifyq.Report {
	if len(recipients) == 0 {
		return skippedEvent()
	}

	var reports []notifyq.Report
	for _, to := range recipients {
		r := common
		unexplained := to.Status == "" && to.DiagnosticCode == ""
		if r.Kind == notifyq.ReportSoftBounced && r.Code == "General" && unexplained {
			r.Kind = "" // an automatic reply, such as an out-of-office message
		}

		r.MayBeOptOut = r.Kind == notifyq.ReportDropped // SES's lists hold complaints and opt-outs too
		applyFailure(&r, bounce.Failure{Status: to.Status, Diagnostic: to.DiagnosticCode})
		reports = append(reports, reportsFor(r, to.EmailAddress)...)
	}
	return reports
}

// sesBounceKind converts the bounce types of SES, which Resend also uses.
func sesBounceKind(bounceType, subtype string) notifyq.ReportKind {
	switch {
	case sesWithheld(subtype):
		return notifyq.ReportDropped
	case bounceType == "Permanent":
		return notifyq.ReportBounced
	default:
		return notifyq.ReportSoftBounced
	}
}

// sesWithheld reports whether a subtype, such as OnAccountSuppressionList, means that SES did not try to deliver.
func sesWithheld(subtype string) bool {
	return strings.Contains(subtype, "Suppress") || subtype == "UnsubscribedRecipient"
}
