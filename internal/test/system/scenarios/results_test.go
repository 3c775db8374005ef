package scenarios

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq"
)

// violations reads the jobs, events and usage into the ledger, and checks it.
func (r *runner) violations(ctx context.Context) (found []violation, err error) {
	page, err := r.app.List(ctx, notifyq.ListParams{Limit: 1000})
	for more := page; err == nil && more.Next != ""; page.Jobs = append(page.Jobs, more.Jobs...) {
		more, err = r.app.List(ctx, notifyq.ListParams{Limit: 1000, Cursor: more.Next})
	}
	if err != nil {
		return nil, err
	}
	if r.outcomes, err = r.readOutcomes(ctx); err != nil {
		return nil, err
	}
	usage, err := r.app.Usage(ctx, notifyq.UsageParams{})
	if err != nil {
		return nil, err
	}
	r.usage = map[usageKey]int{}
	for _, u := range usage.Items {
		if u.Tenant != r.purged {
			r.usage[usageKey{u.Tenant, u.Channel}] += int(u.Sent)
		}
	}
	if r.deliveries, err = r.readDeliveries(ctx); err != nil {
		return nil, err
	}
	rows, _ := r.db.Pool.Query(ctx, r.qualify(`select concat_ws(': ', invariant, detail) from @check_invariants()`))
	broken, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		return nil, err
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, text := range append(broken, r.logged...) {
		found = append(found, violation{"database", text})
	}
	if err := r.link(page.Jobs); err != nil {
		return nil, err
	}
	shown, err := r.checkShownMessages(ctx)
	return slices.Concat(found, r.ledger.check(), shown), err
}

func (r *runner) readDeliveries(ctx context.Context) (all []notifyq.DeliverabilityCounts, err error) {
	for p := (notifyq.DeliverabilityParams{ByGroup: true, ByCategory: true}); ; {
		page, err := r.app.Deliverability(ctx, p)
		all, p.Cursor = append(all, page.Items...), page.Next
		if page.Next == "" {
			return all, err
		}
	}
}

// readOutcomes returns the outcome in each key's latest request.finished event.
func (r *runner) readOutcomes(ctx context.Context) (map[string]string, error) {
	rows, _ := r.db.Pool.Query(ctx, r.qualify(`select body from @outbox_events where topic = 'request.finished'`))
	bodies, err := pgx.CollectRows(rows, pgx.RowTo[[]byte])
	outcomes, latest := map[string]string{}, map[string]int{}
	for _, body := range bodies {
		var e struct {
			IdempotencyKey, Outcome string
			JobID                   uuid.UUID
			Sequence                int
		}
		if err := json.Unmarshal(body, &e); err != nil {
			return nil, err
		}
		i := slices.IndexFunc(r.requests, func(req *request) bool { return req.id == e.JobID })
		if i < 0 {
			return nil, fmt.Errorf("an event names no request: %s", body)
		}
		key := r.requests[i].key
		if _, seen := outcomes[key]; seen && e.Sequence == latest[key] {
			return nil, fmt.Errorf("two events of %s have the sequence %d", key, e.Sequence)
		} else if !seen || e.Sequence > latest[key] {
			outcomes[key], latest[key] = e.Outcome, e.Sequence
		}
	}
	return outcomes, err
}

// link joins the jobs with their requests, calls and reports.
func (l *ledger) link(jobs []notifyq.Job) error {
	byID := map[uuid.UUID]*job{}
	l.jobs = nil
	for _, stored := range slices.Backward(jobs) {
		j := &job{Job: stored}
		for _, t := range []*time.Time{&j.CreatedAt, &j.ScheduledAt, &j.ExpiresAt, &j.SentAt, &j.FailedAt, &j.DeadLetteredAt, &j.CancelledAt, &j.LastRedrivenAt} {
			if !t.IsZero() {
				*t = t.Add(l.advanced)
			}
		}
		byID[j.ID], l.jobs = j, append(l.jobs, j)
	}
	for _, r := range l.requests {
		own := byID[r.id]
		if own == nil {
			return fmt.Errorf("%s has no job", r.key)
		}
		fallback := byID[r.fallbackID]
		if fallback != nil {
			own.fallback, fallback.primary = cmp.Or(own.fallback, fallback), own
		}
		r.jobs = filter([]*job{own, fallback, byID[own.DigestID]}, func(j *job) bool { return j != nil })
		for _, j := range filter(r.jobs, func(j *job) bool { return j != own || !r.isFurtherFallback() }) {
			j.requests, j.to = append(j.requests, r), r.firstPerson(j.channel())
		}
	}
	for _, r := range filter(l.requests, func(r *request) bool { return byID[r.fallbackID] != nil }) {
		for _, other := range filter(l.requests, func(o *request) bool { return cmp.Or(o.first, o).id == r.id && !o.isFurtherFallback() }) {
			p, f := byID[other.id], byID[r.fallbackID]
			p.fallbacks, f.primaries = append(p.fallbacks, f), append(f.primaries, p)
		}
	}
	l.linkParts()
	if i := slices.IndexFunc(l.jobs, func(j *job) bool { return j.requests == nil }); i >= 0 {
		return fmt.Errorf("job %s belongs to no request", l.jobs[i].IdempotencyKey)
	}
	for _, c := range l.calls {
		if c.job = byID[c.Key]; c.job == nil {
			return fmt.Errorf("a call for %s names no job", c.messages[0].Key)
		}
		c.job.calls = append(c.job.calls, c)
	}
	for _, r := range l.reports {
		r.about.job.reports = append(r.about.job.reports, r)
	}
	return nil
}

// String lists the calls and the jobs' final states.
func (l *ledger) String() (text string) {
	for _, c := range l.calls {
		text += fmt.Sprintf("%v\n", c)
	}
	for _, j := range l.jobs {
		text += fmt.Sprintf("%v: %s %s at %s\n", j, j.Status, j.Reason, j.endedAt().Format(timeLayout))
	}
	return text
}

const timeLayout = "Mon 15:04:05"

func (c *call) String() string {
	result := c.answer.name
	if c.lost {
		result += ", lost"
	}
	return fmt.Sprintf("the call for %v to %s in run %d at %s (%s)", c.job, c.provider, c.start.run+1, c.start.at.Format(timeLayout), result)
}
