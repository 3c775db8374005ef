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

	"github.com/notifyq/notifyq/internal/store"
)

// Kinds of reports. The first four are also the delivery states.
const (
	dropped      = "dropped"
	delivered    = "delivered"
	bounced      = "bounced"
	complained   = "complained"
	stopped      = "stopped"
	restarted    = "restarted"
	softBounced  = "soft_bounced"
	unsubscribed = "unsubscribed"
	resubscribed = "resubscribed"
)

// effect is what a kind of report does.
type effect struct {
	proof      bool   // it shows that the message left the vendor
	state      string // the delivery state
	suppresses string // the reason of the suppression
	repeatable bool   // it can occur more than once for a message
	opposite   string // the kind that reverses it
	lifts      string // the reason of the suppressions that it removes
}

var effects = map[string]effect{
	"accepted":   {},
	dropped:      {state: dropped},
	"sent":       {proof: true},
	"delayed":    {proof: true},
	delivered:    {proof: true, state: delivered},
	softBounced:  {proof: true, state: bounced},
	bounced:      {proof: true, state: bounced, suppresses: store.SuppressBounce},
	complained:   {proof: true, state: complained, suppresses: store.SuppressComplaint},
	unsubscribed: {proof: true, suppresses: store.SuppressUnsubscribe, repeatable: true, opposite: resubscribed},
	resubscribed: {lifts: store.SuppressUnsubscribe, repeatable: true, opposite: unsubscribed},
	stopped:      {suppresses: store.SuppressStop, repeatable: true, opposite: restarted},
	restarted:    {lifts: store.SuppressStop, repeatable: true, opposite: stopped},
}

// IsKind reports whether kind is known.
func IsKind(kind string) bool {
	_, ok := effects[kind]
	return ok
}

func proofKinds() []string {
	var kinds []string
	for kind, e := range effects {
		if e.proof {
			kinds = append(kinds, kind)
		}
	}
	return kinds
}

// stateRank orders delivery states. A job shows the highest, so the order of arrival does not matter.
func stateRank(state string) int {
	return slices.Index([]string{dropped, delivered, bounced, complained}, state)
}
