// Package delivery applies delivery reports: it stores them, updates their jobs, suppresses addresses and settles unknown
// outcomes.
package delivery

import (
	"slices"

	"github.com/notifyq/notifyq/internal/store"
)

// Kinds of reports. The first four are also the delivery states.
const (
	dropped    = "dropped"
	delivered  = "delivered"
	bounced    = "bounced"
	complained = "complained"
	stopped    = "stopped"
	restarted  = "restarted"
)

// effect is what a kind of report does.
type effect struct {
	proof      bool   // it shows that the message left the vendor
	state      string // the delivery state
	suppresses string // the reason of the suppression
	repeatable bool   // it can occur more than once for a message
}

var effects = map[string]effect{
	"accepted":     {},
	dropped:        {state: dropped},
	"sent":         {proof: true},
	"delayed":      {proof: true},
	delivered:      {proof: true, state: delivered},
	"soft_bounced": {proof: true, state: bounced},
	bounced:        {proof: true, state: bounced, suppresses: store.SuppressBounce},
	complained:     {proof: true, state: complained, suppresses: store.SuppressComplaint},
	"unsubscribed": {proof: true, suppresses: store.SuppressUnsubscribe, repeatable: true},
	stopped:        {suppresses: store.SuppressStop, repeatable: true},
	restarted:      {repeatable: true},
}

// IsKind reports whether kind is known.
func IsKind(kind string) bool {
	_, ok := effects[kind]
	return ok
}

func proofKinds() (kinds []string) {
	for kind, e := range effects {
		if e.proof {
			kinds = append(kinds, kind)
		}
	}
	return kinds
}

// rank orders delivery states. A job shows the highest, so the order of arrival does not matter.
func rank(state string) int {
	return slices.Index([]string{dropped, delivered, bounced, complained}, state)
}
