package diagnose

import (
	"context"
	"errors"
	"slices"

	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

var decideCopy = Advice{
	Do: "After a restore or a move, stop the old database's workers and run notifyq copy release. " +
		"In staging, run notifyq copy cancel instead. In Go, call Client.ReleaseCopy or Client.CancelCopy.",
	Command: commandLine("release", "copy"),
}

func (r Reader) checkOrigin(ctx context.Context, snap *snapshot) error {
	err := r.Store.CheckRestored(ctx, r.Pool)
	if incomplete, ok := errors.AsType[*store.RestoreError](err); ok {
		snap.restoring = incomplete.Table
		return nil
	}
	if err != nil {
		return err
	}

	snap.origin, err = r.Store.Origin(ctx, r.Pool)
	if err != nil {
		return err
	}

	snap.copyHasWork, err = r.Store.CopyHasWork(ctx, r.Pool, snap.origin)
	return err
}

func (s *snapshot) copyProblems() []notifyqtype.Problem {
	if s.restoring != "" {
		return []notifyqtype.Problem{{
			Code:  notifyqtype.ProblemRestoreIncomplete,
			Level: notifyqtype.HealthCritical,
			Text:  "A restore of the database is incomplete, so workers wait. The table " + s.restoring + " has no key yet.",
			Do:    "Wait for the restore. If it has ended, read its errors and repeat it.",
		}}
	}
	if !s.copyHasWork {
		return nil
	}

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
	undecided := s.origin.HoldsBeside(s.Workers) && s.origin.StopsJob(s.Job.ID)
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
