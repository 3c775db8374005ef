package integration

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/notifyqtest"
	"github.com/notifyq/notifyq/notifyqtype"
)

// withBcc repeats the recipient, who gets the email once.
func withBcc(n int, text string) func(*notifyq.Notification) {
	addresses := []string{`"U <U@example.test>"`}
	for i := range n {
		addresses = append(addresses, fmt.Sprintf(`"b%d@example.test"`, i))
	}
	return withPayload(`{"text":"` + text + `","bcc":[` + strings.Join(addresses, ",") + `]}`)
}

func TestSystemQuotaCountsCopies(t *testing.T) {
	t.Parallel()
	b, _ := bundleAtMidnight(t)
	b.limitByDefault(notifyq.TenantLimits{Quotas: emailQuota(notifyq.Quota{Daily: 7}), CountCopies: true})
	var refused atomic.Bool
	b.run(notifyq.ProviderFunc(func(context.Context, notifyq.Delivery) (notifyq.Receipt, error) {
		if !refused.Swap(true) {
			return notifyq.Receipt{}, notifyq.Permanent(errors.New("refused"))
		}
		return notifyq.Receipt{}, nil
	}))
	acme := ownedBy("acme")
	b.await(b.schedule(acme, withBcc(5, "its units are released")), notifyq.StatusFailed)

	oversized := b.schedule(acme, withBcc(49, ""))
	b.awaitDelay(oversized, notifyqtype.CauseTenantQuota)
	health, err := b.client.Health(t.Context(), notifyq.HealthParams{Timeout: patience})
	require.NoError(t, err)
	require.True(t, slices.ContainsFunc(health.Problems, func(p notifyq.Problem) bool {
		return p.Code == notifyqtype.ProblemTenantLimited && p.Tenant == "acme" && p.Count == 1
	}), health.Problems)

	b.await(b.schedule(acme, withBcc(2, "")), notifyq.StatusSent)
	b.await(b.schedule(acme, withBcc(2, strings.Repeat("large", 20_000))), notifyq.StatusSent)
	pair := b.schedule(acme, withBcc(1, ""))
	b.awaitDelay(pair, notifyqtype.CauseTenantQuota)
	b.await(b.schedule(acme), notifyq.StatusSent)
	last := b.schedule(acme)
	require.False(t, b.awaitDelay(last, notifyqtype.CauseTenantQuota).IsZero())
	b.await(b.schedule(withBcc(49, "without a tenant")), notifyq.StatusSent)
	usage := b.usageOf(b.client, notifyq.UsageParams{})
	require.Len(t, usage, 1)
	require.EqualValues(t, 3, usage[0].Sent, "usage counts jobs")

	b.limitByDefault(notifyq.TenantLimits{Quotas: emailQuota(notifyq.Quota{Daily: 8}), CountCopies: true})
	b.await(last, notifyq.StatusSent)
	b.limitTenant("acme", notifyq.TenantLimits{Quotas: emailQuota(notifyq.Quota{Daily: 8 + 2 + 50})})
	b.await(oversized, notifyq.StatusSent)
	b.await(pair, notifyq.StatusSent)
	b.awaitDelay(b.schedule(acme), notifyqtype.CauseTenantQuota)
}

// countingCopies returns a bundle in which acme's daily quota counts copies.
func countingCopies(t *testing.T, daily int64) *bundle {
	b, _ := bundleAtMidnight(t)
	b.limitTenant("acme", notifyq.TenantLimits{Quotas: emailQuota(notifyq.Quota{Daily: daily}), CountCopies: true})
	return b
}

func (b *bundle) sendDue(cfg notifyq.WorkerConfig) {
	b.t.Helper()
	require.NoError(b.t, notifyqtest.RunDue(b.t.Context(), b.Pool, dbtest.WithMargins(cfg)))
}

