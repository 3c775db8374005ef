package integration

import (
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/notifyqtype"
)

func TestPolicyInAnotherCaseRestrictsAJob(t *testing.T) {
	t.Parallel()
	b, _ := bundleAtMidnight(t)
	named := func(name string) func(*notifyq.Notification) {
		return func(n *notifyq.Notification) { n.Category, n.Recipient = name, "ann@example.test" }
	}
	b.setNews(newsPerHour(1, true))
	require.NoError(t, b.client.Policies().Set(t.Context(), "offers", quietNights, operator))
	b.run(accepting())

	b.schedule(named("news"))
	b.awaitCount(notifyq.StatusSent, 1)
	over := b.schedule(named("News"))
	b.awaitJob(over, func(j notifyq.Job) bool { return j.Status == notifyq.StatusSent || j.Status == notifyq.StatusCancelled })
	require.Equal(t, notifyq.ReasonCategoryLimit, b.job(over).Reason, "both spellings share the limit")

	quiet := b.schedule(named("Offers"))
	b.awaitPolicyCause(quiet, notifyqtype.CauseQuietHours)
	require.NoError(t, b.client.Policies().Set(t.Context(), "offers", quietNights, operator))
	require.Equal(t, 1, b.count(`@notification_queue where waits_for like 'category %'`), "the wait is not outdated")
	require.NoError(t, b.client.Policies().Set(t.Context(), "Offers", notifyq.Policy{}, operator))
	b.awaitCount(notifyq.StatusSent, 2) // a policy with the exact name wins
}

func TestSetNamesWhatItRemoved(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	set := func(c *notifyq.Client, p notifyq.Policy) string {
		ctx, warnings := c.WithWarnings(t.Context())
		require.NoError(t, c.Policies().Set(ctx, "news", p, operator))
		return warnings()
	}
	p := newsPerHour(2, true)
	p.Unsubscribe, p.ExpireAfter = true, time.Hour
	require.Empty(t, set(b.client, p))
	p.Limits[0].Max = 3
	require.Empty(t, set(b.client, p), "another value is no removal")
	acme := b.client.ForTenant("acme")
	require.Contains(t, set(acme, quietNights), "the default policy for this tenant and removed limits: {max: 3, window: 1h0m0s, channel: EMAIL, drop: true}. ")
	require.Empty(t, set(acme, quietNights))

	b.exec(`update @category_policies set rules = rules || '{"later": 1}'`)
	ctx, warnings := b.client.WithWarnings(t.Context())
	b.inTx(pgx.ReadCommitted, func(tx pgx.Tx) {
		require.NoError(t, b.client.Policies().SetTx(ctx, tx, "news", newsPerHour(3, false), operator))
	})
	require.Contains(t, warnings(), "removed unsubscribe: true; limits.EMAIL.drop: true; expireAfterSeconds: 3600; later: 1.")

	for _, senders := range [][]string{{"a.example", "b.example"}, {"b.example"}} {
		_, err := b.client.TenantSenders().Set(ctx, "acme", senders, operator)
		require.NoError(t, err)
		require.NoError(t, b.client.Limits().Set(ctx, "acme", notifyq.TenantLimits{Paused: len(senders) == 2}, operator))
	}
	require.Contains(t, warnings(), "senders and removed a.example.")
	require.Contains(t, warnings(), "limits and removed paused: true.")
}

func TestConcurrentPolicyUpdatesAllStay(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	// Neither the default nor the override exists at first.
	for i, c := range []*notifyq.Client{b.client, b.client.ForTenant("acme")} {
		var updates errgroup.Group
		for n := range 5 {
			updates.Go(func() error {
				return c.Policies().Update(t.Context(), "news", func(p *notifyq.Policy) {
					p.Limits = append(p.Limits, notifyq.CategoryLimit{Max: n + 1, Window: time.Hour})
				}, operator)
			})
		}
		require.NoError(t, updates.Wait())
		p, err := c.Policies().Get(t.Context(), "news")
		require.NoError(t, err)
		require.Len(t, p.Limits, 5*(i+1))
	}
}

func TestPolicyUpdateKeepsUnknownMembers(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.setNews(newsPerHour(1, false))
	b.exec(`update @category_policies set rules = jsonb_set(rules || '{"later": 1}', '{limits,0,burst}', '2')`)
	for _, c := range []*notifyq.Client{b.client, b.client.ForTenant("acme")} {
		require.NoError(t, c.Policies().Update(t.Context(), "news", func(p *notifyq.Policy) {
			p.Limits = append([]notifyq.CategoryLimit{{Max: 9, Window: time.Minute}}, p.Limits...)
		}, operator))
	}
	require.Equal(t, 2, b.count(`@category_policies where jsonb_contains(rules, '{"later": 1, "limits": [{"max": 9}, {"max": 1, "burst": 2}]}')`))

	err := b.client.Policies().Update(t.Context(), "other", func(p *notifyq.Policy) { p.TimeZone = "Nowhere" }, operator)
	require.ErrorIs(t, err, notifyq.ErrInvalid)
	require.ErrorIs(t, b.client.Policies().Update(t.Context(), "other", nil, operator), notifyq.ErrInvalid)
	require.Equal(t, 2, b.count(`@category_policies`), "a refused update stores nothing")
}
