package delivery

import (
	"context"
	"slices"
	"strings"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/intake/address"
	"github.com/notifyq/notifyq/internal/policy/suppression"
	"github.com/notifyq/notifyq/internal/store"
)

// How many of the latest finished jobs are searched for a provider ID, on arrival and in a recheck.
const (
	arrivalSearch = 1000
	recheckSearch = 50_000
)

func (b *batch) match(ctx context.Context) error { return b.matchAmong(ctx, arrivalSearch) }

// matchAmong sets the JobID of reports that have only a provider ID. The rest need a recheck, because their job's outcome
// may not be recorded yet.
func (b *batch) matchAmong(ctx context.Context, latest int) error {
	unnamed := make(map[string][]*Report)
	var ids, recipients []string
	for _, r := range b.reports {
		if r.JobID == uuid.Nil && r.ProviderID != "" && r.Authenticated {
			r.recheck, unnamed[r.ProviderID] = true, append(unnamed[r.ProviderID], r)
			ids, recipients = append(ids, r.ProviderID), append(recipients, r.RecipientKey, r.Address)
		}
	}
	if len(ids) == 0 {
		return nil
	}
	found, err := b.store.FindMessages(ctx, b.tx, ids, recipients, latest)
	for _, m := range found {
		for _, r := range unnamed[m.ProviderID] {
			if r.recheck && r.allows(m.Tenant) && (r.Channel == "" || r.Channel == m.Channel) {
				r.JobID, r.recheck = m.JobID, false
			}
		}
	}
	return err
}

// attach locks the reports' jobs and removes the reports that are ignored.
func (b *batch) attach(ctx context.Context) error {
	ids := make([]uuid.UUID, len(b.reports))
	for i, r := range b.reports {
		ids[i] = r.JobID
	}
	jobs, err := b.store.LockReportedJobs(ctx, b.tx, ids)
	if err != nil {
		return err
	}
	byID := make(map[uuid.UUID]*store.ReportedJob, len(jobs))
	for i := range jobs {
		byID[jobs[i].ID] = &jobs[i]
	}
	copies := make(map[uuid.UUID][]string) // so that a payload is read once
	for _, r := range b.reports {
		r.attach(byID[r.JobID])
		if r.Result == Ignored || r.Authenticated || !r.copy {
			continue
		}
		if _, read := copies[r.JobID]; !read {
			payload, err := b.store.ReportedPayload(ctx, b.tx, r.job)
			if err != nil {
				return err
			}
			copies[r.JobID] = suppression.Copies(payload)
		}
		if !slices.ContainsFunc(copies[r.JobID], func(cc string) bool { return address.Canonical(r.Channel, cc) == r.Address }) {
			r.Result = Ignored
		}
	}
	b.reports = slices.DeleteFunc(b.reports, func(r *Report) bool { return r.Result == Ignored })
	return nil
}

// attach links the report to its job, which may be nil, and decides which of the job's addresses it is about.
func (r *Report) attach(job *store.ReportedJob) {
	switch {
	case !r.Authenticated && (job == nil || job.Erased || r.Address == "" || r.Kind == restarted):
		r.Result = Ignored
	case job == nil:
		r.JobID = uuid.Nil
	case !r.allows(job.Tenant):
		r.Result = Ignored
	default:
		r.job, r.Channel, r.Address = job, job.Channel, address.Canonical(job.Channel, r.Address)
		recipient := address.Canonical(job.Channel, job.Recipient)
		if r.Address == "" || address.Same(r.Address, recipient) {
			r.Address = recipient
		}
		// If the recipient is a user ID that the provider resolves, an authenticated report names its address.
		r.copy = r.Address != recipient && (!r.Authenticated || strings.Contains(recipient, "@"))
	}
}
