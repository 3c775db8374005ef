package console

import (
	"cmp"

	"github.com/notifyq/notifyq"
)

var reportLabels = map[notifyq.ReportKind]struct{ class, text string }{
	notifyq.ReportAccepted:     {"open", "Queued by the provider"},
	notifyq.ReportDropped:      {"bad", "Dropped by the provider"},
	notifyq.ReportSent:         {"open", "Passed to the carrier"},
	notifyq.ReportDelayed:      {"warn", "Delivery delayed"},
	notifyq.ReportDelivered:    {"good", "Delivered"},
	notifyq.ReportSoftBounced:  {"bad", "Soft bounce"},
	notifyq.ReportBounced:      {"bad", "Hard bounce"},
	notifyq.ReportComplained:   {"bad", "Reported as spam"},
	notifyq.ReportUnsubscribed: {"warn", "Unsubscribed"},
	notifyq.ReportResubscribed: {"open", "Subscribed again"},
	notifyq.ReportStopped:      {"warn", "Opted out with STOP"},
	notifyq.ReportRestarted:    {"open", "Opted in with START"},
}

func reportEntry(job *notifyq.Job, r notifyq.Report, revealed bool) timelineEntry {
	label := reportLabels[r.Kind]
	isCopy := r.Address != job.Recipient

	if !revealed {
		r.Address = maskedRecipient(r.Address)
		r.Detail = maskedText(r.Detail)
	}

	e := timelineEntry{
		At:          r.At,
		Class:       label.class,
		Text:        cmp.Or(label.text, string(r.Kind)),
		Detail:      r.Detail,
		Provider:    r.Provider,
		IsOwnReport: !isCopy,
	}

	if r.Kind != notifyq.ReportDelivered {
		e.Code = r.Code
	}
	if e.At.Before(job.SentAt) { // vendors round their times, and a report can precede the recorded outcome
		e.At = job.SentAt
	}
	if isCopy {
		e.Text += " (copy to " + r.Address + ")"
	}
	return e
}
