package reports

import (
	"cmp"
	"context"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/bounce"
)

func newPostmark(tokens []string) (source, error) {
	if err := checkSecrets(tokens); err != nil {
		return source{}, err
	}

	return source{
		channel:           notifyq.ChannelEmail,
		maxBytes:          maxBodyBytes,
		tokens:            tokens,
		dropsUnauthorized: true,
		parse:             parsePostmark,
	}, nil
}

type postmarkEvent struct {
	ID                scalar // only in bounces and complaints
	RecordType        string
	Type              string
	MessageID         string
	Email             string
	Recipient         string
	Details           string
	DeliveredAt       string
	BouncedAt         string
	ChangedAt         string
	SuppressSending   *bool
	SuppressionReason string
	ServerID          scalar
	MessageStream     scalar
	Metadata          tags
}

func parsePostmark(_ context.Context, req *request) ([]notifyq.Report, error) {
	// An unknown type may have fields of any shape, so it is skipped even after a decoding error.
	event, err := decode[postmarkEvent](req.body)
	report, known := event.report()
	if !known && event.RecordType != "" {
		return skippedEvent(), nil
	}
	if err != nil {
		return nil, err
	}
	if event.RecordType == "" {
		return nil, invalid("RecordType", "is required")
	}

	recipient := cmp.Or(event.Email, event.Recipient)
	var reports []notifyq.Report
	for _, list := range event.lists(report.Kind) {
		report.List = list
		reports = append(reports, reportsFor(report, recipient)...)
	}
	return reports, nil
}

// report converts the event. It returns false if the record type is unknown.
func (e *postmarkEvent) report() (notifyq.Report, bool) {
	r := notifyq.Report{
		EventID:    string(e.ID),
		JobID:      e.Metadata.job,
		ProviderID: e.MessageID,
		At:         eventTime(cmp.Or(e.DeliveredAt, e.BouncedAt, e.ChangedAt)),
	}

	switch e.RecordType {
	case "Delivery":
		r.Kind = notifyq.ReportDelivered
	case "Bounce":
		r.Kind = postmarkBounceKind(e.Type)
		r.Code = e.Type
		r.MayBeOptOut = e.Type == "ManuallyDeactivated"
		applyFailure(&r, bounce.Failure{Diagnostic: e.Details})
	case "SpamComplaint":
		r.Kind = notifyq.ReportComplained
	case "SubscriptionChange":
		r.Kind = e.subscriptionKind()
	default:
		return notifyq.Report{}, false
	}

	return r, true
}

func (e *postmarkEvent) subscriptionKind() notifyq.ReportKind {
	switch {
	case e.SuppressSending == nil:
		return ""
	case !*e.SuppressSending:
		return notifyq.ReportResubscribed
	case e.SuppressionReason == "ManualSuppression":
		return notifyq.ReportUnsubscribed
	default:
		return "" // bounces and complaints have their own events
	}
}

// lists returns the lists that an event is about. Postmark keeps suppressions by stream. One that is added by hand to the
// default transactional stream has no message, and means all mail.
func (e *postmarkEvent) lists(kind notifyq.ReportKind) []string {
	changesSubscription := kind == notifyq.ReportUnsubscribed || kind == notifyq.ReportResubscribed
	if !changesSubscription || e.MessageStream == "" {
		return []string{""}
	}

	stream := string(e.ServerID + "/" + e.MessageStream)
	transactional := e.MessageStream == "outbound"
	switch {
	case transactional && kind == notifyq.ReportResubscribed:
		return []string{stream, ""}
	case transactional && e.MessageID == "" && e.Metadata.job == uuid.Nil:
		return []string{""}
	}

	return []string{stream}
}

// postmarkBounceKind skips types that are not failures, such as AutoResponder.
func postmarkBounceKind(bounceType string) notifyq.ReportKind {
	switch bounceType {
	case "HardBounce", "BadEmailAddress":
		return notifyq.ReportBounced
	case "Transient":
		return notifyq.ReportDelayed
	case "SoftBounce", "DnsError", "Blocked", "DMARCPolicy", "SpamNotification", "VirusNotification":
		return notifyq.ReportSoftBounced
	case "TemplateRenderingFailed", "SMTPApiError", "ManuallyDeactivated":
		return notifyq.ReportDropped
	case "SpamComplaint":
		return notifyq.ReportComplained
	case "Unsubscribe":
		return notifyq.ReportUnsubscribed
	default:
		return ""
	}
}
