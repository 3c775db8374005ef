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

func reportEntry(job *notifyq.Job, report notifyq.Report, revealed bool) timelineEntry {
	label := reportLabels[report.Kind]
	isCopy := report.Address != job.Recipient

	if !revealed {
		report.Address = maskedRecipient(report.Address)
		report.Detail = maskedText(report.Detail)
	}

	entry := timelineEntry{
		At:          report.At,
		Class:       label.class,
		Text:        cmp.Or(label.text, string(report.Kind)),
		Detail:      report.Detail,
		Provider:    report.Provider,
		IsOwnReport: !isCopy,
	}

	if report.Kind != notifyq.ReportDelivered {
		entry.Code = report.Code
	}
	if entry.At.Before(job.SentAt) { // vendors round their times, and a report can precede the recorded outcome
		entry.At = job.SentAt
	}
	if isCopy {
		entry.Text += " (copy to " + report.Address + ")"
	}
	return entry
}
