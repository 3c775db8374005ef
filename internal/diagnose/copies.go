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

func (s *snapshot) copyProblems() []Problem {
	// Until a worker has recorded the copy, only the operator's snapshot shows whether the workers will hold anything back.
	willHold := s.origin.Foreign && s.tenant == nil && s.workersKnown() && !slices.ContainsFunc(s.processes, hasAllowlist)
	if !s.origin.Holds() && !willHold {
		return nil
	}

	return []Problem{{
		Code:   ProblemDatabaseCopied,
		Level:  LevelCritical,
		Since:  s.origin.CopiedAt,
		Text:   "This database is a copy of another one. The jobs, notices and tenants' webhooks that came with it are not sent.",
		Advice: decideCopy,
	}}
}

// heldByCopy reports whether the job waits for the decision about a copy, or for its sweep.
func (s *jobState) heldByCopy() bool {
	undecided := s.origin.Holds() && s.origin.StopsJob(s.Job.ID)
	return s.Job.Status == notifyqtype.StatusPending && (undecided || s.Job.WaitsFor == store.WaitsForCopy)
}

func describeDatabaseCopied(state *jobState) Cause {
	if state.origin.Decision != "" {
		return Cause{Text: "The job came with a copy of the database. A worker will apply the operator's decision about that copy."}
	}
	return Cause{Text: "The job came with a copy of the database, and waits for an operator's decision.", Advice: decideCopy}
}
