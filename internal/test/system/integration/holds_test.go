package integration

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/notifyqtype"
)

func addressed(tenant, recipient string) func(*notifyq.Notification) {
	return func(n *notifyq.Notification) { n.Tenant, n.Recipient = tenant, recipient }
}

func (b *bundle) openCircuits() []notifyq.Hold {
	b.t.Helper()
	holds, err := b.client.Holds(b.t.Context())
	require.NoError(b.t, err)
	return slices.DeleteFunc(holds, func(h notifyq.Hold) bool { return !h.CircuitOpen })
}

// awaitCircuits waits until exactly n circuits are open and returns them.
func (b *bundle) awaitCircuits(n int) (open []notifyq.Hold) {
	b.t.Helper()
	require.Eventually(b.t, func() bool {
		open = b.openCircuits()
		return len(open) == n
	}, patience, poll)
	return open
}

// causeCodes returns the codes of a job's current explanation.
func (b *bundle) causeCodes(id uuid.UUID) (codes []notifyq.CauseCode) {
	b.t.Helper()
	why, err := b.client.Explain(b.t.Context(), id)
	require.NoError(b.t, err)
	for _, c := range why.Causes {
		codes = append(codes, c.Code)
	}
	return codes
}

func TestHoldsAndExplainNameAHeldDestination(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.run(newCourier(func(_ context.Context, d notifyq.Delivery) error {
		if strings.HasSuffix(d.Recipient, "@busy.example") {
			return notifyq.WithScope(notifyq.RetryAfter(errors.New("451 try later"), time.Hour), notifyq.ScopeDestination)
		}
		return nil
	}))
	failed := b.schedule(addressed("acme", "ann@busy.example"))
	hold := b.awaitCircuits(1)[0]
	require.Equal(t, notifyq.Hold{
		Channel: notifyq.ChannelEmail, Scope: notifyq.ScopeDestination, Tenant: "acme", Destination: "busy.example",
		CircuitOpen: true, Cause: "failing", JobID: failed, Since: hold.Since, ProbeAt: hold.ProbeAt,
	}, hold)
	require.WithinDuration(t, hold.Since.Add(time.Hour), hold.ProbeAt, time.Minute)

	for _, tenant := range []string{"acme-2", "acme-3"} { // the third tenant widens the hold to all tenants
		failed = b.schedule(addressed(tenant, tenant+"@busy.example"))
		b.causes(failed, notifyqtype.CauseCircuitOpen)
	}
	require.True(t, b.awaitCircuits(3)[0].AllTenants)
	inside := b.schedule(addressed("shop", "bob@busy.example"))
	_, cause := b.causes(inside, notifyqtype.CauseCircuitOpen)
	require.Contains(t, cause.Text, "The circuit is open for EMAIL jobs to busy.example because calls keep failing.")
	require.Equal(t, failed, cause.JobID)

	shop := b.client.ForTenant("shop")
	var why notifyq.Explanation
	require.Eventually(t, func() bool { // a worker claims the job once, to move it to a subqueue
		var err error
		why, err = shop.Explain(t.Context(), inside)
		require.NoError(t, err)
		return why.Causes[0].Code == notifyqtype.CauseCircuitOpen
	}, patience, poll)
	require.Contains(t, why.Causes[0].Text, `The circuit is open for EMAIL jobs of tenant "shop" to busy.example.`)
	require.NotRegexp(t, "acme|try later|"+failed.String(), fmt.Sprint(why.Causes))
	_, err := shop.Holds(t.Context())
	requireInvalid(t, err, "Tenant")

	require.NoError(t, b.client.PauseChannel(t.Context(), notifyq.ChannelEmail, operator))
	codes, _ := b.causes(b.schedule(addressed("other", "cy@fine.example")), notifyq.CauseChannelPaused)
	require.Len(t, codes, 1)
}

func TestExplainAppliesAWideHoldOnlyToItsScope(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	inside, outside := b.schedule(addressed("acme", "ann@example.com")), b.schedule(addressed("shop", "ann@example.com"))
	b.exec(`insert into @channel_states (channel, doubted_at, probe_at) values ('EMAIL', now(), now())`)
	b.HoldTenant(t, "acme", inside)
	b.exec(`update @holds set wide = true`)
	require.Contains(t, b.causeCodes(inside), notifyq.CauseProviderLeftAlone)
	require.Equal(t, []notifyq.CauseCode{notifyq.CauseNoWorker}, b.causeCodes(outside))

	b.exec(`update @holds set expires_at = now()`)
	require.Equal(t, []notifyq.CauseCode{notifyq.CauseNoWorker}, b.causeCodes(inside))
	b.awaitCircuits(0)
}

func TestEraseRecipientRemovesItsHolds(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.client = b.newClient(b.Pool, notifyq.ClientConfig{RecipientKey: func(_ notifyq.Channel, r string) string { return strings.ToLower(r) }})
	b.run(failing(notifyq.WithScope(notifyq.SlowDown(errors.New("429"), time.Hour), notifyq.ScopeRecipient)))
	for _, to := range [][2]string{{"acme", "ann@EXAMPLE.com"}, {"shop", "ann@example.com"}, {"acme", "bob@example.com"}} {
		b.causes(b.schedule(addressed(to[0], to[1])), notifyqtype.CauseCircuitOpen)
	}
	require.Empty(t, b.awaitCircuits(3)[0].Destination, "a recipient's domain is not reported")

	_, err := b.client.ForTenant("acme").EraseRecipient(t.Context(), "ann@example.com")
	require.NoError(t, err)
	require.Equal(t, 2, b.count(`@holds where open`))
	require.Equal(t, 1, b.count(`@holds where open and tenant = 'shop'`))

	b.exec(`update @holds set job_id = gen_random_uuid() where tenant = 'shop'`) // as if retention had deleted the job
	_, err = b.client.EraseRecipient(t.Context(), "ann@example.com")
	require.NoError(t, err)
	require.Equal(t, "bob@example.com", b.job(b.awaitCircuits(1)[0].JobID).Recipient)
}

func TestExplainReportsUnansweredCalls(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	cfg := b.config(failing(notifyq.Ambiguous(errors.New("no response"))))
	cfg.MaxUnansweredCalls = 2
	b.start(cfg)
	id := b.schedule(withAttempts(notifyq.MaxAttemptsLimit))
	_, waiting := b.causes(id, notifyqtype.CauseRetry)
	require.Regexp(t, "^1 call got no response .* or sooner if", waiting.Text)

	b.exec(`update @notification_queue set next_attempt_at = now()`)
	_, ended := b.causes(id, notifyqtype.CauseDeadLettered)
	require.Contains(t, ended.Text, "MaxUnansweredCalls")

	_, parked := b.causes(b.schedule(func(n *notifyq.Notification) { n.OnAmbiguous = notifyq.AmbiguousPark }), notifyqtype.CauseDeadLettered)
	require.NotContains(t, parked.Text, "MaxUnansweredCalls")
}
