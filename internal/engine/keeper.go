package engine

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/store"
)

// keeper renews the leases of jobs that are waiting to start or to be recorded, and of deliveries that may outlast
// their leases (see outlast.go). Other deliveries need a renewal only if the machine was suspended or its wall clock
// jumped. A delivery that lost its lease during a suspend runs until its deadline, and its outcome is discarded.
type keeper struct {
	e    *Engine
	kick chan struct{} // capacity 1; signals that recording is failing or leases may have expired
}

func newKeeper(e *Engine) *keeper { return &keeper{e: e, kick: make(chan struct{}, 1)} }

// hurry triggers an immediate renewal. It includes all unrecorded jobs, whose leases may be nearly expired.
func (k *keeper) hurry() {
	select {
	case k.kick <- struct{}{}:
	default:
	}
}

// renewBatch bounds one renewal.
const renewBatch = 500

func (k *keeper) loop(ctx context.Context) {
	ticker := time.NewTicker(min(max(k.e.cfg.Lease/8, 20*time.Millisecond), 10*time.Second))
	defer ticker.Stop()
	for {
		hurried := false
		select {
		case <-ctx.Done():
			return
		case <-k.kick:
			hurried = true
		case <-ticker.C:
		}
		now := time.Now()
		due := k.e.board.pick(func(j *Job) bool {
			return j.needsRenewal(now) || (hurried && j.state == ended)
		})
		for len(due) > 0 && ctx.Err() == nil {
			n := min(renewBatch, len(due))
			renewed, err := k.renew(ctx, due[:n], k.e.cfg.Store.Renew)
			if err != nil {
				k.e.log.Warn("worker.renew_failed", "jobs", len(due), "error", store.Describe(err))
				break
			}
			k.e.board.confirmLeases(due[:n], renewed)
			due = due[n:]
		}
	}
}

type renewal func(ctx context.Context, pool *pgxpool.Pool, claims store.Claims, d time.Duration) (store.Renewed, error)

// renew extends leases with the given statement and returns the jobs that were renewed.
func (k *keeper) renew(ctx context.Context, jobs []*Job, statement renewal) (map[*Job]bool, error) {
	byClaim := make(map[store.Claim]*Job, len(jobs))
	var claims store.Claims
	for _, j := range jobs {
		j.moved.Store(true)
		byClaim[store.Claim{ID: j.ID, Token: j.Token}] = j
		claims.Add(j.ID, j.Token)
	}
	ctx, cancel := k.e.call(ctx)
	defer cancel()
	sent := time.Now()
	done, err := statement(ctx, k.e.cfg.Pool, claims, k.e.cfg.Lease)
	if err != nil {
		return nil, err
	}
	renewed := make([]*Job, 0, done.Len())
	ok := make(map[*Job]bool, done.Len())
	for i := range done.Len() {
		j := byClaim[store.Claim{ID: done.IDs[i], Token: done.Tokens[i]}]
		renewed = append(renewed, j)
		ok[j] = true
	}
	k.e.board.renewed(renewed, done.ExpiresAfter, sent, k.e.cfg.Lease)
	return ok, nil
}
