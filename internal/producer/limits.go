package producer

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/notifyq/notifyq/internal/store"
)

// isLimited reports whether the tenant had scheduling limits when it last scheduled. This affects only speed.
func (p *Producer) isLimited(tenant string) (ok bool) {
	if tenant != "" {
		_, ok = p.limitedTenants.Load(tenant)
	}
	return ok
}

// checkLimits precedes an insert that would store nothing because its tenant has limits. If all jobs clearly fit, it does
// not matter which of them are replays.
func (b *Batch) checkLimits(ctx context.Context, tx store.Querier) error {
	if len(b.jobs) == 0 || !b.p.isLimited(b.jobs[0].Tenant) || (tx != nil && b.p.cfg.Store.InsertChecksLimits(b.jobs)) {
		return nil
	}

	all := make([]int, len(b.jobs))
	for i := range all {
		all[i] = i
	}

	limits, err := b.schedulingLimits(ctx, tx, all)
	if err != nil {
		return err
	}

	for i := range b.jobs {
		job := &b.jobs[i]
		if l := limits[job.Tenant]; l == nil || l.Fault(job) != 0 || l.RoomFor(job) <= b.scarceRoom() {
			return b.resolveExisting(ctx, tx)
		}
	}

	for i := range b.jobs {
		b.jobs[i].LimitsChecked = true
	}
	return nil
}

// scarceRoom is the room in a backlog up to which the exact amount matters.
func (b *Batch) scarceRoom() int {
	if b.mayWait {
		return nearlyFullBatches * len(b.jobs)
	}
	return 2 * len(b.jobs) // with fallbacks
}

// admit checks the times and backlogs of the jobs at the given positions, whose keys are unused. It keeps the jobs that
// may be inserted. If a backlog has too little room, the earlier requests get it.
func (b *Batch) admit(ctx context.Context, tx store.Querier, unused []int, existing []store.ExistingJob) error {
	limits, err := b.schedulingLimits(ctx, tx, unused)
	if err == nil && b.lockBacklogs(ctx, limits) {
		limits, err = b.schedulingLimits(ctx, tx, unused)
	}
	if err != nil {
		return err
	}

	slices.SortFunc(unused, func(i, j int) int { return cmp.Compare(b.indexes[i], b.indexes[j]) })
	var admitted []int
	counted := make(map[[2]string]bool)
	full := &Batch{p: b.p, results: b.results}

	for _, i := range unused {
		job := &b.jobs[i]
		result := &b.results[b.indexes[i]]
		l := limits[job.Tenant]
		key := [2]string{job.Tenant, job.Key}

		switch result.Err = b.p.timeError(job, existing[i].Fault, l); {
		case result.Err != nil:
			continue
		case job.OverCap:
			result.Err = &store.CapError{Cap: store.CapContentBytes}
			continue
		case l == nil || counted[key]:
		case l.RoomFor(job) <= 0:
			result.Err = b.p.cfg.ErrBacklogFull
			if l.Purging {
				result.Err = store.ErrTenantPurging
			}
			full.add(*job, b.indexes[i])
			continue
		default:
			counted[key] = true
			for range job.WithFallback {
				l.Room--
			}
		}

		job.LimitsChecked = true
		admitted = append(admitted, i)
	}

	b.keep(admitted)
	if len(full.jobs) == 0 {
		return nil
	}

	return full.replay(ctx, tx) // the same request may have taken the last room since the keys were read
}

func (b *Batch) schedulingLimits(ctx context.Context, tx store.Querier, positions []int) (map[string]*store.SchedulingLimits, error) {
	var tenants []string
	for _, i := range positions {
		if tenant := b.jobs[i].Tenant; tenant != "" {
			tenants = append(tenants, tenant)
		}
	}

	if len(tenants) == 0 {
		return nil, nil
	}

	slices.Sort(tenants)
	tenants = slices.Compact(tenants)
	limits, err := b.p.cfg.Store.SchedulingLimits(ctx, b.querier(tx), tenants, b.scarceRoom()+2)
	for _, tenant := range tenants {
		if limits[tenant] != nil {
			b.p.limitedTenants.LoadOrStore(tenant, make(backlogLock, 1))
		} else {
			b.p.limitedTenants.Delete(tenant)
		}
	}

	return limits, err
}