// requireQuotaUsed checks the tenant list's figures for acme.
func (b *bundle) requireQuotaUsed(sent, used int64) {
	b.t.Helper()
	page, _, err := b.client.Tenants(b.t.Context(), notifyq.TenantParams{Tenant: "acme"})
	require.NoError(b.t, err)
	s := page[0]
	require.Equal(b.t, []int64{sent, used, used}, []int64{s.SentThisMonth["EMAIL"], s.QuotaUsedToday["EMAIL"], s.QuotaUsedThisMonth["EMAIL"]})
}

func TestSystemRetentionKeepsOnlyTheCopiesOfSentJobs(t *testing.T) {
	t.Parallel()
	b, acme := countingCopies(t, 10), ownedBy("acme")
	refusing := b.config(failing(notifyq.Permanent(errors.New("refused"))))
	b.schedule(acme, withBcc(2, ""))
	b.sendDue(b.config(accepting()))
	require.Equal(t, 1, b.pruneAll(uuid.Nil))
	b.requireQuotaUsed(1, 3)

	b.schedule(acme, withBcc(5, ""))
	b.sendDue(refusing)
	require.Equal(t, 1, b.pruneAll(uuid.Nil))
	b.requireQuotaUsed(1, 3)

	b.schedule(acme, withBcc(6, ""))
	b.sendDue(b.config(accepting()))
	b.requireQuotaUsed(2, 10)
}

func TestSystemUnknownOutcomesKeepTheirCopies(t *testing.T) {
	t.Parallel()
	b, acme := countingCopies(t, 10), ownedBy("acme")
	parked := b.scheduleMany(2, acme, withBcc(3, ""), func(n *notifyq.Notification) { n.OnAmbiguous = notifyq.AmbiguousPark })
	b.sendDue(b.config(failing(notifyq.Ambiguous(errors.New("lost response")))))
	b.requireQuotaUsed(0, 8)

	tooLarge := b.schedule(acme, withBcc(2, ""))
	b.schedule(acme)
	b.sendDue(b.config(accepting()))
	b.requireQuotaUsed(1, 9)
	_, err := b.client.Cancel(t.Context(), tooLarge, operator)
	require.NoError(t, err, "it is still pending")

	_, err = b.client.Redrive(t.Context(), parked[0], operator)
	require.NoError(t, err)
	b.sendDue(b.config(accepting()))
	b.requireQuotaUsed(2, 9) // it used the units that it had kept

	require.Equal(t, 4, b.pruneAll(uuid.Nil))
	b.requireQuotaUsed(2, 5)
}

func TestSystemFailoverCountsCopiesOnce(t *testing.T) {
	t.Parallel()
	b := countingCopies(t, 4)
	id := b.schedule(ownedBy("acme"), withBcc(3, ""))
	b.start(b.routed(failover(returning("a", notifyq.Unavailable(errors.New("down"))), returning("b", nil))))
	require.Equal(t, "b", b.await(id, notifyq.StatusSent).Provider)
	b.requireQuotaUsed(1, 4)
}

func TestSystemDigestCountsOnlyTheCopiesThatItSends(t *testing.T) {
	t.Parallel()
	b := countingCopies(t, 3)
	items := b.scheduleMany(2, addressed("acme", "u@example.test"), withBcc(5, ""), func(n *notifyq.Notification) {
		n.Digest = &notifyq.Digest{Window: time.Hour}
	})
	b.exec(`update @notification_queue set next_attempt_at = now()`)
	cfg := b.config(accepting())
	cfg.Prepare = func(_ context.Context, d *notifyq.Delivery) error {
		d.Payload = []byte(`{"text":"digest","cc":["boss@example.test"]}`)
		return nil
	}
	b.start(cfg)
	b.await(b.await(items[0], notifyq.StatusCancelled).DigestID, notifyq.StatusSent)
	b.requireQuotaUsed(1, 2)
}

