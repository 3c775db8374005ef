package notifyq_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/smtp"
)

type declaring struct {
	notifyq.Provider
	timeout time.Duration
}

func (p declaring) DefaultTimeout() time.Duration { return p.timeout }

func TestProvidersDeclareTheirDefaultTimeout(t *testing.T) {
	t.Parallel()
	type config = notifyq.ProviderConfig
	check := func(p config, want ...time.Duration) {
		t.Helper()
		got, err := notifyq.TimeoutsOf(notifyq.WorkerConfig{Lease: time.Second, Providers: map[notifyq.Channel]config{"A": p}}, "A")
		require.NoError(t, err)
		require.Equal(t, want, got, "%T", p.Provider)
	}
	plain, mail := newCourier(), new(smtp.Provider)
	for want, providers := range map[time.Duration][]notifyq.Provider{
		10 * time.Second: {plain, declaring{plain, 0}, declaring{plain, -1}},
		10 * time.Minute: {mail},
		time.Millisecond: {declaring{plain, 1}},
		time.Hour:        {declaring{plain, 48 * time.Hour}},
	} {
		for _, p := range providers {
			check(config{Provider: p}, want)
			check(config{Provider: p, Timeout: time.Second}, time.Second)
		}
	}
	route := &notifyq.Route{Failover: []config{
		{Name: "a", Provider: mail}, {Name: "b", Provider: plain}, {Name: "c", Provider: mail, Timeout: time.Second},
	}}
	check(config{Route: route}, 10*time.Minute, 10*time.Second, time.Second)
	check(config{Route: route, Timeout: time.Minute}, time.Minute, time.Minute, time.Second)
}

// slowSMTP has the SMTP provider's declarations, and a server that the test controls.
type slowSMTP struct {
	*smtp.Provider
	deliver notifyq.ProviderFunc
}

func (p slowSMTP) Deliver(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
	return p.deliver(ctx, d)
}

func TestSMTPWaitsForASlowConfirmationByDefault(t *testing.T) {
	t.Parallel()
	b, c, began := newBundle(t), newCourier(), time.Now()
	deadlines := make(chan time.Time, 5)
	provider := slowSMTP{deliver: func(ctx context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
		deadline, _ := ctx.Deadline()
		deadlines <- deadline
		return c.Deliver(ctx, d)
	}}
	cfg := b.config(provider)
	cfg.Providers["EMAIL"], cfg.Lease = notifyq.ProviderConfig{Provider: provider}, 8*time.Second
	id := b.schedule(1)[0]
	b.start(cfg)
	c.next(t)
	require.GreaterOrEqual(t, (<-deadlines).Sub(began), 10*time.Minute)
	lease := func() time.Time { return one[time.Time](b, `select leased_until from @notification_queue`) }
	before := lease()
	require.Eventually(t, func() bool { return lease().After(before) }, patience, poll, "the lease is renewed during the call")
	c.respond(t, 1, nil)
	require.Equal(t, 1, b.await(id, notifyq.StatusSent).AttemptCount)
}