// withinCaps returns the jobs whose contents their tenants may store. The others are refused by admit, unless they are replays.
func (b *Batch) withinCaps(ctx context.Context, tx store.Querier) (*Batch, error) {
	byRequest := make([]*store.NewJob, len(b.results))
	for i, index := range b.indexes {
		byRequest[index] = &b.jobs[i]
	}

	err := b.p.cfg.Store.MarkOverCap(ctx, tx, slices.DeleteFunc(byRequest, func(j *store.NewJob) bool { return j == nil }))
	fit := &Batch{}
	for i, index := range b.indexes {
		if !b.jobs[i].OverCap {
			fit.add(b.jobs[i], index)
		}
	}
	return fit, err
}

// backlogLock keeps a client's concurrent batches from each using the same room in a tenant's backlog.
type backlogLock chan struct{}

const (
	// nearlyFullBatches is the room, in batches, below which they are stored one at a time.
	nearlyFullBatches = 64
	// maxBacklogWait is needed because the lock's holder may be waiting for a key in an application's transaction.
	maxBacklogWait = 5 * time.Second
)

// lockBacklogs locks the backlogs that are nearly full, and reports whether they must be counted again.
func (b *Batch) lockBacklogs(ctx context.Context, limits map[string]*store.SchedulingLimits) (recount bool) {
	if !b.mayWait || len(limits) == 0 {
		return false
	}

	b.mayWait = false
	ctx, cancel := context.WithTimeout(ctx, maxBacklogWait)
	defer cancel()

	for _, tenant := range slices.Sorted(maps.Keys(limits)) {
		found, _ := b.p.limitedTenants.Load(tenant)
		lock, ok := found.(backlogLock)
		if !ok || !b.mayFill(tenant, limits[tenant]) {
			continue
		}

		select {
		case lock <- struct{}{}:
			b.locks = append(b.locks, lock)
		case <-ctx.Done():
			return true
		}
	}

	return len(b.locks) > 0
}

// mayFill reports whether one of the tenant's jobs fits into a backlog that is nearly full for its priority.
func (b *Batch) mayFill(tenant string, l *store.SchedulingLimits) bool {
	for i := range b.jobs {
		if room := l.RoomFor(&b.jobs[i]); b.jobs[i].Tenant == tenant && room > 0 && room <= nearlyFullBatches*len(b.jobs) {
			return true
		}
	}
	return false
}

func (b *Batch) unlockBacklogs() {
	for _, lock := range b.locks {
		<-lock
	}
}

// timeError validates a job's times. fault applies if its tenant has no limits.
func (p *Producer) timeError(job *store.NewJob, fault store.Fault, l *store.SchedulingLimits) error {
	horizon := p.cfg.Horizon
	if l != nil {
		fault = l.Fault(job)
		horizon = l.Horizon
	}

	switch {
	case fault == store.FaultExpiry:
		return p.cfg.Invalid("ExpiresAt", "must be after the due time")
	case fault != store.FaultHorizon:
		return nil
	case job.SendAt.IsZero():
		return p.cfg.Invalid("Delay", "must be at most "+horizonText(horizon))
	}

	return p.cfg.Invalid("SendAt", "must be at most "+horizonText(horizon)+" ahead")
}

func horizonText(d time.Duration) string {
	const day = 24 * time.Hour
	n := d / time.Second
	unit := "second"
	if d%day == 0 {
		n = d / day
		unit = "day"
	}
	if n != 1 {
		unit += "s"
	}

	return fmt.Sprintf("%d %s", int64(n), unit)
}
