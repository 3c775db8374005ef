// Package deliveryreport applies delivery reports: it stores them, updates their jobs, suppresses addresses and settles unknown
// outcomes.
//
// A batch of reports is applied in one transaction. A report can resolve an unknown outcome, which prevents a duplicate.
// It never takes a claimed job from its worker, because reports often arrive just before an ordinary success is recorded.
// Instead, the recorder and a pre-send check look for reports after an unknown outcome. A maintenance task rechecks
// reports that came early.
//
// A retry can wait for a report. A pre-send check implements that wait, so it also covers jobs from crashed workers, and
// failover.
//
// Providers' message IDs have no index, because it would slow every delivery.
//
// A report can add an address to the suppression list. One function, Report.suppressions, decides which tenants that
// entry covers, from the tenant of the report's job. An opt-out must apply at once, even if that job has not been found
// yet. The entry then covers the likely tenants, and a later match corrects the guess.
package deliveryreport

import (
	"slices"

	"github.com/notifyq/notifyq/notifyqtype"
)

// effect is what a kind of report does.
type effect struct {
	proof      bool // it shows that the message left the vendor
	state      notifyqtype.DeliveryState
	suppresses notifyqtype.SuppressionReason
	repeatable bool                          // it can occur more than once for a message
	opposite   notifyqtype.ReportKind        // the kind that reverses it
	lifts      notifyqtype.SuppressionReason // it removes the suppressions with this reason
}

var effects = map[notifyqtype.ReportKind]effect{
	notifyqtype.ReportAccepted:    {},
	notifyqtype.ReportDropped:     {state: notifyqtype.DeliveryDropped},
	notifyqtype.ReportSent:        {proof: true},
	notifyqtype.ReportDelayed:     {proof: true},
	notifyqtype.ReportDelivered:   {proof: true, state: notifyqtype.DeliveryDelivered},
	notifyqtype.ReportSoftBounced: {proof: true, state: notifyqtype.DeliveryBounced},
	notifyqtype.ReportBounced:     {proof: true, state: notifyqtype.DeliveryBounced, suppresses: notifyqtype.SuppressionBounce},
	notifyqtype.ReportComplained:  {proof: true, state: notifyqtype.DeliveryComplained, suppresses: notifyqtype.SuppressionComplaint},
	notifyqtype.ReportUnsubscribed: {
		proof:      true,
		suppresses: notifyqtype.SuppressionUnsubscribe,
		repeatable: true,
		opposite:   notifyqtype.ReportResubscribed,
	},
	notifyqtype.ReportResubscribed: {lifts: notifyqtype.SuppressionUnsubscribe, repeatable: true, opposite: notifyqtype.ReportUnsubscribed},
	notifyqtype.ReportStopped:      {suppresses: notifyqtype.SuppressionStop, repeatable: true, opposite: notifyqtype.ReportRestarted},
	notifyqtype.ReportRestarted:    {lifts: notifyqtype.SuppressionStop, repeatable: true, opposite: notifyqtype.ReportStopped},
}

// IsKind reports whether kind is known.
func IsKind(kind notifyqtype.ReportKind) bool {
	_, ok := effects[kind]
	return ok
}

func proofKinds() []string {
	var kinds []string
	for kind, e := range effects {
		if e.proof {
			kinds = append(kinds, string(kind))
		}
	}
	return kinds
}

// stateRank orders delivery states. A job shows the highest, so the order of arrival does not matter.
func stateRank(state notifyqtype.DeliveryState) int {
	return slices.Index([]notifyqtype.DeliveryState{
		notifyqtype.DeliveryDropped,
		notifyqtype.DeliveryDelivered,
		notifyqtype.DeliveryBounced,
		notifyqtype.DeliveryComplained,
	}, state)
}
