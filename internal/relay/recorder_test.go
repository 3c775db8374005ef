package relay

import (
	"testing"

	"github.com/stretchr/testify/require"
)

func TestOutcomesWaitOnlyForTheOtherSendsOfABacklog(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		concurrency, queued, active int
		backlog, waits              bool
	}{
		"backlog":            {concurrency: 500, queued: 1, active: 100, backlog: true, waits: true},
		"no backlog":         {concurrency: 500, queued: 1, active: 100},
		"last send":          {concurrency: 500, queued: 1, active: 1, backlog: true},
		"a quarter of slots": {concurrency: 500, queued: 125, active: 100, backlog: true},
		"small relay":        {concurrency: 4, queued: 1, active: 3, backlog: true},
	} {
		flight := newInFlight(c.concurrency, nil)
		flight.active = c.active
		rec := recorder{relay: &Relay{cfg: Config{Concurrency: c.concurrency}, inFlight: flight}}

		queued := make([]outcome, c.queued)
		queued[0].event = &Event{backlog: c.backlog}
		require.Equal(t, c.waits, rec.mayWait(queued), name)
	}
}
