package integration

import (
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// failedWith creates a failed job with the given error.
func (b *bundle) failedWith(message string) notifyq.Job {
	b.t.Helper()
	id := b.scheduled(email(fmt.Sprint("failed", b.keys.Add(1)))).ID
	b.end(notifyq.StatusFailed, notifyq.ReasonRefused, id)
	b.exec(`update @notification_outcomes set last_error = $2 where id = $1`, id, message)
	return b.job(id)
}

func TestListByCreationTime(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	jobs := []notifyq.Job{b.failedWith("x"), b.failedWith("x"), b.failedWith("x"), b.failedWith("x")}
	for _, p := range []notifyq.ListParams{{}, {Status: notifyq.StatusFailed}, {Error: "x"}, {Search: "failed"}, {Search: jobs[0].Recipient}} {
		p.Since = jobs[1].CreatedAt
		p.Until = jobs[3].CreatedAt
		p.Limit = 1
		require.Equal(t, []uuid.UUID{jobs[2].ID, jobs[1].ID}, b.idsOf(p), "%+v", p)
		p.Since, p.Until = p.Since.Add(1), p.Until.Add(1)
		require.Equal(t, []uuid.UUID{jobs[3].ID, jobs[2].ID}, b.idsOf(p), "%+v", p)
	}
	require.Empty(t, b.idsOf(notifyq.ListParams{Until: time.Unix(-1, 0)}))
	require.Len(t, b.idsOf(notifyq.ListParams{Since: time.Unix(-1, 0), Until: time.Date(9999, 1, 1, 0, 0, 0, 0, time.UTC)}), 4)
}

func TestEveryFailureGroupListsItsJobs(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	for _, message := range []string{
		"550 <a@example.test> unknown", "550 <b@example.test>\n unknown", "timeout", "timeout awaiting headers", `100% _ \`, "Überfüllt",
		strings.Repeat("long ", 100),
	} {
		b.failedWith(message)
	}
	b.end(notifyq.StatusFailed, notifyq.ReasonExpired, b.scheduled(email("expired")).ID)
	failures, err := b.client.Failures(t.Context(), notifyq.FailuresParams{})
	require.NoError(t, err)
	require.Len(t, failures.Kinds, 7)
	for _, kind := range failures.Kinds {
		ids := b.idsOf(notifyq.ListParams{Error: kind.Error, Limit: 1})
		require.Len(t, ids, kind.Count, kind.Error)
		require.Contains(t, ids, kind.JobID)
	}
	b.exec(`update @notification_queue set last_error = 'timeout', error_code = 'E42' where id = $1`, b.scheduled(email("retrying")).ID)
	sent := b.scheduled(email("sent")).ID
	b.end(notifyq.StatusSent, "", sent)
	b.exec(`update @notification_outcomes set warning = 'cc: timeout' where id = $1`, sent)
	require.Equal(t, []uuid.UUID{sent}, b.idsOf(notifyq.ListParams{Status: notifyq.StatusSent, ErrorContains: "timeout"}))
	for text, want := range map[string]int{"TIMEOUT": 3, " 550 ": 2, "überf": 1, "_": 1, "e42": 1, "a@example": 0, "t%t": 0} {
		require.Len(t, b.idsOf(notifyq.ListParams{ErrorContains: text, Limit: 1}), want, text)
	}
}

func TestListRejectsInvalidActivityFilters(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.scheduleAll(emails("k", 2))
	page, err := b.client.List(t.Context(), notifyq.ListParams{Limit: 1})
	require.NoError(t, err)
	now := time.Now()
	for field, all := range map[string][]notifyq.ListParams{
		"Until":         {{Since: now, Until: now}},
		"Since":         {{Since: now.AddDate(9000, 0, 0)}},
		"Error":         {{Error: " "}, {Error: "\xff"}},
		"ErrorContains": {{ErrorContains: " "}, {ErrorContains: "a\x00"}, {ErrorContains: strings.Repeat("e", 301)}},
		"ProviderID":    {{ProviderID: " "}},
		"Search":        {{Search: " "}, {Search: "\x00"}, {Search: strings.Repeat("s", 2049)}, {Search: "a", Recipient: "a"}},
		"Cursor":        {{Cursor: page.Next, Search: "k"}, {Cursor: page.Next, Until: now}, {Cursor: page.Next, Error: "x"}},
	} {
		for _, p := range all {
			_, err := b.client.List(t.Context(), p)
			requireInvalid(t, err, field)
		}
	}
}

func TestSearchFindsIDsKeysAndProviderIDs(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.end(notifyq.StatusSent, "", b.scheduled(email("other")).ID)
	for _, tenant := range []string{"", "acme"} {
		n := email(tenant + "order-17:shipped")
		n.Tenant = tenant
		id := b.scheduled(n).ID
		b.end(notifyq.StatusSent, "", id)
		message := tenant + "20260102.1@mg.example.test"
		b.exec(`update @notification_outcomes set provider_id = $2 where id = $1`, id, "<"+message+">")
		for _, text := range []string{
			strings.ToUpper(id.String()), "<" + id.String() + "@example.test>", n.IdempotencyKey, tenant + "order-17", message, " <" + message + ">\r\n",
		} {
			for _, client := range []*notifyq.Client{b.client, b.client.ForTenant(tenant)} {
				ids, _ := walk(t, client, notifyq.ListParams{Search: text}, nil)
				require.Equal(t, []uuid.UUID{id}, ids, text)
			}
			require.Empty(t, b.idsOf(notifyq.ListParams{Search: text, Tenant: "other"}), text)
			require.Empty(t, b.idsOf(notifyq.ListParams{Search: text, Status: notifyq.StatusFailed}), text)
			require.Empty(t, b.idsOf(notifyq.ListParams{Search: text, Channel: notifyq.ChannelSMS}), text)
			require.Zero(t, b.erased(notifyq.EraseParams{Recipient: text}), "erasure matches only recipients")
		}
	}
}

func TestCancelManyCancelsOnlyTheCountedJobs(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.scheduleAll(emails("k", 1101))
	b.hold(ids[1])
	sms := b.scheduled(to(notifyq.ChannelSMS, "+491711234567", "sms")).ID
	run := func(client *notifyq.Client, p notifyq.CancelParams) (total int, until time.Time) {
		for {
			done, err := client.CancelMany(t.Context(), p)
			require.NoError(t, err)
			total += done.Count
			p.Filter.Cursor = done.Next
			if done.Next == "" {
				return total, done.Until
			}
		}
	}
	total, _ := run(b.client.ForTenant("acme"), notifyq.CancelParams{})
	require.Zero(t, total)
	total, until := run(b.client, notifyq.CancelParams{Filter: notifyq.ListParams{Channel: notifyq.ChannelEmail, Limit: 400}, DryRun: true})
	require.Equal(t, 1100, total)
	require.Empty(t, b.operations())

	later := b.scheduled(email("later")).ID
	op := notifyq.Operation{Actor: "ann", Reason: "wrong campaign"}
	total, _ = run(b.client, notifyq.CancelParams{Filter: notifyq.ListParams{Channel: notifyq.ChannelEmail, Until: until}, Operation: op})
	require.Equal(t, 1100, total)
	require.Equal(t, []uuid.UUID{later, sms}, b.idsOf(notifyq.ListParams{Status: notifyq.StatusPending}))
	audit, err := b.client.Operations(t.Context(), ids[0])
	require.NoError(t, err)
	require.Equal(t, []notifyq.JobOperation{{At: b.job(ids[0]).CancelledAt, What: "cancel_many", Operation: op}}, audit)

	for field, filter := range map[string]notifyq.ListParams{"Status": {Status: notifyq.StatusSent}, "Search": {Search: "k"}} {
		_, err := b.client.CancelMany(t.Context(), notifyq.CancelParams{Filter: filter})
		requireInvalid(t, err, field)
	}
}

func TestCancelManySkipsJobsClaimedAfterTheScan(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ids := b.scheduleAll(emails("k", 3))
	client := b.newClient(b.hookedPool("with job as", func() { b.hold(ids[0]) }), notifyq.ClientConfig{})
	done, err := client.CancelMany(t.Context(), notifyq.CancelParams{})
	require.NoError(t, err)
	require.Equal(t, 2, done.Count)
	require.Equal(t, notifyq.StatusProcessing, b.job(ids[0]).Status)
}

func TestRedriveTakesTheListedJobs(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	jobs := []notifyq.Job{b.failedWith("mailbox full"), b.failedWith("mailbox full"), b.failedWith("unknown"), b.failedWith("mailbox full")}
	since, until := jobs[1].CreatedAt, jobs[3].CreatedAt
	listed := b.idsOf(notifyq.ListParams{Since: since, Until: until, ErrorContains: "Full"})
	r, err := b.client.StartRedrive(t.Context(), notifyq.StartRedriveParams{
		Status: notifyq.StatusFailed, CreatedSince: since, CreatedUntil: until, ErrorContains: "Full",
	})
	require.NoError(t, err)
	require.Equal(t, 1, r.Total)
	_, err = b.store.StepRedrive(t.Context(), b.Pool, r.ID, 500, storedRecipient)
	require.NoError(t, err)
	require.Equal(t, listed, b.idsOf(notifyq.ListParams{Status: notifyq.StatusPending}))
}

func TestSendNowDeliversAScheduledJob(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	due := b.scheduled(email("due")).Job
	job, err := b.client.SendNow(t.Context(), due.ID, notifyq.Operation{})
	require.NoError(t, err)
	require.Equal(t, due.NextAttemptAt, job.NextAttemptAt, "a due job keeps its place")

	id := b.scheduleSecret("later", func(n *notifyq.Notification) { n.Delay = time.Hour })
	b.run(provider(func(notifyq.Delivery) error { return nil }))
	b.await(due.ID, notifyq.StatusSent)
	_, err = b.client.ForTenant("acme").SendNow(t.Context(), id, notifyq.Operation{})
	require.ErrorIs(t, err, notifyq.ErrNotFound)
	_, err = b.client.SendNow(t.Context(), id, notifyq.Operation{Actor: "ann"})
	require.NoError(t, err)
	b.await(id, notifyq.StatusSent)
	job, err = b.client.SendNow(t.Context(), id, notifyq.Operation{})
	require.ErrorIs(t, err, notifyq.ErrNotPending)
	require.Equal(t, notifyq.StatusSent, job.Status)
	require.Equal(t, 1, b.count("@operations where what = 'send_now' and actor = 'ann' and job_id = $1", id))
}

func TestTenantsSeeNoWorkersOrOperators(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ctx := t.Context()
	tenant := b.client.ForTenant("")
	batch := emails("k", 4)
	ids := b.scheduleAll(slices.Clone(batch))
	b.hold(ids[0])
	b.exec(`update @notification_queue set locked_by = 'canary', attempt_count = 2 where id = $1`, ids[0])
	b.exec(`insert into @notification_attempts (id, redrive_count, number, started_at, ended_at, class, worker)
		values ($1, 0, 1, now(), now(), 'transient', 'canary')`, ids[0])
	op := notifyq.Operation{Actor: "canary", Reason: "canary"}
	own, err := tenant.Cancel(ctx, ids[3], notifyq.Operation{Reason: "own"})
	require.NoError(t, err)
	require.Equal(t, "own", own.Reason)
	_, err = b.client.Cancel(ctx, ids[1], op)
	require.NoError(t, err)
	_, err = b.client.CancelMany(ctx, notifyq.CancelParams{Operation: op})
	require.NoError(t, err)

	reads := func(c *notifyq.Client, id uuid.UUID, n notifyq.Notification) []string {
		return []string{
			fmt.Sprint(c.Get(ctx, id)), fmt.Sprint(c.GetByKey(ctx, n.IdempotencyKey)), fmt.Sprint(c.ListByKey(ctx, n.IdempotencyKey)),
			fmt.Sprint(c.ListByKeyPrefix(ctx, "k")), fmt.Sprint(c.List(ctx, notifyq.ListParams{})), fmt.Sprint(c.Explain(ctx, id)),
			fmt.Sprint(c.Cancel(ctx, id, op)), fmt.Sprint(c.Redrive(ctx, id, op)), fmt.Sprint(c.SendNow(ctx, id, op)),
			fmt.Sprint(c.Reveal(ctx, id, op)), fmt.Sprint(c.Operations(ctx, id)), fmt.Sprint(c.Attempts(ctx, ids[0])),
			fmt.Sprint(c.Schedule(ctx, n)), fmt.Sprint(c.ScheduleMany(ctx, []notifyq.Notification{n})),
		}
	}
	for i, id := range ids[:3] {
		for call, text := range reads(b.client, id, batch[i]) {
			require.Contains(t, text, "canary", "call %d", call)
		}
		for call, text := range reads(tenant, id, batch[i]) {
			require.NotContains(t, text, "canary", "call %d", call)
		}
	}
}
