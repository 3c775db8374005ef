package reports

import (
	"cmp"
	"context"
	"errors"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/bounce"
	"github.com/notifyq/notifyq/internal/wire/signature"
)

type resend struct{ keys []signature.Key }

func newResend(secrets []string) (source, error) {
	var v resend
	for _, secret := range secrets {
		key, err := signature.ParseSecrets([]string{secret})
		if err != nil {
			return source{}, err
		}
		v.keys = append(v.keys, key...)
	}
	return source{channel: notifyq.ChannelEmail, maxBytes: maxBodyBytes, parse: v.parse}, nil
}

func (v resend) parse(_ context.Context, r *request) ([]notifyq.Report, error) {
	header := func(name string) string { return cmp.Or(r.header.Get("Svix-"+name), r.header.Get("Webhook-"+name)) }
	m := signature.Message{
		ID:         header("Id"),
		Timestamp:  header("Timestamp"),
		Signatures: header("Signature"),
		Body:       r.body,
	}

	if err := signature.Verify(v.keys, m, r.now, notifyq.DefaultWebhookTolerance); err != nil {
		if broken, ok := errors.AsType[*signature.HeaderError](err); ok { // Resend has other names for the headers
			return nil, unauthorized("the header svix-" + strings.TrimPrefix(broken.Header, "webhook-") + " " + broken.Rule)
		}
		return nil, unauthorized(err.Error())
	}

	if hasUnknownResendType(r.body) {
		return skippedEvent(), nil
	}

	event, err := decodeLists[resendEvent](r.body)
	if err != nil {
		return nil, err
	}
	if event.Type == "" {
		return nil, invalid("type", "is required")
	}

	return event.reports(m.ID), nil
}

// hasUnknownResendType decodes only the type, because an unknown type may have data of any shape.
func hasUnknownResendType(body []byte) bool {
	head, _ := decode[struct{ Type string }](body) // decoding the whole event reports the error
	event := resendEvent{Type: head.Type}
	return event.Type != "" && event.kind() == ""
}

type resendEvent struct {
	Type      string
	CreatedAt string `json:"created_at"`
	Data      struct {
		EmailID string `json:"email_id"`
		To      []string
		Tags    tags
		Bounce  struct {
			Type           string
			SubType        string
			Message        string
			DiagnosticCode []string
		}
		Failed     struct{ Reason string }
		Suppressed struct{ Type, Message string }
	}
}

func (e *resendEvent) kind() notifyq.ReportKind {
	switch e.Type {
	case "email.sent":
		return notifyq.ReportAccepted
	case "email.delivery_delayed":
		return notifyq.ReportDelayed
	case "email.delivered":
		return notifyq.ReportDelivered
	case "email.bounced":
		if len(e.Data.To) > 1 { // the event does not identify the address that bounced
			return notifyq.ReportSoftBounced
		}
		return sesBounceKind(e.Data.Bounce.Type, e.Data.Bounce.SubType)
	case "email.complained":
		return notifyq.ReportComplained
	case "email.failed", "email.suppressed":
		return notifyq.ReportDropped
	default:
		return ""
	}
}

func (e *resendEvent) reports(id string) []notifyq.Report {
	data := &e.Data
	report := notifyq.Report{
		Kind:       e.kind(),
		EventID:    id,
		JobID:      data.Tags.job,
		ProviderID: data.EmailID,
		At:         eventTime(e.CreatedAt),
		Code:       cmp.Or(data.Bounce.SubType, data.Suppressed.Type),
		Detail:     cmp.Or(data.Bounce.Message, data.Failed.Reason, data.Suppressed.Message),
	}

	// Resend's suppression list holds complaints as well as bounces.
	report.MayBeOptOut = report.Kind == notifyq.ReportDropped && e.Type != "email.failed"
	failure := bounce.Failure{Diagnostic: strings.Join(data.Bounce.DiagnosticCode, " ")}

	// The message is usually Resend's own advice, which mentions the sender's reputation whatever the cause.
	message := bounce.Failure{Diagnostic: data.Bounce.Message}
	if failure.Diagnostic == "" && message.Code() != "" {
		failure = message
	}

	applyFailure(&report, failure)

	detail := bounce.Failure{Diagnostic: report.Detail}
	if report.Kind == notifyq.ReportBounced && failure.Diagnostic == "" && !detail.Hard(true) {
		report.Detail = "" // RecordReports would take the advice for the cause
	}

	return reportsFor(report, data.To...)
}
