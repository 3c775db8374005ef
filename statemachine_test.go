package notifyq_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// Rows are source states, columns are targets, in the order of Statuses. a: automatic, o: operator.
var transitions = map[notifyq.Status]string{
	notifyq.StatusPending:      ".a.a.o",
	notifyq.StatusProcessing:   "a.aaaa",
	notifyq.StatusSent:         "......",
	notifyq.StatusFailed:       "o.....",
	notifyq.StatusDeadLettered: "o.....",
	notifyq.StatusCancelled:    "......",
}

func TestTransitionTable(t *testing.T) {
	t.Parallel()
	require.Len(t, transitions, len(notifyq.Statuses()))
	for _, from := range notifyq.Statuses() {
		for i, to := range notifyq.Statuses() {
			allowed := transitions[from][i]
			require.Equal(t, allowed == 'a', notifyq.WorkersMay(from, to), "workers: %s to %s", from, to)
			require.Equal(t, allowed == 'o', notifyq.OperatorsMay(from, to), "operators: %s to %s", from, to)
		}
	}
}

func TestTerminalStatesHaveNoAutomaticTransitions(t *testing.T) {
	t.Parallel()
	for _, s := range notifyq.Statuses() {
		terminal := s != notifyq.StatusPending && s != notifyq.StatusProcessing
		require.Equal(t, terminal, s.Terminal(), s)
		for _, to := range notifyq.Statuses() {
			require.False(t, terminal && notifyq.WorkersMay(s, to), "%s to %s", s, to)
		}
	}
	require.False(t, notifyq.Status("").Terminal())
	require.False(t, notifyq.Status("sent").Terminal())
}

func TestStatesAndTheirNumbersMatch(t *testing.T) {
	t.Parallel()
	for i, s := range notifyq.Statuses() {
		n, ok := s.Number()
		require.True(t, ok)
		require.EqualValues(t, i, n)
		require.Equal(t, s, notifyq.StatusFromNumber(n))
	}
	require.Empty(t, notifyq.StatusFromNumber(-1))
	require.Empty(t, notifyq.StatusFromNumber(int16(len(notifyq.Statuses()))))
	_, ok := notifyq.Status("BOGUS").Number()
	require.False(t, ok)
}
