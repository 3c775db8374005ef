package cli

import (
	"time"

	"github.com/notifyq/notifyq/internal/policy/diagnosis"
)

// maxHolds limits the holds that status prints.
const maxHolds = 10

// hold is an item of GET /holds.
type hold struct {
	diagnosis.Hold
	Since time.Time
}

func (s *session) holdTable(holds []hold) {
	rows := make([][]string, min(len(holds), maxHolds))
	for i := range rows {
		h, state := &holds[i], "rate lowered"
		if h.CircuitOpen {
			state = "circuit open"
		}
		if h.Provider != "" {
			state += " on " + h.Provider
		}
		if h.FailedOver {
			state += ", failed over"
		}
		rows[i] = []string{h.Jobs(), state, h.Cause, span(s.now().Sub(h.Since))}
	}
	s.table([]column{{name: "HELD BACK", minWidth: 24}, {name: "STATE"}, {name: "CAUSE"}, {name: "FOR"}}, rows)
	if len(holds) > maxHolds {
		s.println(count(len(holds)-maxHolds, "more hold") + " not shown. To list them: notifyq status -o json")
	}
}