func TestSystemRaisingADefaultQuotaRechecksWaitingJobs(t *testing.T) {
	t.Parallel()
	b, _ := bundleAtMidnight(t)
	b.limitByDefault(notifyq.TenantLimits{Quotas: emailQuota(notifyq.Quota{Daily: 2})})
	for _, tenant := range []string{"acme", "bolt"} {
		b.limitTenant(tenant, notifyq.TenantLimits{CountCopies: true})
		b.schedule(ownedBy(tenant), withBcc(2, ""))
	}
	b.schedule(ownedBy("acme"), func(n *notifyq.Notification) { n.Delay = 4 * time.Minute })
	c := accepting()
	b.sendDue(b.config(c))
	require.Empty(t, c.all())
	b.limitByDefault(notifyq.TenantLimits{Quotas: emailQuota(notifyq.Quota{Daily: 5})})
	b.sendDue(b.config(c))
	require.Len(t, c.all(), 2)
}

func copiesPerDay(daily int64) notifyq.TenantLimits {
	return notifyq.TenantLimits{Quotas: emailQuota(notifyq.Quota{Daily: daily}), CountCopies: true}
}

func TestSystemQuotaRemovedByAPauseRechecksWaitingJobs(t *testing.T) {
	t.Parallel()
	b, c := countingCopies(t, 2), accepting()
	b.schedule(ownedBy("acme"), withBcc(2, ""))
	b.sendDue(b.config(c))
	require.Empty(t, c.all())
	b.limitTenant("acme", notifyq.TenantLimits{Paused: true})
	b.limitTenant("acme", notifyq.TenantLimits{})
	b.sendDue(b.config(c))
	require.Len(t, c.all(), 1)
}

func TestSystemQuotaChangeReachesAJobThatIsBeingDeferred(t *testing.T) {
	t.Parallel()
	own := func(l notifyq.TenantLimits) func(*bundle) { return func(b *bundle) { b.limitTenant("acme", l) } }
	byDefault := func(l notifyq.TenantLimits) func(*bundle) { return func(b *bundle) { b.limitByDefault(l) } }
	for name, c := range map[string]struct{ before, change func(*bundle) }{
		"raised":             {own(copiesPerDay(2)), own(copiesPerDay(3))},
		"removed":            {own(copiesPerDay(2)), own(notifyq.TenantLimits{})},
		"default raised":     {byDefault(copiesPerDay(2)), byDefault(copiesPerDay(3))},
		"default overridden": {byDefault(copiesPerDay(2)), own(copiesPerDay(3))},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			c.before(b)
			deferring, release := b.block("notification_queue", "update", `new.waits_for = 'larger_quota'`)
			id := b.schedule(ownedBy("acme"), withBcc(2, ""))
			b.run(accepting())
			deferring()
			c.change(b)
			release()
			require.Equal(t, 1, b.await(id, notifyq.StatusSent).AttemptCount)
		})
	}
}

// The change has already searched for waiting jobs, and the worker cannot see it yet.
func TestSystemQuotaChangeReachesAJobThatIsDeferredBeforeItsCommit(t *testing.T) {
	t.Parallel()
	raise := func(l *notifyq.TenantLimits) { *l = copiesPerDay(6) }
	for name, change := range map[string]func(context.Context, notifyq.Limits) (notifyq.StoredLimits, error){
		"default raised": func(ctx context.Context, l notifyq.Limits) (notifyq.StoredLimits, error) {
			return l.UpdateDefaults(ctx, raise, operator)
		},
		"default overridden": func(ctx context.Context, l notifyq.Limits) (notifyq.StoredLimits, error) {
			return l.Update(ctx, "acme", raise, operator)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			b.limitByDefault(copiesPerDay(2))
			b.run(accepting())
			deferred := func() uuid.UUID {
				id := b.schedule(ownedBy("acme"), withBcc(2, ""))
				require.Eventually(t, func() bool {
					return b.count(`@notification_queue where id = $1 and waits_for = 'larger_quota'`, id) == 1
				}, patience, poll)
				return id
			}
			early := deferred()
			rechecking, release := b.block("notification_queue", "update", fmt.Sprintf(`old.id = '%s'`, early))
			changed := make(chan error, 1)
			go func() {
				_, err := change(t.Context(), b.client.Limits())
				changed <- err
			}()
			rechecking()
			late := deferred()
			release()
			require.NoError(t, <-changed)
			b.await(late, notifyq.StatusSent)
			b.await(early, notifyq.StatusSent)
		})
	}
}
