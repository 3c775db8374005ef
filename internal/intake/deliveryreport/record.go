package deliveryreport

import (
	"context"
	"maps"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// batch is the reports of one transaction. Each step removes those that need no further work.
type batch struct {
	store       *store.Store
	tx          store.Querier
	reports     []*Report
	changedJobs []uuid.UUID // the jobs whose effect or delivery state may have changed, and that may have fallbacks
	rules       store.Rules
}

func newBatch(s *store.Store, tx store.Querier, reports []Report) *batch {
	b := &batch{store: s, tx: tx, reports: make([]*Report, len(reports))}
	for i := range reports {
		b.reports[i] = &reports[i]
	}
	return b
}

// Record applies reports in tx and sets their results. It changes them, so a retry needs a fresh copy.
//
// The steps lock rows in this order, and each table in key order: queue rows and outcomes (skipping locked ones),
// notifications, reports, suppressions, counts, fallbacks.
func Record(ctx context.Context, s *store.Store, tx store.Querier, reports []Report) error {
	b := newBatch(s, tx, reports)
	steps := []func(context.Context) error{
		b.begin,
		b.settle,
		b.match,
		b.attach,
		b.markPurged,
		b.insert,
		b.suppress,
		b.updateJobs,
		b.countBounces,
		b.countReports,
	}

	for _, step := range steps {
		if len(b.reports) == 0 {
			break
		}
		if err := step(ctx); err != nil {
			return err
		}
	}

	return b.conclude(ctx)
}

// conclude applies what depends on the stored reports: drops, and the decisions on fallbacks.
func (b *batch) conclude(ctx context.Context) error {
	drops := make(map[uuid.UUID]bool)
	for _, r := range b.reports {
		if r.disprovesSend() {
			drops[r.JobID] = true
		}
	}

	if err := b.store.DropAttempts(ctx, b.tx, slices.Collect(maps.Keys(drops))); err != nil {
		return err
	}

	return b.store.SettleFallbacksOf(ctx, b.tx, b.changedJobs...)
}

// begin sets keys and times. ReceivedAt follows the order of the batch, to break ties.
func (b *batch) begin(ctx context.Context) error {
	anyReversible := slices.ContainsFunc(b.reports, (*Report).isReversible)
	now, rules, err := b.store.BeginReports(ctx, b.tx, anyReversible)
	if err != nil {
		return err
	}
	b.rules = rules

	for i, r := range b.reports {
		if r.wasUnmatched {
			continue
		}

		r.Key = r.eventKey()
		r.ReceivedAt = now.Add(time.Duration(i) * time.Microsecond)
		if r.At.IsZero() || r.At.After(now) {
			r.At = now
		}
	}

	return nil
}

// settle settles the proven jobs. A processing job is left to its worker, which usually records a success a moment later,
// and its report is marked for a recheck.
func (b *batch) settle(ctx context.Context) error {
	evidence := make(map[uuid.UUID][]*Report)
	for _, r := range b.reports {
		if r.provesSend() || r.disprovesSend() {
			evidence[r.JobID] = append(evidence[r.JobID], r)
		}
	}

	if len(evidence) == 0 {
		return nil
	}

	open, err := b.store.Unsettled(ctx, b.tx, slices.Collect(maps.Keys(evidence)))
	if err != nil {
		return err
	}

	// Keep one proof for each job. It stays marked for a recheck unless Settle applies it below.
	proofs := make(map[uuid.UUID]*Report)
	var settlements []store.Settlement
	for _, job := range open {
		for _, r := range evidence[job.ID] {
			if !r.allowsTenant(job.Tenant) {
				continue
			}

			switch {
			case r.disprovesSend():
				r.needsRecheck = job.Processing
			case proofs[job.ID] == nil:
				proofs[job.ID] = r
				r.needsRecheck = true
			}
		}

		if proof := proofs[job.ID]; proof != nil && !job.Processing {
			settlements = append(settlements, store.Settlement{ID: job.ID, ProviderID: proof.ProviderID})
		}
	}

	proven, sent, err := b.store.Settle(ctx, b.tx, settlements)
	if err != nil {
		return err
	}

	for _, id := range proven {
		proofs[id].Settled = slices.Contains(sent, id)
		proofs[id].needsRecheck = false
	}
	b.changedJobs = append(b.changedJobs, proven...)
	return nil
}

// insert stores the reports and removes the duplicates from the batch.
func (b *batch) insert(ctx context.Context) error {
	stored := slices.DeleteFunc(slices.Clone(b.reports), func(r *Report) bool { return r.purged })
	rows := make([]store.Report, len(stored))
	for i, r := range stored {
		rows[i] = r.row()
		r.Key = rows[i].Key
	}

	inserted, err := b.store.InsertReports(ctx, b.tx, rows)
	if err != nil {
		return err
	}

	for _, r := range stored {
		if !inserted[r.ReportID] {
			r.Result = Duplicate
		}

		// A second report with the same ID in this batch is a duplicate too.
		delete(inserted, r.ReportID)
	}

	// A rematched duplicate must still narrow its suppression.
	b.reports = slices.DeleteFunc(b.reports, func(r *Report) bool { return r.Result == Duplicate && !r.wasUnmatched })
	return nil
}

// countBounces notes whose jobs had a hard bounce or a complaint, so that Health knows which rates to check.
func (b *batch) countBounces(ctx context.Context) error {
	counts := make(map[store.Source]store.BounceCounts)
	for _, r := range b.reports {
		if r.Kind != notifyqtype.ReportBounced && r.Kind != notifyqtype.ReportComplained {
			continue
		}
		if !r.isAboutRecipient() || r.Result != Stored {
			continue
		}

		source := store.Source{
			Tenant:   r.job.Tenant,
			Channel:  r.job.Channel,
			Group:    r.job.Group,
			Category: r.job.Category,
		}

		c := counts[source]
		c.Source = source
		if r.Kind == notifyqtype.ReportBounced {
			c.Bounced++
			c.AccountBounced += r.accountCount()
		} else {
			c.Complained++
			c.AccountComplained += r.accountCount()
		}

		c.Include(r.JobID)
		counts[source] = c
	}

	return b.store.CountBounces(ctx, b.tx, slices.Collect(maps.Values(counts)))
}

// countReports updates the hourly counts. Soft bounces are counted apart, because the vendors' rates exclude them.
func (b *batch) countReports(ctx context.Context) error {
	var counts []store.ReportCounts
	for _, r := range b.reports {
		if r.Channel == "" || r.counted || r.Result != Stored {
			continue
		}

		i := slices.IndexFunc(counts, func(c store.ReportCounts) bool { return c.Channel == r.Channel })
		if i < 0 {
			i = len(counts)
			counts = append(counts, store.ReportCounts{Channel: r.Channel})
		}

		counts[i].Expected = counts[i].Expected || r.provesSend()
		switch r.Kind {
		case notifyqtype.ReportDelivered:
			counts[i].Delivered++
			counts[i].AccountDelivered += r.accountCount()
		case notifyqtype.ReportBounced:
			counts[i].Bounced++
			counts[i].AccountBounced += r.accountCount()
		case notifyqtype.ReportSoftBounced:
			counts[i].SoftBounced++
		case notifyqtype.ReportComplained:
			counts[i].Complained++
			counts[i].AccountComplained += r.accountCount()
		default: // the other kinds are not counted
		}
	}

	return b.store.CountReports(ctx, b.tx, counts)
}
