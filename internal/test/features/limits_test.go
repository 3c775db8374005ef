package features

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/notifyqtype"
)

// avoidMidnight waits for the next UTC day if budgets and quotas could otherwise reset during the test.
func avoidMidnight() {
	const day = 24 * time.Hour
	if left := time.Until(time.Now().Truncate(day).Add(day)); left < patience {
		time.Sleep(left + time.Second)
	}
}

func TestRecipientAtTheRateLimitStillGetsALoginCode(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	cfg := f.workerConfig()
	cfg.RateLimits = []notifyq.RateLimit{{Max: 2, Window: time.Hour, Reserve: 1}}
	f.startWorker(cfg)

	f.send(email(ann, "first offer"))
	f.awaitCause(f.schedule(email(ann, "second offer")), notifyqtype.CauseRateLimited)
	f.send(withPriority(notifyq.PriorityHigh, email(ann, "login code")))
	f.send(email(bob, "Bob's offer"))
	require.Equal(t, []string{"first offer", "login code", "Bob's offer"}, f.texts())
}

func TestJobOverItsCategoryLimitWaitsOrIsDropped(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	policy := notifyq.Policy{Limits: []notifyq.CategoryLimit{
		{Channel: notifyq.ChannelEmail, Max: 1, Window: time.Hour},
		{Channel: notifyq.ChannelSMS, Max: 1, Window: time.Hour, Drop: true},
	}}
	require.NoError(t, f.client.Policies().Set(t.Context(), "offers", policy, byOperator))

	f.startWorker(f.workerConfig())
	f.send(inCategory("offers", email(ann, "first email")))
	f.send(inCategory("offers", sms(annPhone, "first SMS")))

	waiting := f.schedule(inCategory("offers", email(ann, "second email")))
	dropped := f.schedule(inCategory("offers", sms(annPhone, "second SMS")))
	require.Equal(t, notifyq.ReasonCategoryLimit, f.await(dropped, notifyq.StatusCancelled).Reason)
	f.awaitCause(waiting, notifyqtype.CauseCategoryLimit)
	require.Equal(t, []string{"first email", "first SMS"}, f.texts())
}

func TestQuietHoursHoldAJobOnlyWhereItIsNight(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	now := time.Now().UTC()
	night := notifyq.QuietHours{From: now.Add(-time.Hour).Format("15:04"), Until: now.Add(time.Hour).Format("15:04")}
	policy := notifyq.Policy{TimeZone: "UTC", QuietHours: []notifyq.QuietHours{night}}
	require.NoError(t, f.client.Policies().Set(t.Context(), "offers", policy, byOperator))

	asleep := f.schedule(inCategory("offers", email(ann, "asleep")))
	awake := inCategory("offers", email(bob, "awake"))
	awake.TimeZone = "Asia/Tokyo"

	f.startWorker(f.workerConfig())
	f.send(awake)
	f.awaitCause(asleep, notifyqtype.CauseQuietHours)
	require.Equal(t, []string{"awake"}, f.texts())

	require.NoError(t, f.client.Policies().Delete(t.Context(), "offers", byOperator))
	f.await(asleep, notifyq.StatusSent)
}

func TestSpentBudgetStopsItsChannelUntilItIsRemoved(t *testing.T) {
	t.Parallel()
	avoidMidnight()
	f := newFixture(t)

	require.NoError(t, f.client.SetBudget(t.Context(), notifyq.ChannelSMS, notifyq.Budget{Daily: 1}, byOperator))
	f.startWorker(f.workerConfig())
	f.send(sms(annPhone, "within budget"))

	over := f.schedule(sms(bobPhone, "over budget"))
	f.send(email(bob, "other channel"))
	f.awaitCause(over, notifyqtype.CauseChannelBudget)
	require.Equal(t, notifyq.ChannelSMS, f.awaitProblem(notifyqtype.ProblemBudgetExhausted).Channel)
	require.Equal(t, []string{"within budget", "other channel"}, f.texts())

	require.NoError(t, f.client.DeleteBudget(t.Context(), notifyq.ChannelSMS, byOperator))
	f.await(over, notifyq.StatusSent)
}

func TestStagingWorkerSendsOnlyToAllowedRecipients(t *testing.T) {
	t.Parallel()
	f := newFixture(t)

	cfg := f.workerConfig()
	cfg.AllowedRecipients = []string{"@staff.example"}
	f.startWorker(cfg)

	customer := f.schedule(email(ann, "for a customer"))
	f.send(email("qa@staff.example", "for a tester"))
	require.Equal(t, notifyq.ReasonNotAllowed, f.await(customer, notifyq.StatusFailed).Reason)
	require.Equal(t, []string{"for a tester"}, f.texts())
}
