package main

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/notifyq/notifyq"
)

func erasures(o options) measurement {
	return measurement{
		name: "erase", what: "a series of erasures, with 100,000 audit rows and as many cancelled jobs", figure: "first ms", least: true,
		table: true, atMost: 1,
		contenders: []contender{{"notifyq", task{Do: "notifyq erase", Jobs: o.n(5000, 4), Finished: o.n(100_000, 200)}}},
		targets:    []target{{figure: "first ms", atMost: 150}, {figure: "phone number ms", atMost: 150}, {figure: "last to first", atMost: 1.2}},
	}
}

// reasonsSQL cancels $1 jobs. Each reason has a number, a date and an address, so each resembles what an erasure looks for.
const reasonsSQL = `
with job as (
    insert into notifyq.notifications (id, idempotency_key, request_fingerprint, recipient, recipient_key, channel, payload, priority,
                                       scheduled_at, max_attempts)
    select gen_random_uuid(), i, '', 'other' || i, 'other' || i, 'EMAIL', '{}', 2, now(), 4 from generate_series(1, $1::integer) i
    returning id, 'ticket ' || idempotency_key || ' of 2026-03-14, approved by privacy@example.test' as reason
), outcome as (
    insert into notifyq.notification_outcomes (id, tenant, status, finished_at, attempt_count, max_attempts, reason)
    select id, '', 5, now(), 0, 4, reason from job
)
insert into notifyq.operations (what, tenant, job_id, actor, reason) select 'cancel', '', id, 'support', reason from job`

// measureErasures erases t.Jobs recipients in turn, and compares the medians of the first and the last twentieth.
func measureErasures(ctx context.Context, t task) (figures, error) {
	q, err := openQueue(ctx, t)
	if err != nil {
		return nil, err
	}
	defer q.pool.Close()
	if _, err := q.pool.Exec(ctx, reasonsSQL, t.Finished); err != nil {
		return nil, err
	}
	if err := q.fill(ctx, t, 0); err != nil {
		return nil, err
	}
	const phone = "+491710000007"
	sms := notifyq.Notification{IdempotencyKey: "sms", Recipient: phone, Channel: notifyq.ChannelSMS, Payload: []byte(`{"body":"hi"}`)}
	if _, err := q.client.Schedule(ctx, sms); err != nil {
		return nil, err
	}
	if _, err := settle(ctx, q.pool, t, ""); err != nil {
		return nil, err
	}
	took := make([]float64, t.Jobs)
	for i := range took {
		if took[i], err = q.timeErasure(ctx, notification(t, i).Recipient, i); err != nil {
			return nil, err
		}
	}
	median := func(ms []float64) float64 { return slices.Sorted(slices.Values(ms))[len(ms)/2] }
	n := max(1, t.Jobs/20)
	first, last := median(took[:n]), median(took[t.Jobs-n:])
	out := figures{"first ms": first, "last ms": last, "last to first": last / first, "slowest ms": slices.Max(took)}
	out["phone number ms"], err = q.timeErasure(ctx, phone, t.Jobs)
	return out, err
}

func (q *queue) timeErasure(ctx context.Context, recipient string, request int) (ms float64, err error) {
	by := notifyq.Operation{Actor: "support", Reason: fmt.Sprintf("request %d from %s, approved by privacy@example.test", request, recipient)}
	began := time.Now()
	erased, err := q.client.Erase(ctx, notifyq.EraseParams{Recipient: recipient, Operation: by})
	if err == nil && erased.Erased != 1 {
		err = fmt.Errorf("erased %d jobs of %s, want 1", erased.Erased, recipient)
	}
	return milliseconds(time.Since(began)), err
}
