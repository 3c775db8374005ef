package main

import (
	"context"
	"fmt"
	"time"

	"github.com/notifyq/notifyq"
)

func lists(o options) measurement {
	return measurement{
		name:       "lists",
		what:       "slowest page of List in ms, by filter",
		figure:     "all",
		least:      true,
		table:      true,
		atMost:     1,
		contenders: []contender{{"5,000,000", task{Do: "notifyq lists", Jobs: o.n(5_000_000, 30_000)}}},
		targets:    []target{{figure: "slowest filter", atMost: 200}},
	}
}

// activitySQL inserts one job every 100 ms: 2% pending, 2% failed and the rest sent. The oldest three, one in each status, have rare values.
const activitySQL = `
with job as not materialized (
    select i, at, i <= 3 as rare, case when i % 50 = 1 then 0 when i % 50 = 2 then 3 else 2 end as status,
           (lpad(to_hex((extract(epoch from at) * 1000)::bigint), 12, '0') || '70008' || lpad(to_hex(i), 15, '0'))::uuid as id,
           case when i <= 3 then 'rare' when i % 3 = 0 then '' else 'large' end as tenant,
           case when i <= 3 then 'FAX' when i % 7 = 0 then 'SMS' else 'EMAIL' end as channel,
           case when i % 7 = 0 then '+49' || 1710000000 + i else 'User' || i || '@example.test' end as recipient,
           case when i <= 3 then 'out of paper' else '550 5.1.1 mailbox ' || i || ' does not exist' end as error
      from generate_series(1, $1::integer) i, lateral (select $2::timestamptz + i * interval '100 milliseconds') t(at)
), queued as (
    insert into notifyq.notification_queue (id, tenant, channel, priority, next_attempt_at, max_attempts, updated_at, last_error)
    select id, tenant, channel, 2, at, 4, at, error from job where status = 0
), finished as (
    insert into notifyq.notification_outcomes (id, tenant, status, finished_at, first_attempt_at, attempt_count, max_attempts, reason, last_error, provider_id)
    select id, tenant, status, at, at, 3 - status, 4, case status when 3 then 'refused' end, case status when 3 then error end,
           case status when 2 then 'message-' || i end
      from job where status > 0
)
insert into notifyq.notifications (id, tenant, idempotency_key, request_fingerprint, recipient, recipient_key, channel, payload, priority,
                            scheduled_at, max_attempts, created_at)
select id, tenant, 'order-' || lpad(i::text, 9, '0'), '', recipient, recipient, channel, to_json(repeat('x', 200)), 2, at, 4, at from job`

const fullPage = 50

// listCase is a filter and the number of jobs that it finds, up to a full page.
type listCase struct {
	filter notifyq.ListParams
	want   int
}

func listCases(start time.Time) map[string]listCase {
	const fax = "FAX"
	sent := notifyq.StatusSent
	failed := notifyq.StatusFailed
	pending := notifyq.StatusPending

	return map[string]listCase{
		"all": {notifyq.ListParams{}, fullPage},
		"sent SMS of a tenant": {notifyq.ListParams{
			Status:  sent,
			Channel: notifyq.ChannelSMS,
			Tenant:  "large",
		}, fullPage},
		"common error":            {notifyq.ListParams{ErrorContains: "mailbox"}, fullPage},
		"one old second":          {notifyq.ListParams{Since: start.Add(time.Second), Until: start.Add(2 * time.Second)}, 10},
		"unused status":           {notifyq.ListParams{Status: notifyq.StatusDeadLettered}, 0},
		"rare tenant":             {notifyq.ListParams{Tenant: "rare"}, 3},
		"rare channel":            {notifyq.ListParams{Channel: fax}, 3},
		"rare channel, sent":      {notifyq.ListParams{Channel: fax, Status: sent}, 1},
		"rare channel, failed":    {notifyq.ListParams{Channel: fax, Status: failed}, 1},
		"rare channel, pending":   {notifyq.ListParams{Channel: fax, Status: pending}, 1},
		"tenant's unused channel": {notifyq.ListParams{Channel: fax, Tenant: "large"}, 0},
		"rare error":              {notifyq.ListParams{Error: "out of paper"}, 2},
		"rare channel and error":  {notifyq.ListParams{ErrorContains: "o", Channel: fax}, 2},
		"email address":           {notifyq.ListParams{Search: "user3@example.test"}, 1},
		"national number":         {notifyq.ListParams{Search: "0171 0000007"}, 1},
		"unknown address":         {notifyq.ListParams{Search: "nobody@example.test"}, 0},
		"provider ID":             {notifyq.ListParams{Search: "message-3"}, 1},
	}
}

// measureLists reads pages until each filter has found a full page of jobs, or all of them.
func measureLists(ctx context.Context, t task) (figures, error) {
	q, err := openQueue(ctx, t)
	if err != nil {
		return nil, err
	}
	defer q.pool.Close()

	start := time.Now().Add(-time.Duration(t.Jobs) * 100 * time.Millisecond).Truncate(time.Second)
	if _, err := q.pool.Exec(ctx, activitySQL, t.Jobs, start); err != nil {
		return nil, err
	}
	if _, err := settle(ctx, q.pool, t, ""); err != nil {
		return nil, err
	}

	out := figures{}
	startProfile()
	defer stopProfile()

	for name, c := range listCases(start) {
		found := 0
		for more := true; more && found < fullPage; {
			began := time.Now()
			page, err := q.client.List(ctx, c.filter)
			if err != nil {
				return nil, fmt.Errorf("%s: %w", name, err)
			}

			out[name] = max(out[name], milliseconds(time.Since(began)))
			found += len(page.Jobs)
			c.filter.Cursor = page.Next
			more = page.Next != ""
		}

		if min(found, fullPage) != c.want {
			return nil, fmt.Errorf("%s: found %d jobs, want %d", name, found, c.want)
		}

		out["slowest filter"] = max(out["slowest filter"], out[name])
	}

	return out, nil
}
