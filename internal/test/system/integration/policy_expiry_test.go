package integration

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/notifyqtype"
)

func TestExpireAfter(t *testing.T) {
	t.Parallel()
	const expired = "FAILED expired"
	hourly, by := notifyq.Policy{ExpireAfter: time.Hour}, notifyq.Operation{Actor: "test", Reason: "test"}
	nextMonth := func(n *notifyq.Notification) { n.Delay = 30 * 24 * time.Hour }
	item := func(window time.Duration) requestEdit {
		return func(n *notifyq.Notification) { n.Digest = &notifyq.Digest{Window: window} }
	}
	count := func(s *stage, c *notifyq.Client, p notifyq.Policy) int {
		n, next, err := c.Policies().CountExpired(s.t.Context(), "news", p, "")
		s.ok(err)
		require.Empty(s.t, next)
		return n
	}
	eachOnStage(t, map[string]func(*testing.T, *stage){
		"ends only stale jobs after an outage": func(t *testing.T, s *stage) {
			primary, fallback := s.requestPair(time.Minute)
			later := s.request(nextMonth)
			s.request(func(n *notifyq.Notification) { n.ExpiresAt = time.Now().Add(100 * time.Hour) })
			s.advance(72 * time.Hour)
			s.request(func(n *notifyq.Notification) { n.SendAt = time.Now().Add(-2 * time.Hour) })
			policy := notifyq.Policy{Essential: true, ExpireAfter: time.Hour}
			require.Equal(t, 2, count(s, s.client, policy))
			require.NotEqual(t, notifyqtype.CauseExpired, s.firstCause(primary).Code)
			s.setNews(policy)
			require.Equal(t, notifyqtype.CauseExpired, s.firstCause(primary).Code)
			s.expectCalls(0, "EMAIL", "EMAIL")
			s.expectJob(primary, expired)
			s.expectJob(fallback, expired)
			s.expectJob(later, "PENDING")
			require.Equal(t, s.job(primary).ScheduledAt.Add(time.Hour), s.job(primary).ExpiresAt)
		},
		"ends jobs that are never claimed": func(_ *testing.T, s *stage) {
			s.setNews(hourly)
			s.requests(2100, nextMonth) // more than one batch of the scan
			id := s.request()
			s.after(2*time.Hour, "SMS")
			s.expectJob(id, expired)
		},
		"stops a job that expires after its check": func(_ *testing.T, s *stage) {
			s.setNews(notifyq.Policy{ExpireAfter: time.Second})
			s.cfg.Prepare = func(_ context.Context, d *notifyq.Delivery) error {
				<-time.After(time.Until(d.ExpiresAt) + time.Millisecond)
				return nil
			}
			id := s.request()
			s.expectCalls(0)
			s.expectJob(id, expired)
		},
		"refuses SendNow": func(t *testing.T, s *stage) {
			s.setNews(hourly)
			own := s.request(func(n *notifyq.Notification) { n.ExpiresAt = time.Now().Add(time.Minute) })
			stale, later := s.request(), s.request(nextMonth)
			s.advance(2 * time.Hour)
			for id, want := range map[uuid.UUID]error{own: notifyq.ErrNotPending, stale: notifyq.ErrNotPending, later: nil} {
				_, err := s.client.SendNow(t.Context(), id, by)
				require.ErrorIs(t, err, want)
			}
			s.expectCalls(0, "EMAIL")
		},
		"follows overrides": func(t *testing.T, s *stage) {
			ids := map[string]uuid.UUID{}
			for tenant, after := range map[string]time.Duration{"inherits": 0, "longer": 3 * time.Hour} {
				s.ok(s.client.ForTenant(tenant).Policies().Set(t.Context(), "news", notifyq.Policy{ExpireAfter: after}, by))
				ids[tenant] = s.request(func(n *notifyq.Notification) { n.Tenant = tenant })
			}
			s.advance(2 * time.Hour)
			require.Equal(t, 1, count(s, s.client, hourly))
			require.Equal(t, 2, count(s, s.client, notifyq.Policy{Essential: true, ExpireAfter: time.Hour}))
			require.Equal(t, 1, count(s, s.client.ForTenant("longer"), hourly))
			require.Zero(t, count(s, s.client.ForTenant("other"), hourly))
			s.setNews(hourly)
			s.expectCalls(0, "EMAIL")
			s.expectJob(ids["inherits"], expired)
		},
		"reaches providers and bounds redrives": func(t *testing.T, s *stage) {
			s.setNews(hourly)
			var expiry time.Time
			s.answers["EMAIL"] = func(d notifyq.Delivery) error {
				expiry = d.ExpiresAt
				return notifyq.Permanent(errors.New("refused"))
			}
			id := s.request()
			s.expectCalls(20*time.Minute, "EMAIL")
			require.WithinDuration(t, s.job(id).ScheduledAt.Add(time.Hour), expiry, time.Minute)
			s.advance(time.Hour)
			_, err := s.client.Redrive(t.Context(), id, by)
			require.ErrorIs(t, err, notifyq.ErrNotRedrivable)
			done, err := s.client.RedriveMany(t.Context(), notifyq.RedriveParams{Status: notifyq.StatusFailed, Operation: by})
			s.ok(err)
			require.Zero(t, done)
			s.setNews(notifyq.Policy{})
			_, err = s.client.Redrive(t.Context(), id, by)
			s.ok(err)
		},
		"cuts a retry's delay": func(t *testing.T, s *stage) {
			s.setNews(notifyq.Policy{ExpireAfter: 10 * time.Minute})
			s.cfg.Retry = notifyq.RetryPolicy{BaseDelay: time.Hour, MaxDelay: time.Hour}
			s.answer("EMAIL", errors.New("try again"))
			id := s.request()
			s.startWorker()
			require.Eventually(t, func() bool { return s.job(id).LastError != "" }, time.Minute, 10*time.Millisecond)
			require.WithinDuration(t, s.job(id).ScheduledAt.Add(5*time.Minute), s.job(id).NextAttemptAt, time.Minute)
		},
		"keeps a stale item out of its digest": func(t *testing.T, s *stage) {
			s.setNews(hourly)
			stale := s.request(item(5 * time.Hour))
			s.advance(2 * time.Hour)
			fresh := s.request(item(time.Minute))
			s.expectCalls(2*time.Minute, "EMAIL")
			s.expectJob(stale, expired)
			require.Equal(t, s.job(fresh).ScheduledAt.Add(time.Hour), s.job(s.job(fresh).DigestID).ExpiresAt)
		},
		"warns of an item that expires in its window": func(t *testing.T, s *stage) {
			s.setNews(hourly)
			ctx, db := t.Context(), stdlib.OpenDBFromPool(s.Pool)
			defer db.Close()
			for _, c := range []struct {
				window  time.Duration
				expires time.Time
				warns   bool
			}{
				{time.Hour, time.Time{}, true},
				{time.Minute, time.Time{}, false},
				{time.Hour, time.Now().Add(2 * time.Hour), false},
				{30 * time.Minute, time.Now().Add(20 * time.Minute), true},
			} {
				n := func() notifyq.Notification {
					return notifyq.Notification{
						IdempotencyKey: uuid.NewString(), Channel: "EMAIL", Recipient: "ann@example.test", Payload: []byte(`{"text":"Hi"}`),
						Category: "news", Digest: &notifyq.Digest{Window: c.window}, ExpiresAt: c.expires,
					}
				}
				check := func(done notifyq.Scheduled, err error) {
					s.ok(err)
					require.Equal(t, c.warns, done.Job.Warning != "", c)
				}
				check(s.client.Schedule(ctx, n()))
				s.ok(pgx.BeginFunc(ctx, s.Pool, func(tx pgx.Tx) error { check(s.client.ScheduleTx(ctx, tx, n())); return nil }))
				tx, err := db.BeginTx(ctx, nil)
				s.ok(err)
				check(s.client.ScheduleSQLTx(ctx, tx, n()))
				s.ok(tx.Commit())
			}
		},
		"ScheduledUntil spares later jobs": func(t *testing.T, s *stage) {
			stale, later := s.request(), s.request(nextMonth)
			filter := notifyq.ListParams{ScheduledUntil: s.job(later).ScheduledAt}
			page, err := s.client.List(t.Context(), filter)
			s.ok(err)
			require.Len(t, page.Jobs, 1)
			_, err = s.client.CancelMany(t.Context(), notifyq.CancelParams{Filter: filter, Operation: by})
			s.ok(err)
			require.Equal(t, notifyq.StatusCancelled, s.job(stale).Status)
			s.expectJob(later, "PENDING")
		},
	}, func(t *testing.T, s *stage, test func(*testing.T, *stage)) { test(t, s) })
}
