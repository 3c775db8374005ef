package main

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/smtp"
)

const (
	firstDigest     = "ms to the first digest"
	longestHighWait = "ms longest wait of a HIGH job"
	cpuPerSent      = "CPU ms/sent job"
	walPerSent      = "WAL bytes/sent job"
)

// featureBursts returns the measurements of digests, category limits and content references under a large burst.
func featureBursts(o options) []measurement {
	waiters := func(jobs int) task {
		return task{Do: "notifyq waiters", Jobs: jobs, Lasting: o.lasting(10*time.Second, 100*time.Millisecond), Concurrency: 10, Untuned: true}
	}
	return []measurement{
		{
			name: "digests", what: "100,000 digest windows that end together", figure: "digests/s", atMost: 1,
			contenders: []contender{{"notifyq", task{Do: "notifyq digests", Jobs: o.n(100_000, 100), Concurrency: 100, Untuned: true}}},
			targets:    []target{{figure: "digests/s", atLeast: 1000}, {figure: firstDigest, atMost: 2000}, {figure: longestHighWait, atMost: 150}},
		},
		{
			name: "waiters", what: "one recipient's jobs behind a category limit of one a second", figure: walPerSent, least: true, atMost: 1,
			contenders: []contender{{"5,000", waiters(o.n(5000, 50))}, {"500", waiters(o.n(500, 5))}},
			yardstick:  "500",
			targets:    []target{{to: "500", atLeast: 0.67}, {to: "500", figure: cpuPerSent, atLeast: 0.67}},
		},
		{
			name: "references", what: "1,000 different mails that reference one 245 KB body, with two SMTP validators", figure: "ms", least: true,
			contenders: []contender{{"notifyq", task{Do: "notifyq contents", Jobs: o.n(1000, 10), PayloadBytes: 245_000}}},
			targets:    []target{{figure: "ms", atMost: 1000}},
		},
	}
}

func measureDigests(ctx context.Context, t task) (figures, error) {
	q, err := openQueue(ctx, t)
	if err != nil {
		return nil, err
	}
	defer q.pool.Close()
	if err := q.fill(ctx, t, 0, func(n *notifyq.Notification) { n.Digest = &notifyq.Digest{Window: time.Hour} }); err != nil {
		return nil, err
	}
	if _, err := q.pool.Exec(ctx, `update notifyq.notification_queue set next_attempt_at = now()`); err != nil {
		return nil, err
	}
	if _, err := settle(ctx, q.pool, t, ""); err != nil {
		return nil, err
	}
	var digests, first, last atomic.Int64
	high, began := make(chan time.Time, 1), time.Now()
	w, err := q.worker(t, notifyq.ProviderFunc(func(_ context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
		if d.Recipient == highRecipient {
			high <- time.Now()
			return notifyq.Receipt{}, nil
		}
		first.CompareAndSwap(0, int64(time.Since(began)))
		last.Store(int64(time.Since(began)))
		digests.Add(1)
		return notifyq.Receipt{}, nil
	}))
	if err != nil {
		return nil, err
	}
	stop := running(ctx, w)
	waits, err := q.highWaits(ctx, high, func() bool { return digests.Load() >= int64(t.Jobs) })
	out := figures{
		"digests/s": float64(t.Jobs) / time.Duration(last.Load()).Seconds(), firstDigest: milliseconds(time.Duration(first.Load())),
		longestHighWait: percentile(waits, 1), "ms median wait of a HIGH job": percentile(waits, 0.5),
	}
	return out, errors.Join(err, stop(), q.expect(ctx, "notifications where digest_size = 1", t.Jobs))
}

const highRecipient = "login@example.test"

// highWaits schedules HIGH jobs one at a time until done. It returns their sorted waits from the commit to the call. The
// jobs have a group, because a plain job would be handed to the worker without a claim.
func (q *queue) highWaits(ctx context.Context, started <-chan time.Time, done func() bool) (waits []time.Duration, err error) {
	for i := 0; !done(); i++ {
		time.Sleep(200 * time.Millisecond)
		n := notification(task{}, -1-i)
		n.Recipient, n.Priority, n.Group = highRecipient, notifyq.PriorityHigh, "login"
		if _, err := q.client.Schedule(ctx, n); err != nil {
			return nil, err
		}
		committed := time.Now()
		at, err := receive(ctx, started)
		if err != nil {
			return nil, err
		}
		waits = append(waits, at.Sub(committed))
	}
	slices.Sort(waits)
	return waits, nil
}

// measureWaiters starts to measure after half of t.Lasting, when every job has been refused once.
func measureWaiters(ctx context.Context, t task) (figures, error) {
	q, err := openQueue(ctx, t)
	if err != nil {
		return nil, err
	}
	defer q.pool.Close()
	policy := notifyq.Policy{Limits: []notifyq.CategoryLimit{{Max: 1, Window: time.Second}}}
	if err := q.client.Policies().Set(ctx, "news", policy, notifyq.Operation{}); err != nil {
		return nil, err
	}
	if err := q.fill(ctx, t, 0, func(n *notifyq.Notification) { n.Recipient, n.Category = "ann@example.test", "news" }); err != nil {
		return nil, err
	}
	m, err := settle(ctx, q.pool, t, "")
	if err != nil {
		return nil, err
	}
	p := &counting{}
	w, err := q.worker(t, p)
	if err != nil {
		return nil, err
	}
	stop := running(ctx, w)
	time.Sleep(t.Lasting / 2)
	m.start(ctx)
	before := p.n.Load()
	time.Sleep(t.Lasting)
	sent, cpu := float64(p.n.Load()-before), cpuTime()-m.cpu
	for pid, used := range m.backends(ctx) {
		cpu += used - m.server[pid]
	}
	var wal, commits int64
	err = q.pool.QueryRow(ctx, meterSQL).Scan(&wal, &commits)
	out := figures{"sent": sent, cpuPerSent: milliseconds(cpu) / max(sent, 1), walPerSent: float64(wal-m.wal) / max(sent, 1)}
	return out, errors.Join(err, stop())
}

func measureReferences(ctx context.Context, t task) (figures, error) {
	q, err := openQueue(ctx, t)
	if err != nil {
		return nil, err
	}
	defer q.pool.Close()
	q.client, err = notifyq.NewClient(q.pool, notifyq.ClientConfig{Payloads: map[notifyq.Channel]func(json.RawMessage) error{
		notifyq.ChannelEmail: func(payload json.RawMessage) error { return cmp.Or(smtp.Check(payload), smtp.Check(payload)) },
	}})
	if err != nil {
		return nil, err
	}
	const row = `<tr><td class="item" style="padding:8px"><a href="https://shop.example/p/42">Café table, now 20% off</a></td></tr>` + "\n"
	body, err := q.client.StoreContent(ctx, strings.Repeat(row, t.PayloadBytes/len(row)))
	if err != nil {
		return nil, err
	}
	began := time.Now()
	err = q.fill(ctx, task{Jobs: t.Jobs}, 0, func(n *notifyq.Notification) {
		n.Payload = fmt.Appendf(nil, `{"subject":"News for %[1]s","html":{"$contentRef":[{"text":"Hello %[1]s"},%[2]q]}}`, n.Recipient, body)
	})
	return figures{"ms": milliseconds(time.Since(began))}, errors.Join(err, q.expect(ctx, "notification_queue", t.Jobs))
}
