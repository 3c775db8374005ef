package delivery

import (
	"context"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/store"
)

// batch is the reports of one transaction. Each step removes those that need no further work.
type batch struct {
	store   *store.Store
	tx      store.Querier
	reports []*Report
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
// notifications, reports, suppressions, counts.
func Record(ctx context.Context, s *store.Store, tx store.Querier, reports []Report) error {
	b := newBatch(s, tx, reports)
	steps := []func(context.Context) error{b.begin, b.settle, b.match, b.attach, b.insert, b.suppress, b.updateJobs, b.count}
	for _, step := range steps {
		if err := step(ctx); err != nil || len(b.reports) == 0 {
			return err
		}
	}
	return nil
}

// begin sets keys and times. ReceivedAt follows the order of the batch, to break ties.
func (b *batch) begin(ctx context.Context) error {
	now, err := b.store.BeginReports(ctx, b.tx, slices.ContainsFunc(b.reports, (*Report).isKeyword))
	for i, r := range b.reports {
		if r.rematch {
			continue
		}
		r.Key, r.ReceivedAt = r.eventKey(), now.Add(time.Duration(i)*time.Microsecond)
		if r.At.IsZero() || r.At.After(now) {
			r.At = now
		}
	}
	return err
}

// settle makes the proven jobs SENT. A processing job is left to its worker, which usually records a success a moment
// later, and its report is marked for a recheck.
func (b *batch) settle(ctx context.Context) error {
	proofs := make(map[uuid.UUID][]*Report)
	var ids []uuid.UUID
	for _, r := range b.reports {
		if !r.proves() {
			continue
		}
		if proofs[r.JobID] = append(proofs[r.JobID], r); len(proofs[r.JobID]) == 1 {
			ids = append(ids, r.JobID)
		}
	}
	if len(ids) == 0 {
		return nil
	}
	open, err := b.store.Unsettled(ctx, b.tx, ids)
	if err != nil {
		return err
	}
	var settlements []store.Settlement
	for _, job := range open {
		proofs[job.ID] = slices.DeleteFunc(proofs[job.ID], func(r *Report) bool { return !r.allows(job.Tenant) })
		if len(proofs[job.ID]) == 0 {
			continue
		}
		first := proofs[job.ID][0]
		if first.recheck = true; !job.Processing {
			settlements = append(settlements, store.Settlement{ID: job.ID, ProviderID: first.ProviderID})
		}
	}
	settled, err := b.store.Settle(ctx, b.tx, settlements)
	for _, id := range settled {
		proofs[id][0].Settled, proofs[id][0].recheck = true, false
	}
	return err
}

// insert stores the reports and removes the duplicates from the batch.
func (b *batch) insert(ctx context.Context) error {
	rows := make([]store.Report, len(b.reports))
	for i, r := range b.reports {
		rows[i] = r.row()
		r.Key = rows[i].Key
	}
	inserted, err := b.store.InsertReports(ctx, b.tx, rows)
	for _, r := range b.reports {
		if !inserted[r.ReportID] {
			r.Result = Duplicate
		}
		delete(inserted, r.ReportID)
	}
	// A rematched duplicate must still narrow its suppression.
	b.reports = slices.DeleteFunc(b.reports, func(r *Report) bool { return r.Result == Duplicate && !r.rematch })
	return err
}

// count updates the rates. Like the vendors' rates, they exclude soft bounces.
func (b *batch) count(ctx context.Context) error {
	var counts []store.ReportCounts
	for _, r := range b.reports {
		if r.Channel == "" || r.counted || r.Result != Stored {
			continue
		}
		i := slices.IndexFunc(counts, func(c store.ReportCounts) bool { return c.Channel == r.Channel })
		if i < 0 {
			i, counts = len(counts), append(counts, store.ReportCounts{Channel: r.Channel})
		}
		counts[i].Expected = counts[i].Expected || r.proves()
		switch r.Kind {
		case delivered:
			counts[i].Delivered++
		case bounced:
			counts[i].Bounced++
		case complained:
			counts[i].Complained++
		}
	}
	return b.store.CountReports(ctx, b.tx, counts)
}
