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
		return skip(), nil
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
	d := &e.Data
	r := notifyq.Report{
		Kind:       e.kind(),
		EventID:    id,
		JobID:      d.Tags.job,
		ProviderID: d.EmailID,
		At:         eventTime(e.CreatedAt),
		Code:       cmp.Or(d.Bounce.SubType, d.Suppressed.Type),
		Detail:     cmp.Or(d.Bounce.Message, d.Failed.Reason, d.Suppressed.Message),
	}

	r.MayBeOptOut = r.Kind == notifyq.ReportDropped && e.Type != "email.failed" // its list holds complaints too
	f := bounce.Failure{Diagnostic: strings.Join(d.Bounce.DiagnosticCode, " ")}

	// The message is usually Resend's own advice, which mentions the sender's reputation whatever the cause.
	message := bounce.Failure{Diagnostic: d.Bounce.Message}
	if f.Diagnostic == "" && message.Code() != "" {
		f = message
	}

	describe(&r, f)

	detail := bounce.Failure{Diagnostic: r.Detail}
	if r.Kind == notifyq.ReportBounced && f.Diagnostic == "" && !detail.Hard(true) {
		r.Detail = "" // RecordReports would take the advice for the cause
	}

	return about(r, d.To...)
}
