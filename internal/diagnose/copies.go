package diagnose

import (
	"slices"

	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

var decideCopy = Advice{
	Do: "After a restore or a move, stop the old database's workers and release the copy. " +
		"In staging, run notifyq copy cancel instead. In Go, call Client.ReleaseCopy or Client.CancelCopy.",
	Command: commandLine("release", "copy"),
}

func (s *snapshot) copyProblems() []notifyqtype.Problem {
	// Until a worker has recorded the copy, only the operator's snapshot shows whether the workers will hold anything back.
	willHold := s.origin.Foreign && s.tenant == nil && s.workersKnown() && !slices.ContainsFunc(s.processes, hasAllowlist)
	if !s.origin.Holds() && !willHold {
		return nil
	}

	return []notifyqtype.Problem{{
		Code:    notifyqtype.ProblemDatabaseCopied,
		Level:   notifyqtype.HealthCritical,
		Since:   s.origin.CopiedAt,
		Text:    "This database is a copy of another one. The jobs, notices and tenants' webhooks that came with it are not sent.",
		Do:      decideCopy.Do,
		Command: decideCopy.Command,
	}}
}

// heldByCopy reports whether the job waits for the decision about a copy, or for its sweep.
func (s *jobState) heldByCopy() bool {
	undecided := s.origin.Holds() && s.origin.StopsJob(s.Job.ID)
	return s.Job.Status == notifyqtype.StatusPending && (undecided || s.Job.WaitsFor == store.WaitsForCopy)
}

func describeDatabaseCopied(state *jobState) notifyqtype.Cause {
	if state.origin.Decision != "" {
		return notifyqtype.Cause{
			Text: "The job came with a copy of the database. A worker will apply the operator's decision about that copy.",
		}
	}
	return newCause("The job came with a copy of the database, and waits for an operator's decision.", decideCopy)
}
