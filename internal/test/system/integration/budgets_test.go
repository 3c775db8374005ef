package integration

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/notifyqtest"
	"github.com/notifyq/notifyq/notifyqtype"
)

func (b *bundle) setBudget(channel notifyq.Channel, daily, reserve int64) {
	b.t.Helper()
	require.NoError(b.t, b.client.SetBudget(b.t.Context(), channel, notifyq.Budget{Daily: daily, Reserve: reserve}, operator))
}

func (b *bundle) budgetProblem(c *notifyq.Client) (found notifyq.Problem) {
	b.t.Helper()
	h, err := c.Health(b.t.Context(), notifyq.HealthParams{Timeout: time.Minute})
	require.NoError(b.t, err)
	require.Empty(b.t, h.Unchecked)
	for _, p := range h.Problems {
		if strings.HasPrefix(string(p.Code), "budget") {
			found = p
		}
	}
	return found
}

// sendWithinBudget returns the number of calls that a new worker can make.
func (b *bundle) sendWithinBudget() int {
	b.t.Helper()
	c := accepting()
	cfg := b.config(c)
	cfg.Providers["EMAIL.bulk"] = cfg.Providers["EMAIL"]
	ctx, cancel := context.WithTimeout(b.t.Context(), time.Minute)
	defer cancel()
	require.NoError(b.t, notifyqtest.RunDue(ctx, b.Pool, dbtest.WithMargins(cfg)))
	return len(c.all())
}

func TestSystemBudgetIsExactAcrossFourWorkers(t *testing.T) {
	t.Parallel()
	for _, tenants := range [][]string{{""}, {"", "acme", "bolt"}} {
		t.Run(fmt.Sprint(tenants), func(t *testing.T) {
			t.Parallel()
			b, _ := bundleAtMidnight(t)
			b.setBudget("EMAIL", 1000, 0)
			b.meter(0, notifyq.Quota{Daily: 100})
			for _, tenant := range tenants {
				b.scheduleMany(1800/len(tenants), ownedBy(tenant))
			}
			c := accepting()
			workers := []*runningWorker{b.run(c), b.run(c), b.run(c), b.run(c)}
			b.awaitCount(notifyq.StatusSent, 1000)
			for _, w := range workers {
				require.NoError(t, w.drain())
			}
			require.Len(t, c.all(), 1000)
			require.Zero(t, b.sendWithinBudget())
			require.LessOrEqual(t, b.count("@notification_outcomes where tenant = 'acme'"), 100)
		})
	}
}

func TestBudgetChangesReachARunningWorker(t *testing.T) {
	t.Parallel()
	b, today := bundleAtMidnight(t)
	b.run(accepting())
	b.setBudget("EMAIL", 5, 2)
	b.scheduleMany(20)
	b.awaitCount(notifyq.StatusSent, 3)
	require.WithinDuration(t, today.Add(24*time.Hour), b.awaitDelay(b.schedule(), notifyqtype.CauseChannelBudget), 0)
	b.await(b.schedule(withPriority(notifyq.PriorityHigh)), notifyq.StatusSent)
	b.setBudget("EMAIL", 10, 0)
	b.awaitCount(notifyq.StatusSent, 10)
	require.NoError(t, b.client.DeleteBudget(t.Context(), "EMAIL", operator))
	b.awaitCount(notifyq.StatusSent, 22)
	require.ErrorIs(t, b.client.DeleteBudget(t.Context(), "EMAIL", operator), notifyq.ErrNotFound)
	require.Equal(t, 3, b.count("@operations where channel = 'EMAIL'"))
}

func TestBudgetCountsTheWholeDayAndSubchannels(t *testing.T) {
	t.Parallel()
	b, _ := bundleAtMidnight(t)
	b.scheduleMany(2)
	b.schedule(ownedBy("acme"))
	w := b.run(accepting())
	b.awaitCount(notifyq.StatusSent, 3)
	require.NoError(t, w.drain())
	b.exec(`update @outcome_minutes set minute = minute + interval '1 day'`) // its default ignores the test's clock
	b.setBudget("EMAIL", 9, 0)
	require.NoError(t, b.client.DeleteBudget(t.Context(), "EMAIL", operator))
	b.setBudget("EMAIL", 5, 0)
	b.setBudget("EMAIL.bulk", 4, 0)
	b.scheduleMany(9, func(n *notifyq.Notification) { n.Channel = "EMAIL.bulk" })
	require.Equal(t, 2, b.sendWithinBudget())
	require.NoError(t, notifyqtest.Advance(t.Context(), b.Pool, b.Schema, 24*time.Hour))
	require.Equal(t, 4, b.sendWithinBudget())

	_, err := b.store.CompactUsage(t.Context(), b.Pool, new(store.UsageCompaction), 100)
	require.NoError(t, err)
	require.Len(t, b.usageOf(b.client, notifyq.UsageParams{}), 1)
	names, err := b.store.ActiveTenants(t.Context(), b.Pool, "", 10, store.DayOf(time.Now())+1)
	require.NoError(t, err)
	require.Equal(t, []string{"acme"}, names)
	limits, _, err := b.client.Limits().List(t.Context(), "")
	require.NoError(t, err)
	require.Empty(t, limits)
}

