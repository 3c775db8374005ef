package reports

import (
	"cmp"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/bounce"
)

// applyFailure adds a failure to a report, and makes a vendor's hard bounce soft if the failure has another cause.
func applyFailure(r *notifyq.Report, f bounce.Failure) {
	r.Code = cmp.Or(f.Code(), r.Code)
	r.Detail = cmp.Or(f.Diagnostic, r.Detail)
	if r.Kind == notifyq.ReportBounced && !f.Hard(true) {
		r.Kind = notifyq.ReportSoftBounced
	}
}

// bounceKind classifies a failure that no vendor has classified.
func bounceKind(f bounce.Failure) notifyq.ReportKind {
	if f.Hard(false) {
		return notifyq.ReportBounced
	}
	return notifyq.ReportSoftBounced
}

// feedbackKind converts an RFC 5965 feedback type. Types such as not-spam and auth-failure are not complaints.
func feedbackKind(feedbackType string) notifyq.ReportKind {
	switch feedbackType {
	case "abuse", "fraud", "other", "virus":
		return notifyq.ReportComplained
	case "opt-out":
		return notifyq.ReportUnsubscribed
	default:
		return ""
	}
}
