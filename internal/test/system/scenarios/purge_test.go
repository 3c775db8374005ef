package scenarios

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/notifyq/notifyq"
)

// purge must be a script's last step. It checks that the tenant's data is gone, and removes the tenant from the ledger, so that
// the invariants show whether the others were affected.
func (r *runner) purge(ctx context.Context, s step) error {
	tenant := s.text("tenant")
	hasUsers := slices.ContainsFunc(r.current().all("user"), func(u step) bool { return u.text("tenant") == tenant })
	if _, err := r.app.PurgeTenant(ctx, tenant, op); err != nil && !hasUsers {
		return ignore(err, notifyq.ErrNotFound)
	} else if err != nil {
		return err
	}
	if hasUsers {
		r.reach("a tenant with users is purged")
	}
	if r.fleet == nil { // workers could finish the purge first
		if err := r.checkPurgeRefusesWebhooks(ctx, tenant); err != nil {
			return err
		}
	}
	if err := r.set(ctx, newStep("pause-tenant tenant=%s", tenant)); err != nil {
		return err
	}
	started := r.mark()
	if err := cmp.Or(r.advance(ctx, newStep("advance by=20m")), r.start(ctx, newStep("start workers=2"))); err != nil { // leases expire
		return err
	}
	for p := (notifyq.Purge{}); p.FinishedAt.IsZero(); time.Sleep(10 * time.Millisecond) {
		var err error
		if p, err = r.app.GetPurge(ctx, tenant); err != nil {
			return err
		}
	}
	if err := r.finishRun(ctx); err != nil {
		return err
	}
	if left, err := r.db.Unpurged(ctx, tenant); err != nil || len(left) > 0 {
		return cmp.Or(err, fmt.Errorf("the tenant remains in %v", left))
	}
	if late := filter(r.calls, func(c *call) bool { return c.Tenant == tenant && started.bindsRun(c.start.run) }); len(late) > 0 {
		return fmt.Errorf("%s was sent during the purge", late[0].messages[0].Key)
	}
	for _, e := range filter(r.endpoints, func(e *tenantEndpoint) bool { return e.text("tenant") == tenant }) {
		for _, q := range e.requests {
			if started.bindsRun(q.start.run) {
				return fmt.Errorf("%q got a webhook during the purge", e.step)
			}
		}
	}
	r.forget(tenant)
	r.drop(func(s step) bool { return s.text("tenant") == tenant })
	return nil
}

func (r *runner) forget(tenant string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.purged = tenant
	r.requests = slices.DeleteFunc(r.requests, func(req *request) bool { return req.text("tenant") == tenant })
	r.calls = slices.DeleteFunc(r.calls, func(c *call) bool { return c.Tenant == tenant })
	r.published = slices.DeleteFunc(r.published, func(e notifyq.Event) bool { return e.Tenant == tenant })
	r.relayed = slices.DeleteFunc(r.relayed, func(e notifyq.Event) bool { return e.Tenant == tenant })
	r.reports = slices.DeleteFunc(r.reports, func(rep *report) bool { return rep.about.Tenant == tenant })
	r.purgedEndpoints = filter(r.endpoints, func(e *tenantEndpoint) bool { return e.text("tenant") == tenant })
	r.endpoints = filter(r.endpoints, func(e *tenantEndpoint) bool { return e.text("tenant") != tenant })
}
