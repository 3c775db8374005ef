package scenarios

import (
	"context"
	"fmt"
	"slices"
	"testing"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
)

// deletableTables hold jobs, or what jobs wait for.
var deletableTables = []string{
	"notifications", "notification_queue", "notification_outcomes", "groups", "category_usage",
	"notification_attempts", "rate_limit_reservations", "category_policies", "channel_states", "tenant_limits", "delivery_reports",
}

func TestSystemDeletedRows(t *testing.T) {
	t.Parallel()
	db := dbtest.New(t)

	for seed := range level.Size(4, 12*len(deletableTables)) {
		// Cut the script short, so that jobs are still waiting.
		s := generate(uint64(seed))
		table := deletableTables[seed%len(deletableTables)]
		s = append(s[:len(s)*2/3], newStep("delete-rows table=%s every=%d", table, 3-seed%3))

		if l, found := play(t.Context(), db, s); len(found) > 0 {
			t.Errorf("seed %d: %v\n\n%v\n%v", seed, found, s, l)
		}
	}
}

// damage is the state after a script has deleted rows with SQL. The ledger's invariants no longer apply.
type damage struct {
	earlierCalls int
	known        []uuid.UUID
	queued       []uuid.UUID // whole jobs that had not finished
	broken       []uuid.UUID // jobs that lost their notification or their state
}

// deleteRows must be a script's last step.
func (r *runner) deleteRows(ctx context.Context, s step) error {
	if err := r.finishRun(ctx); err != nil {
		return err
	}

	r.damage = &damage{earlierCalls: len(r.calls)}
	if err := r.db.Pool.QueryRow(ctx, r.qualify(`select array(select id from @notifications)`)).Scan(&r.damage.known); err != nil {
		return err
	}

	remove := fmt.Sprintf(`delete from @%s x where hashtext(x::text) %% %d = 0`, s.text("table"), s.number("every"))
	if _, err := r.db.Pool.Exec(ctx, r.qualify(remove)); err != nil {
		return err
	}

	const sql = `with queued as (select id from ` + wholeJobs + `),
		     finished as (select id from @notification_outcomes join @notifications using (id))
		select array(table queued), array(select unnest($1::uuid[]) except table queued except table finished)`
	return r.db.Pool.QueryRow(ctx, r.qualify(sql), r.damage.known).Scan(&r.damage.queued, &r.damage.broken)
}

const wholeJobs = `@notification_queue join @notifications using (id)`

// checkDamage requires that whole jobs end, that no other job is called, and that new jobs are sent.
func (r *runner) checkDamage(ctx context.Context) (found []violation, err error) {
	if err := r.drain(ctx); err != nil {
		return nil, err
	}

	var later []uuid.UUID
	for _, channel := range channels {
		job, err := r.schedule(ctx, newStep("send key=later-%[1]s to=dee tenant=acme channel=%[1]s", channel))
		if err != nil {
			return nil, err
		}
		later = append(later, job.ID)
	}
	if err := r.drain(ctx); err != nil {
		return nil, err
	}

	sent, err := r.count(ctx, `@notification_outcomes where id = any($1) and status = $2`, later, store.StatusSent)
	if err != nil {
		return nil, err
	}
	if sent < len(later) {
		found = append(found, violation{"deleted rows", fmt.Sprintf("%d of %d later jobs were sent", sent, len(later))})
	}

	// A fallback without a deadline is due in a year, and only the end of its primary makes it due sooner.
	left, err := r.count(ctx, wholeJobs+` where (fallback_after_us = 0 and coalesce(shared_primaries, array[fallback_for]) && $1) is not true`,
		r.damage.broken)
	if err != nil {
		return nil, err
	}
	if left > 0 {
		found = append(found, violation{"deleted rows", fmt.Sprintf("%d whole jobs never ended", left)})
	}

	for _, c := range r.calls[r.damage.earlierCalls:] {
		if slices.Contains(r.damage.known, c.Key) && !slices.Contains(r.damage.queued, c.Key) {
			found = append(found, violation{"deleted rows", fmt.Sprintf("job %s was requeued", c.Key)})
		}
	}
	for _, line := range r.logged {
		found = append(found, violation{"deleted rows", line})
	}
	return found, nil
}
