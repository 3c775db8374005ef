package forward

// Deleting a job frees its idempotency key, so the key alone cannot stop a replay. A request is therefore refused if it is so old
// that retention or a purge may have deleted its job. A request that is younger than its key's job makes retention keep that job.

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/store"
)

// maxClockLead is how long before its writtenAt a request may be stored. A purge takes longer, so it always ends after the
// writtenAt of the jobs that it deletes.
const maxClockLead = 5 * time.Second

var errClockAhead = errors.New("forward: the request was written in the future; synchronize the clocks of the service and the database")

// checkArrival returns for each request what its job needs to know, and the state from which that follows.
func (r *Receiver) checkArrival(ctx context.Context, batch []received) ([]action.Forwarded, []store.ForwardedState, error) {
	maxAge, err := r.maxAge(ctx)
	if err != nil {
		return nil, nil, err
	}

	keys := make([]store.ForwardedKey, len(batch))
	for i := range batch {
		keys[i] = store.ForwardedKey{
			Tenant:   batch[i].Tenant,
			Key:      batch[i].IdempotencyKey,
			Category: batch[i].Category,
			Group:    batch[i].Group,
		}
	}

	states, err := r.base.Store.ForwardedStates(ctx, r.base.Pool, keys)
	if err != nil {
		return nil, nil, err
	}

	missed, err := r.keepRepeated(ctx, batch, states)
	if err != nil {
		return nil, nil, err
	}

	details := make([]action.Forwarded, len(batch))
	for i := range batch {
		details[i] = action.Forwarded{
			Trace:          batch[i].trace,
			WrittenAt:      batch[i].writtenAt,
			GroupCancelled: store.CancellationCovers(states[i].CancelledAt, batch[i].writtenAt),
			Transit:        batch[i].dueFor(states[i].Now),
			Refusal:        batch[i].checkFresh(&states[i], maxAge),
		}
		if missed[states[i].JobID] {
			details[i].Refusal = errJobChanged
		}
	}
	return details, states, nil
}

func (r *request) dueFor(now time.Time) time.Duration {
	return max(min(now.Sub(r.writtenAt), now.Sub(r.SendAt)), 0)
}

func (r *request) checkFresh(state *store.ForwardedState, maxAge time.Duration) error {
	age := state.Now.Sub(r.writtenAt)

	switch {
	case state.JobID != uuid.Nil: // its job may be deleted before the insert
		return notifyq.ErrKeyReused
	case state.Purging:
		return notifyq.ErrTenantPurging
	case r.writtenAt.Before(state.PurgedAt):
		return invalid("body.writtenAt", "must be after the tenant's last purge")
	case age.Abs() > maxAge-maxClockLead:
		return invalid("body.writtenAt", fmt.Sprintf("must be within %v of now, which is MaxAge or the retention of jobs", maxAge))
	case !r.ExpiresAt.IsZero() && !r.ExpiresAt.After(state.Now):
		return invalid("ExpiresAt", "must be after the request arrives, but it has expired")
	case r.ExpiresAt.IsZero() && state.ExpireAfter > 0 && r.dueFor(state.Now) >= state.ExpireAfter:
		return invalid("body.writtenAt", "must be within the ExpireAfter of the category's policy, but the request has expired")
	case age < -maxClockLead:
		return errClockAhead
	}
	return nil
}

var errJobChanged = errors.New("forward: the job with the request's key has just been redriven or deleted")

// keepRepeated restarts the retention of the jobs that had finished when a request repeated their key. Otherwise, that request
// could still be fresh after its job is deleted. It returns the jobs that it was too late for.
func (r *Receiver) keepRepeated(ctx context.Context, batch []received, states []store.ForwardedState) (map[uuid.UUID]bool, error) {
	var repetitions []store.Repetition
	missed := make(map[uuid.UUID]bool)
	for i, state := range states {
		otherTenant := r.base.Tenant != nil && *r.base.Tenant != batch[i].Tenant
		if otherTenant || state.KeptSince.IsZero() {
			continue
		}

		// A wrong clock must not keep a job forever. The database rounds to microseconds.
		ahead := min(batch[i].writtenAt.Sub(state.Now), r.cfg.MaxAge)
		writtenAt := state.Now.Add(ahead).Truncate(time.Microsecond)
		if writtenAt.After(state.KeptSince) {
			repetitions = append(repetitions, store.Repetition{JobID: state.JobID, WrittenAt: writtenAt})
			missed[state.JobID] = true
		}
	}

	kept, err := r.base.Store.RecordRepetitions(ctx, r.base.Pool, repetitions)
	if err != nil {
		return nil, err
	}

	for _, id := range kept {
		delete(missed, id)
	}
	return missed, nil
}

// retention caches the shortest retention of jobs among the workers.
type retention struct {
	shortest atomic.Int64 // a time.Duration; 0 if jobs are kept
	readAt   atomic.Pointer[time.Time]
}

const workersCacheTime = 10 * time.Second

// maxAge returns the age from which requests are refused. It also tells the workers how long groups must keep their cancellations.
func (r *Receiver) maxAge(ctx context.Context) (time.Duration, error) {
	now := time.Now()
	if last := r.retention.readAt.Load(); last == nil || now.Sub(*last) > workersCacheTime {
		shortest, known, err := r.base.Store.ShortestRetention(ctx, r.base.Pool)
		if err != nil {
			return 0, err
		}

		if err := r.base.Store.KeepCancellations(ctx, r.base.Pool, r.cfg.MaxAge); err != nil {
			return 0, err
		}

		if known { // otherwise the workers may be restarting
			r.retention.shortest.Store(int64(shortest))
		}
		r.retention.readAt.Store(&now)
	}

	if shortest := time.Duration(r.retention.shortest.Load()); shortest > 0 {
		return min(r.cfg.MaxAge, shortest), nil
	}
	return r.cfg.MaxAge, nil
}
