package console_test

import (
	"context"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/console"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/notifyqtest"
	"github.com/notifyq/notifyq/notifyqtype"
)

// row returns a job's row in the activity list.
func (b *browser) row(job notifyq.Job) string {
	b.t.Helper()
	_, row, found := strings.Cut(b.get("activity"), "jobs/"+job.ID.String())
	require.True(b.t, found)
	row, _, _ = strings.Cut(row, "</tr>")
	return row
}

// causes returns the codes of a job's explanation.
func (b *browser) causes(job notifyq.Job) (codes []notifyq.CauseCode) {
	b.t.Helper()
	why, err := b.client.Explain(b.t.Context(), job.ID)
	require.NoError(b.t, err)
	for _, c := range why.Causes {
		codes = append(codes, c.Code)
	}
	return codes
}

func (b *browser) limitAcme(l notifyq.TenantLimits) {
	b.t.Helper()
	require.NoError(b.t, b.client.Limits().Set(b.t.Context(), "acme", l, notifyq.Operation{}))
}

func TestListsNameTheRateForJobsBehindTheNextToken(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	for _, o := range []console.Options{{}, acmeViewer(false)} {
		b := open(t, o)
		b.worker("mail-1", "0")
		b.limitAcme(notifyq.TenantLimits{RatePerSecond: 0.1})
		first := b.schedule(notifyq.Notification{IdempotencyKey: "first", Tenant: "acme"})
		for i := range 20 {
			job := b.schedule(notifyq.Notification{IdempotencyKey: strconv.Itoa(i), Tenant: "acme"})
			require.Equal(t, []notifyq.CauseCode{notifyqtype.CauseTenantRate}, b.causes(job))
		}
		require.Equal(t, 20, strings.Count(b.get("activity"), "Tenant rate limit reached"))
		require.Equal(t, []notifyq.CauseCode{notifyqtype.CauseNext}, b.causes(first))
		require.NotContains(t, b.row(first), "rate limit")
	}
}

// A job with an unknown outcome keeps its reservation, so a full quota delays only the others.
func TestListsNameAQuotaOnlyForJobsWithoutAReservation(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	b.worker("mail-1", "0")
	b.limitAcme(notifyq.TenantLimits{Quotas: map[notifyq.Channel]notifyq.Quota{"EMAIL": {Monthly: 1}}})
	reserved := b.schedule(notifyq.Notification{IdempotencyKey: "reserved", Tenant: "acme", OnAmbiguous: notifyq.AmbiguousPark})
	b.deliver(context.DeadlineExceeded)
	_, err := b.client.Redrive(t.Context(), reserved.ID, notifyq.Operation{})
	require.NoError(t, err)
	blocked := b.schedule(notifyq.Notification{IdempotencyKey: "blocked", Tenant: "acme"})

	require.NotContains(t, b.causes(reserved), notifyqtype.CauseTenantQuota)
	require.Contains(t, b.causes(blocked), notifyqtype.CauseTenantQuota)
	require.NotContains(t, b.row(reserved), "quota")
	require.Contains(t, b.row(blocked), "Tenant quota used")
}

func TestListsFindACircuitAmongManyHolds(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	b.worker("mail-1", "0")
	job := b.schedule(notifyq.Notification{IdempotencyKey: "held", Tenant: "t999"})
	b.exec(`insert into @holds (channel, open, kind, tenant, destination, recipient, cause, wide, job_id, since, probe_at, retry_at, expires_at)
		select 'EMAIL', true, 4, 't' || i, '', 0, 'failing', false, $1, now(), now(), now(), now() + interval '1 hour' from generate_series(1, 1100) i`, job.ID)
	require.Equal(t, []notifyq.CauseCode{notifyqtype.CauseCircuitOpen}, b.causes(job))
	require.Contains(t, b.row(job), "Circuit open")
}

func TestListsDoNotBlameTheChannelOfAFallbackThatWaitsForItsPrimary(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	primary := b.schedule(notifyq.Notification{IdempotencyKey: "primary", Fallback: &notifyq.Fallback{
		Channel: "SMS", Recipient: "+15550100123", Payload: []byte(`{}`), After: time.Minute,
	}})
	fallback := notifyq.Job{ID: primary.FallbackID}
	require.NoError(t, b.client.PauseChannel(t.Context(), "SMS", notifyq.Operation{}))
	called, release := make(chan struct{}), make(chan struct{})
	provider := notifyq.ProviderFunc(func(context.Context, notifyq.Delivery) (notifyq.Receipt, error) {
		close(called)
		<-release
		return notifyq.Receipt{}, nil
	})
	done := make(chan error)
	go func() {
		done <- notifyqtest.RunDue(t.Context(), b.db.Pool, dbtest.WithMargins(notifyq.WorkerConfig{
			Schema: b.db.Schema, Providers: map[notifyq.Channel]notifyq.ProviderConfig{"EMAIL": {Provider: provider}},
		}))
	}()
	defer func() {
		close(release)
		require.NoError(t, <-done)
	}()
	<-called
	_, err := b.client.SendNow(t.Context(), fallback.ID, notifyq.Operation{})
	require.NoError(t, err)

	require.Equal(t, []notifyq.CauseCode{notifyqtype.CauseFallback}, b.causes(fallback))
	require.Contains(t, b.row(fallback), "Fallback, not started")
}

func TestListsKeepTheDueTimeBesideAWarningOfNoWorker(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b := open(t, console.Options{})
	b.worker("mail-1", "0")
	job := b.schedule(notifyq.Notification{IdempotencyKey: "later", Channel: "FAX", SendAt: time.Now().Add(time.Hour)})
	require.Regexp(t, `(?s)Due <time.*Warning:`, b.row(job))
}
