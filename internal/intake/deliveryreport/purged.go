package deliveryreport

import (
	"context"
	"slices"

	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// markPurged keeps late reports from storing data that a purge has deleted. It removes them from the batch, except those
// that change an opt-out, which must still apply if the tenant returns.
func (b *batch) markPurged(ctx context.Context) error {
	if !b.rules.Has(store.RuleTenantLimits) { // every purge leaves a row of limits
		return nil
	}

	var tenants []string
	for _, r := range b.reports {
		if r.job == nil && r.tenant() != nil {
			tenants = append(tenants, *r.tenant())
		}
	}

	purges, err := b.store.Purges(ctx, b.tx, tenants...)
	if err != nil {
		return err
	}

	for _, p := range purges {
		data, err := b.store.TenantData(ctx, b.tx, p.Tenant)
		if err != nil {
			return err
		}

		// A tenant that has jobs after its purge has returned. Only reports about its earlier jobs then count as purged.
		returned := !store.IsPurging(p) && data[p.Tenant]&store.HasJobs != 0
		for _, r := range b.reports {
			if r.job == nil && r.tenant() != nil && *r.tenant() == p.Tenant {
				beforePurge := r.owner != nil && !r.owner.FinishedAt.IsZero() && r.owner.FinishedAt.Before(p.FinishedAt)
				r.purged = !returned || beforePurge
			}
		}
	}

	b.reports = slices.DeleteFunc(b.reports, (*Report).dropIfPurged)
	return nil
}

// dropIfPurged reports whether the report needs no further work.
func (r *Report) dropIfPurged() bool {
	if !r.purged {
		return false
	}

	r.Events = false
	r.counted = true // without its row, a duplicate would be counted again
	if r.Kind != notifyqtype.ReportComplained && !r.isReversible() {
		r.Result = Ignored
	}
	return r.Result == Ignored
}
