package main

import (
	"context"
	"fmt"
	"time"

	"github.com/notifyq/notifyq"
)

// realistic gives a task 100 tenants with rate, quota and backlog limits that are never reached. Its jobs also have a group,
// a category with quiet hours, a recipient limit and a suppression list.
func realistic(t *task) {
	t.Tenants = 100
	t.TenantLimits = true
	t.Gated = true
	t.Limited = true
	t.Suppressions = 10_000
}

func realisticDrain(o options) measurement {
	drain := drainer(o.n(200_000, 1_000))
	return measurement{
		name:       "realistic",
		what:       "drain of 100 tenants' jobs with limits, a policy, a group and a suppression list",
		figure:     "jobs/s",
		contenders: []contender{drain("realistic", "notifyq drain", realistic), drain("plain", "notifyq drain", nil)},
		yardstick:  "plain",
		targets:    []target{{to: "plain", atLeast: 0.3}},
	}
}

// setRules stores the suppressions, policy and tenant limits of a task.
func (q *queue) setRules(ctx context.Context, t task) error {
	if err := q.fillSuppressions(ctx, t.Suppressions); err != nil {
		return err
	}

	if t.Gated {
		if err := q.setPolicy(ctx); err != nil {
			return err
		}
	}

	for i := 0; t.TenantLimits && i < t.Tenants; i++ {
		if err := q.client.Limits().Set(ctx, fmt.Sprintf("tenant-%d", i), unreachedLimits(), notifyq.Operation{}); err != nil {
			return err
		}
	}
	return nil
}

func unreachedLimits() notifyq.TenantLimits {
	return notifyq.TenantLimits{
		RatePerSecond: 10_000,
		Backlog:       1_000_000,
		Quotas:        map[notifyq.Channel]notifyq.Quota{notifyq.ChannelEmail: {Daily: 1_000_000}},
	}
}

// distantQuietHours are checked for every job, but delay none.
func distantQuietHours() []notifyq.QuietHours {
	later := time.Now().AddDate(0, 0, 3).Weekday()
	return []notifyq.QuietHours{{From: "21:00", Until: "08:00", Days: []time.Weekday{later}}}
}

// setPolicy stores the policy of gated jobs.
func (q *queue) setPolicy(ctx context.Context) error {
	policy := notifyq.Policy{TimeZone: "UTC", QuietHours: distantQuietHours()}
	return q.client.Policies().Set(ctx, "marketing", policy, notifyq.Operation{})
}

// fillSuppressions stores n entries that match no job. Their hashes arrive in random order, so the index that workers probe
// is as large as in production.
func (q *queue) fillSuppressions(ctx context.Context, n int) error {
	if n == 0 {
		return nil
	}

	_, err := q.pool.Exec(ctx, `
		with secret as (insert into notifyq.suppression_secret (secret) values (sha256('bench')))
		insert into notifyq.suppressions (id, address_hash, created_at, tenant, channel, category, reason, address)
		select lpad(to_hex(i), 32, '0')::uuid, hashint4extended(i, 0), now(), '', 'EMAIL', '', 'bounce', 'gone-' || i || '@example.com'
		  from generate_series(1, $1::integer) i`, n)
	if err == nil {
		_, err = q.pool.Exec(ctx, `vacuum analyze notifyq.suppressions`)
	}
	return err
}
