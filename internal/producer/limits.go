package producer

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// isLimited reports whether the tenant had scheduling limits when it last scheduled. This affects only speed.
func (p *Producer) isLimited(tenant string) bool {
	if tenant == "" {
		return false
	}

	_, ok := p.limitedTenants.Load(tenant)
	return ok
}

// checkLimits checks the limits of a tenant that is known to have some, because an unchecked insert would store nothing.
// It looks for replays only if some job may not fit.
func (b *Batch) checkLimits(ctx context.Context, tx store.Querier) error {
	if len(b.jobs) == 0 || !b.producer.isLimited(b.jobs[0].Tenant) {
		return nil
	}
	if tx != nil && b.producer.cfg.Store.InsertChecksLimits(b.jobs) {
		return nil
	}

	limits, err := b.schedulingLimits(ctx, tx, b.allPositions())
	if err != nil {
		return err
	}

	for i := range b.jobs {
		job := &b.jobs[i]
		limit := limits[job.Tenant]
		clearlyFits := limit != nil && limit.Fault(job) == 0 && limit.RoomFor(job) > b.scarceRoom()
		if !clearlyFits {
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
	return 2 * len(b.jobs) // each job may have a fallback
}

// admit checks the times and backlogs of the jobs at the given positions, whose keys are unused. It keeps the jobs that
// may be inserted. If a backlog has too little room, the earlier requests get it.
func (b *Batch) admit(ctx context.Context, tx store.Querier, unused []int, existing []store.ExistingJob) error {
	limits, err := b.lockedLimits(ctx, tx, unused)
	if err != nil {
		return err
	}

	type jobKey struct{ tenant, key string }
	counted := make(map[jobKey]bool)    // requests with the same key need room only once
	capErrors := make(map[string]error) // by tenant
	full := &Batch{producer: b.producer, results: b.results}
	var admitted []int

	slices.SortFunc(unused, func(i, j int) int { return cmp.Compare(b.indexes[i], b.indexes[j]) })
	for _, i := range unused {
		job := &b.jobs[i]
		result := &b.results[b.indexes[i]]
		limit := limits[job.Tenant]

		result.Err = b.producer.timeError(job, existing[i].Fault, limit)
		if result.Err != nil {
			continue
		}
		if job.OverCap {
			if capErrors[job.Tenant] == nil {
				capErrors[job.Tenant] = b.producer.cfg.Store.CapReached(ctx, b.querier(tx), store.CapContentBytes, job.Tenant)
			}
			result.Err = capErrors[job.Tenant]
			continue
		}

		key := jobKey{tenant: job.Tenant, key: job.Key}
		if limit != nil && !counted[key] {
			result.Err = b.producer.takeRoom(job, limit)
			if result.Err != nil {
				full.add(*job, b.indexes[i])
				continue
			}
			counted[key] = true
		}

		job.LimitsChecked = true
		admitted = append(admitted, i)
	}
	b.keepPositions(admitted)

	if len(full.jobs) == 0 {
		return nil
	}
	return full.resolveReplays(ctx, tx) // the same request may have taken the last room since the keys were read
}

// takeRoom counts a job and its fallback against their tenant's backlog, or returns why there is no room.
func (p *Producer) takeRoom(job *store.NewJob, limits *store.SchedulingLimits) error {
	switch {
	case limits.Moved:
		return notifyqtype.ErrTenantMoved
	case limits.Purging:
		return notifyqtype.ErrTenantPurging
	case job.GroupCancelled:
		return nil
	case limits.RoomFor(job) <= 0:
		return p.cfg.ErrBacklogFull
	}

	for range job.WithFallback {
		limits.Room--
	}
	return nil
}

// lockedLimits is like schedulingLimits, but counts nearly full backlogs under their locks.
func (b *Batch) lockedLimits(ctx context.Context, tx store.Querier, positions []int) (map[string]*store.SchedulingLimits, error) {
	limits, err := b.schedulingLimits(ctx, tx, positions)
	if err != nil {
		return nil, err
	}

	if recount := b.lockBacklogs(ctx, limits); recount {
		return b.schedulingLimits(ctx, tx, positions)
	}
	return limits, nil
}

// schedulingLimits reads the limits for the jobs at the given positions, and remembers which tenants have any. After an
// error, it forgets the tenants that were not read.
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
	limits, err := b.producer.cfg.Store.SchedulingLimits(ctx, b.querier(tx), tenants, b.scarceRoom()+2)
	for _, tenant := range tenants {
		if limits[tenant] != nil {
			b.producer.limitedTenants.LoadOrStore(tenant, make(backlogLock, 1))
		} else {
			b.producer.limitedTenants.Delete(tenant)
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

	byRequest = slices.DeleteFunc(byRequest, func(j *store.NewJob) bool { return j == nil })
	if err := b.producer.cfg.Store.MarkOverCap(ctx, tx, byRequest); err != nil {
		return nil, err
	}

	fit := &Batch{}
	for i, index := range b.indexes {
		if !b.jobs[i].OverCap {
			fit.add(b.jobs[i], index)
		}
	}
	return fit, nil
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

	// Lock only once. A later round would otherwise wait for the locks that this batch holds.
	b.mayWait = false

	ctx, cancel := context.WithTimeout(ctx, maxBacklogWait)
	defer cancel()

	// All batches lock in the same order, so that two cannot wait for each other.
	for _, tenant := range slices.Sorted(maps.Keys(limits)) {
		found, _ := b.producer.limitedTenants.Load(tenant)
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
func (b *Batch) mayFill(tenant string, limits *store.SchedulingLimits) bool {
	for i := range b.jobs {
		room := limits.RoomFor(&b.jobs[i])
		nearlyFull := room > 0 && room <= nearlyFullBatches*len(b.jobs)
		if b.jobs[i].Tenant == tenant && nearlyFull {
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
func (p *Producer) timeError(job *store.NewJob, fault store.Fault, limits *store.SchedulingLimits) error {
	horizon := p.cfg.Horizon
	if limits != nil {
		fault = limits.Fault(job)
		horizon = limits.Horizon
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
