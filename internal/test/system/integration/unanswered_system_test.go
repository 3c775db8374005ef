package integration

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func TestSystemLongWaitAfterUnansweredCallsIsLoggedAndExplained(t *testing.T) {
	t.Parallel()
	s := newStage(t)
	s.answers["EMAIL"] = func(notifyq.Delivery) error { return notifyq.Ambiguous(errors.New("no response")) }
	s.cfg.MaxUnansweredCalls = 2 // so the second call waits for the end of the retry period
	id := s.request()
	s.startWorker()
	logged := s.logs.awaitJob(t, "job.long_wait", id)
	require.Greater(t, logged.attrs["delayMs"], (22 * time.Hour).Milliseconds())

	s.awaitRowCount("@notification_queue where next_attempt_at > now() + interval '22 hours'", 1) // the entry precedes the commit
	explained, err := s.client.Explain(t.Context(), id)
	require.NoError(t, err)
	require.Equal(t, "notifyq send-now "+id.String(), explained.Causes[0].Command)
}
