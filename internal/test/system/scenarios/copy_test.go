package scenarios

import (
	"context"
	"errors"
	"math/rand/v2"
	"slices"
)

// addCopy moves the database before one run of some scripts. It has its own random numbers, so the other steps stay the same.
func addCopy(s script, seed uint64) script {
	random := rand.New(rand.NewPCG(seed, 123))

	var runs []int
	for i := range s {
		if s[i].verb == "run" {
			runs = append(runs, i)
		}
	}
	if len(runs) == 0 || random.IntN(3) > 0 {
		return s
	}

	return slices.Insert(s, runs[random.IntN(len(runs))], newStep("copy"))
}

// copyDatabase lets workers run on a copy, which must send nothing, and then releases it. For the invariants, that run is a pause
// of every job.
func (r *runner) copyDatabase(ctx context.Context, s step) error {
	if err := r.finishRun(ctx); err != nil {
		return err
	}
	if len(r.current().all("allow")) > 0 { // such a worker may hold nothing
		return nil
	}

	if _, err := r.db.Pool.Exec(ctx, r.qualify("insert into @database_origins values (1, 1)")); err != nil {
		return err
	}

	r.mu.Lock()
	r.publish(append(slices.Clone(r.settings), s))
	r.mu.Unlock()

	requests := r.webhookRequests()
	if err := r.run(ctx, s); err != nil {
		return err
	}
	if r.webhookRequests() > requests {
		return errors.New("the copy has called a tenant's endpoint")
	}
	r.runs[len(r.runs)-1].webhooksComplete = false

	r.drop(func(setting step) bool { return setting.verb == s.verb })
	return r.app.ReleaseCopy(ctx, op)
}

func (r *runner) webhookRequests() (n int) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, e := range r.endpoints {
		n += len(e.requests)
	}
	return n
}
