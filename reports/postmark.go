package reports

import (
	"cmp"
	"context"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/bounce"
)

func newPostmark(tokens []string) (source, error) {
	s := source{
		channel:           notifyq.ChannelEmail,
		maxBytes:          maxBodyBytes,
		tokens:            tokens,
		dropsUnauthorized: true,
		parse:             parsePostmark,
	}
	return s, checkSecrets(tokens)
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
	e, err := decode[postmarkEvent](req.body)
	r := notifyq.Report{
		EventID:    string(e.ID),
		JobID:      e.Metadata.job,
		ProviderID: e.MessageID,
		At:         eventTime(cmp.Or(e.DeliveredAt, e.BouncedAt, e.ChangedAt)),
	}

	switch e.RecordType {
	case "":
		return nil, cmp.Or(err, invalid("RecordType", "is required"))
	case "Delivery":
		r.Kind = notifyq.ReportDelivered
	case "Bounce":
		r.Kind = postmarkBounceKind(e.Type)
		r.Code = e.Type
		r.MayBeOptOut = e.Type == "ManuallyDeactivated"
		describe(&r, bounce.Failure{Diagnostic: e.Details})
	case "SpamComplaint":
		r.Kind = notifyq.ReportComplained
	case "SubscriptionChange":
		switch {
		case e.SuppressSending == nil:
		case !*e.SuppressSending:
			r.Kind = notifyq.ReportResubscribed
		case e.SuppressionReason == "ManualSuppression": // bounces and complaints have their own events
			r.Kind = notifyq.ReportUnsubscribed
		}
	default: // an unknown type may have fields of any shape
		return skip(), nil
	}
	if err != nil {
		return nil, err
	}

	var reports []notifyq.Report
	for _, r.List = range e.lists(r.Kind) {
		reports = append(reports, about(r, cmp.Or(e.Email, e.Recipient))...)
	}
	return reports, nil
}

// lists returns the lists that an event is about. Postmark keeps suppressions by stream. One that is added by hand to the
// default transactional stream has no message, and means all mail.
func (e *postmarkEvent) lists(kind notifyq.ReportKind) []string {
	stream := string(e.ServerID + "/" + e.MessageStream)
	transactional := e.MessageStream == "outbound"
	switch {
	case kind != notifyq.ReportUnsubscribed && kind != notifyq.ReportResubscribed, e.MessageStream == "":
		return []string{""}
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
