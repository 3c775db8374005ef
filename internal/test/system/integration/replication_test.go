package integration

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// Logical replication does not copy sequences, so they all restart after a switchover.
func TestOperationsWorkAfterSequencesAreReset(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.exec(`insert into @operations (what, actor, reason) select 'erase', 'an earlier release', '' from generate_series(1, 100)`)
	b.exec(`alter sequence @operations_id_seq restart`)
	b.runEverything()
	by := notifyq.Operation{Actor: "operator"}
	b.endpoint("a", "2 hours", "1 hour")
	b.park(3, "a", notifyq.ParkedDisabled)
	require.Equal(t, 3, b.enable(notifyq.EnableParams{Name: "a", Operation: by}))
	b.park(3, "b", notifyq.ParkedExhausted)
	_, err := b.client.RedriveEvents(t.Context(), notifyq.RedriveEventsParams{Operation: by})
	require.NoError(t, err)
	require.Equal(t, 11, one[int](b, `select count(distinct what) from @operations`), "every operation was asked for")
	require.Zero(t, b.count(`(select o.id > lag(o.id) over (order by o.at, o.id) as grows from @operations o) t where not grows`))
}
