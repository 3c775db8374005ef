// Package sensitive is the pre-send check for sensitive jobs whose payload is gone. Earlier releases can redrive them.
package sensitive

import (
	"context"
	"time"

	"github.com/notifyq/notifyq/internal/policy/presend"
	"github.com/notifyq/notifyq/internal/store"
)

// Check implements presend.Check.
type Check struct{}

// Applies reports whether the job is sensitive and has no payload.
func (Check) Applies(job *store.Claimed) bool {
	hasPayload := job.Packed || job.Payload != nil
	return job.Sensitive && (job.RedriveCount > 0 || !hasPayload)
}

// Decide cancels the jobs.
func (Check) Decide(_ context.Context, _ time.Time, jobs []*presend.Job) error {
	for _, j := range jobs {
		j.Verdict = presend.Verdict{Action: presend.Cancel, Reason: "payload_erased"}
	}
	return nil
}