func TestBudgetKeepsTheUnitOfAnUnknownOutcome(t *testing.T) {
	t.Parallel()
	b, _ := bundleAtMidnight(t)
	b.setBudget("EMAIL", 2, 0)
	ids := b.scheduleMany(2, ownedBy("m"))
	cfg := b.config(provider(func(notifyq.Delivery) error { return notifyq.Ambiguous(errors.New("lost response")) }))
	cfg.Retry = notifyq.RetryPolicy{BaseDelay: time.Hour, MaxDelay: time.Hour}
	w := b.start(cfg)
	for _, id := range ids {
		b.awaitJob(id, func(j notifyq.Job) bool { return j.LastError != "" })
	}
	require.NoError(t, w.drain())
	for _, tenant := range []string{"", "a", "m", "z"} {
		b.scheduleMany(5, ownedBy(tenant))
	}
	_, sent, err := b.store.Settle(t.Context(), b.Pool, []store.Settlement{{ID: ids[0]}})
	require.NoError(t, err)
	require.Len(t, sent, 1)
	require.Zero(t, b.sendWithinBudget())
	b.exec(`update @notification_queue set next_attempt_at = statement_timestamp() where id = $1`, ids[1])
	require.Equal(t, 1, b.sendWithinBudget())
	require.Equal(t, notifyq.StatusSent, b.job(ids[1]).Status)
}

func TestBudgetProblemsNameTheSourceOnlyToOperators(t *testing.T) {
	t.Parallel()
	b, _ := bundleAtMidnight(t)
	b.setBudget("EMAIL", 10, 0)
	b.scheduleMany(7, ownedBy("acme"), asNews)
	b.sendWithinBudget()
	require.Zero(t, b.budgetProblem(b.client))
	b.schedule()
	b.sendWithinBudget()
	require.Equal(t, "EMAIL has used 8 of its daily budget of 10. The largest share went to jobs of tenant acme in the news category.", b.budgetProblem(b.client).Text)
	b.scheduleMany(6, ownedBy("bolt"), inCategoryNamed("loop"))
	b.sendWithinBudget()
	b.schedule(ownedBy("calm"))
	p := b.budgetProblem(b.client)
	require.Equal(t, notifyq.HealthCritical, p.Level)
	require.Regexp(t, `^notifyq cancel -channel EMAIL -scheduled-until \S+ -tenant bolt -category loop -priority NORMAL$`, p.Command)
	require.Zero(t, b.budgetProblem(b.client.ForTenant("acme")))
	require.Equal(t, notifyq.Problem{
		Code: notifyqtype.ProblemBudgetExhausted, Level: notifyq.HealthWarning, Channel: "EMAIL",
		Text: "Due EMAIL jobs wait for the channel's daily budget.", Do: "If this takes too long, contact your notifyq operator.",
	}, b.budgetProblem(b.client.ForTenant("calm")))
	states, err := b.client.ChannelStates(t.Context())
	require.NoError(t, err)
	require.Zero(t, states[0].Lag)
	requireInvalid(t, b.client.ForTenant("acme").DeleteBudget(t.Context(), "EMAIL", operator), "Tenant")
}

func TestBudgetExcessIsCriticalUntilItExpires(t *testing.T) {
	t.Parallel()
	b, _ := bundleAtMidnight(t)
	b.setBudget("EMAIL", 10, 2)
	b.scheduleMany(9, asNews)
	require.Equal(t, 8, b.sendWithinBudget())
	require.Equal(t, notifyq.HealthWarning, b.budgetProblem(b.client).Level)
	b.scheduleMany(20, asNews)
	p := b.budgetProblem(b.client)
	require.Equal(t, notifyq.HealthCritical, p.Level, "the unused reserve must not hide a loop")
	require.Contains(t, p.Text, "at least 21 such jobs")

	require.NoError(t, b.client.Policies().Set(t.Context(), "news", notifyq.Policy{ExpireAfter: time.Hour}, operator))
	require.NoError(t, notifyqtest.Advance(t.Context(), b.Pool, b.Schema, 24*time.Hour))
	require.Zero(t, b.sendWithinBudget())
}

func TestBudgetKeepsADigestOpen(t *testing.T) {
	t.Parallel()
	b, _ := bundleAtMidnight(t)
	b.setBudget("EMAIL", 1, 0)
	b.schedule()
	b.sendWithinBudget()
	w := b.run(accepting())
	id := b.schedule(func(n *notifyq.Notification) { n.Digest = &notifyq.Digest{Key: "d", Window: time.Minute} })
	b.exec(`update @notification_queue set next_attempt_at = statement_timestamp(), updated_at = '2000-01-01' where id = $1`, id)
	b.awaitJob(id, func(j notifyq.Job) bool { return j.UpdatedAt.Year() > 2001 && j.Status != notifyq.StatusProcessing })
	require.NoError(t, w.drain())
	require.Equal(t, notifyq.StatusPending, b.job(id).Status)
}
