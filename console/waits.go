package console

import (
	"context"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/diagnose"
)

// waitLabels names the causes that delay a job. A job with another cause waits only for its due time or its turn.
var waitLabels = map[notifyq.CauseCode]string{
	notifyq.CauseCancelling: "Being cancelled",
	notifyq.CauseStateLost:  "State lost",
	notifyq.CauseExpired:    "Expired",
	notifyq.CauseWorkerGone: "Its worker is not responding",

	notifyq.CauseDatabaseCopied: "Came with a copy of the database",

	notifyq.CauseGroupPaused:   "Group paused",
	notifyq.CauseTenantPaused:  "Tenant paused",
	notifyq.CauseChannelPaused: "Channel paused",
	notifyq.CauseNoWorker:      "No worker for this channel",

	notifyq.CauseProviderLeftAlone: "Provider failing",
	notifyq.CauseCircuitOpen:       "Circuit open",
	notifyq.CauseThrottled:         "Throttled by the provider",

	notifyq.CauseTenantRate:    "Tenant rate limit reached",
	notifyq.CauseTenantQuota:   "Tenant quota used",
	notifyq.CauseChannelBudget: "Channel budget used",
	notifyq.CauseRateLimited:   "Recipient rate limit reached",
	notifyq.CauseCategoryLimit: "Category limit reached",
	notifyq.CauseQuietHours:    "Quiet hours",
	notifyq.CauseUserTiming:    "The user's choice of time",

	notifyq.CausePolicyUnusable: "Category policy cannot be applied",
	notifyq.CauseNoPolicy:       "Rules could not be read",
	notifyq.CauseUnresolved:     "Waiting for the user's address",
	notifyq.CauseUnrendered:     "Waiting for its template",
	notifyq.CauseSnoozed:        "Snoozed by the application",
	notifyq.CauseAwaitingReport: "Waiting for a delivery report",
	notifyq.CauseDigestWindow:   "Waiting for its digest",
	notifyq.CauseFallback:       "Fallback, not started",
}

// rowsOf returns the rows of a list, with the reasons why its unfinished jobs wait.
func (req *request) rowsOf(jobs []notifyq.Job) jobRows {
	var unfinished []uuid.UUID
	for i := range jobs {
		if jobs[i].Status == notifyq.StatusPending || jobs[i].Status == notifyq.StatusProcessing {
			unfinished = append(unfinished, jobs[i].ID)
		}
	}

	var waits part[map[uuid.UUID]diagnose.Wait]
	if len(unfinished) > 0 {
		waits = loadOne(req.ctx(), req.parts, func(ctx context.Context) (map[uuid.UUID]diagnose.Wait, error) {
			reader := diagnose.Reader{
				Store:  req.core.Store(),
				Pool:   req.core.Pool(),
				Tenant: req.core.Tenant(),
				Logger: req.core.Log(),
			}
			waits, err := reader.Waits(ctx, unfinished)
			return waits, req.core.DatabaseError("waits", err)
		})
	}

	rows := make(jobRows, len(jobs))
	for i := range jobs {
		rows[i] = jobRow{Job: jobs[i], Wait: waits.Value[jobs[i].ID]}
	}
	return rows
}

// WaitsFor names the main reason why the job waits, or returns "". The job itself shows two reasons, which remain if
// the others could not be loaded.
func (j jobRow) WaitsFor() string {
	if label := waitLabels[notifyq.CauseCode(j.Wait.Code)]; label != "" {
		return label
	}

	pending := j.Status == notifyq.StatusPending
	switch {
	case pending && heldIndefinitely(&j.Job) && j.Group == "":
		return waitLabels[notifyq.CauseDatabaseCopied]
	case pending && heldIndefinitely(&j.Job):
		return waitLabels[notifyq.CauseGroupPaused]
	case pending && waitsForPrimary(&j.Job):
		return waitLabels[notifyq.CauseFallback]
	default:
		return ""
	}
}
