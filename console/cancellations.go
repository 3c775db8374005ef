package console

import (
	"slices"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
)

// Jobs end as CANCELLED in normal operation: they join a digest, are replaced, or turn out not to be needed. The console
// says "Cancelled" only of the others.

// statusBadge names a job's status.
func statusBadge(status notifyq.Status, reason string, digestID uuid.UUID) badge {
	if inDigest(digestID) {
		return badge{Text: "In digest", Class: "open"}
	}

	if status == notifyq.StatusCancelled {
		switch {
		case reason == notifyq.ReasonReplaced, reason == notifyq.ReasonFallbackStarted:
			return badge{Text: "Replaced", Class: "off"}
		case slices.Contains(store.UnneededReasons, reason):
			return badge{Text: "Not needed", Class: "off"}
		}
	}

	return badge{Text: statusLabel(status), Class: stateClass(status)}
}

// isUnneeded reports whether a job was cancelled because it was replaced or is not needed.
func isUnneeded(j *notifyq.Job) bool {
	return j.Status == notifyq.StatusCancelled && slices.Contains(store.UnneededReasons, j.Reason)
}

// figure is a card with a number of jobs.
type figure struct {
	badge
	Status notifyq.Status // of the jobs
	Count  int64
	Note   string
}

// statusFigures returns a card for each status. The last one counts all cancelled jobs.
func statusFigures(jobs map[notifyq.Status]int64) []figure {
	all := make([]figure, len(allStatuses))
	for i, s := range allStatuses {
		all[i] = figure{badge: badge{Text: statusLabel(s), Class: stateClass(s)}, Status: s, Count: jobs[s]}
	}
	return all
}

// splitRoutineCancellations moves the routine cancellations from the last card to cards of their own.
func splitRoutineCancellations(all []figure, digested, unneeded int64) []figure {
	cancelled := &all[len(all)-1]
	cancelled.Count = max(0, cancelled.Count-digested-unneeded) // the counts come from different queries

	if digested > 0 {
		all = append(all, figure{
			badge:  badge{Text: "In digests", Class: "open"},
			Status: notifyq.StatusCancelled,
			Count:  digested,
		})
	}
	if unneeded > 0 {
		all = append(all, figure{
			badge:  badge{Text: "Not needed", Class: "off"},
			Status: notifyq.StatusCancelled,
			Count:  unneeded,
			Note:   "or replaced",
		})
	}
	return all
}
