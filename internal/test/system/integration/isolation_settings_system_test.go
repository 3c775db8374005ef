package integration

import (
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func TestSystemIsolationHighSlotCanBeDisabled(t *testing.T) {
	t.Parallel()
	s := newScenario(t)
	s.serve(hangFaulty(), noTimeout, func(cfg *notifyq.WorkerConfig, _ *notifyq.ProviderConfig) { cfg.DisableHighPrioritySlot = true })
	s.send("an earlier code", loginCode)
	s.add(100, faultyRecipient)
	s.awaitCalls(10, runningCall)
	require.Equal(t, 10, s.countCalls(runningCall))
}

func TestSystemIsolationCountsOnlyUnansweredCalls(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"Deduplicates", "MaxAttempts", "HTTP 500", "plain error"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newScenario(t)
			p := failFaulty(notifyq.Ambiguous(errNo))
			edits := []jobEdit{faultyRecipient}
			switch name {
			case "MaxAttempts":
				edits = append(edits, withAttempts(999))
			case "HTTP 500":
				p = mockSES(http.StatusInternalServerError, `{}`)(t)
			case "plain error":
				p = failFaulty(errNo)
			}
			s.add(1, edits...)
			s.serve(p, func(cfg *notifyq.WorkerConfig, p *notifyq.ProviderConfig) {
				cfg.Retry.BaseDelay, cfg.PollInterval = time.Millisecond, 50*time.Millisecond
				p.Deduplicates = name == "Deduplicates"
			})
			s.awaitCalls(7, failedCall)
			require.Equal(t, 1, s.unfinished())
		})
	}
}
