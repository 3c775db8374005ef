package integration

import (
	"encoding/base64"
	"fmt"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// Tenants share the tables here, and one of them has more jobs than a page reads.

// crowd gives a tenant that many jobs to u@example.test, of which half have failed.
func (b *bundle) crowd(tenant string, jobs int) {
	b.t.Helper()
	for from := 0; from < jobs; from += 9000 {
		ns := emails(fmt.Sprint(tenant, from), min(9000, jobs-from))
		for i := range ns {
			ns[i].Tenant = tenant
		}
		b.end(notifyq.StatusFailed, "because", b.scheduleAll(ns)[:len(ns)/2]...)
	}
}

// An answer about a tenant's own jobs neither names nor counts another one's: not the time of their last mail to the same address either.
func TestListsTellNothingOfOtherTenants(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.crowd("crowd", 12_000)
	small := b.client.ForTenant("small")
	own := email("own")
	own.Recipient = "ann@example.test"
	scheduled, err := small.Schedule(t.Context(), own)
	require.NoError(t, err)
	for _, status := range append([]notifyq.Status{""}, everyStatus...) {
		for recipient, jobs := range map[string][]uuid.UUID{"": {scheduled.ID}, "u@example.test": nil, "ann@example.test": {scheduled.ID}} {
			for _, client := range []*notifyq.Client{small, b.client} {
				if status != "" && status != notifyq.StatusPending {
					jobs = nil
				}
				page, err := client.List(t.Context(), notifyq.ListParams{Status: status, Recipient: recipient, Tenant: "small"})
				require.NoError(t, err)
				require.Empty(t, page.Next, "%s %s", status, recipient)
				require.Len(t, page.Jobs, len(jobs), "%s %s", status, recipient)
			}
		}
	}
	stats, err := small.Stats(t.Context())
	require.NoError(t, err)
	require.Equal(t, int64(1), stats.Jobs[notifyq.StatusPending])
	require.Zero(t, stats.Jobs[notifyq.StatusFailed])
	require.False(t, stats.Estimated)
}

// For the empty tenant there is no index, so its pages may read others' jobs. Their cursors say when it was, but not to the moment.
func TestCursorOfTheEmptyTenantNamesNobodysJob(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.exec(`insert into @notifications (id, tenant, idempotency_key, request_fingerprint, recipient, recipient_key, channel, payload, priority, scheduled_at, max_attempts)
		select (lpad(to_hex(1700000000000 + i * 10), 12, '0') || '7abc8' || right(md5(i::text), 15))::uuid,
		       case when i in (100, 200, 44000) then '' else 'crowd' end, 'k' || i, '', 'u', 'u', 'EMAIL', '{}', 2, now(), 4
		  from generate_series(1, 45000) i`)
	b.exec(`insert into @notification_queue (id, tenant, channel, priority, next_attempt_at, max_attempts, updated_at)
		select id, tenant, channel, priority, scheduled_at, max_attempts, now() from @notifications`)
	wanted := one[[]uuid.UUID](b, `select array_agg(id order by id desc) from @notifications where tenant = ''`)
	none := b.client.ForTenant("")
	for _, p := range []notifyq.ListParams{{Limit: 1}, {Status: notifyq.StatusPending, Recipient: "u"}} {
		var got []uuid.UUID
		pages := 0
		for {
			page, err := none.List(t.Context(), p)
			require.NoError(t, err)
			pages++
			for _, job := range page.Jobs {
				got = append(got, job.ID)
			}
			if page.Next == "" {
				break
			}
			if named := cursorID(t, page.Next); len(page.Jobs) == 0 || named != page.Jobs[len(page.Jobs)-1].ID {
				require.Zero(t, b.count(`@notifications where id = $1`, named), "%+v", p)
			}
			p.Cursor = page.Next
		}
		require.Equal(t, wanted, got)
		require.Less(t, pages, 8)
	}
}

// cursorID is the id in a cursor.
func cursorID(t *testing.T, cursor string) uuid.UUID {
	t.Helper()
	raw, err := base64.RawURLEncoding.DecodeString(cursor)
	require.NoError(t, err)
	return uuid.UUID(raw[1:17])
}

// Each batch of an erasure goes on where the one before ended. It reads a job some six times.
func TestErasureReadsEachJobAFewTimes(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	const jobs = 10_000
	ids := b.scheduleAll(emails("k", jobs))
	b.end(notifyq.StatusSent, "", ids...)
	read := func() int {
		return one[int](b, `select sum(idx_tup_read)::int from pg_stat_all_indexes where schemaname = $1 and relname = 'notifications'`, b.Schema)
	}
	before := read()
	pool := b.newPool(func(cfg *pgxpool.Config) { cfg.ConnConfig.RuntimeParams["application_name"] = b.Schema })
	erased, err := b.newClient(pool, notifyq.ClientConfig{}).EraseRecipient(t.Context(), "u@example.test")
	require.NoError(t, err)
	require.Equal(t, notifyq.Erased{Erased: jobs}, erased)
	pool.Close() // a session tells what it read at its end
	require.Eventually(t, func() bool {
		return b.count(`pg_stat_activity where application_name = $1`, b.Schema) == 0 && read() > before+jobs
	}, patience, poll)
	require.Less(t, read()-before, 10*jobs)
}

// A recipient may have got much mail of which one failed, or may be one of many whose mail did.
func TestRedriveOfARecipientFindsOneAmongMany(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ns := emails("to one", 9000)
	for i := range ns {
		ns[i].Tenant = "acme"
	}
	ids := b.scheduleAll(ns)
	b.end(notifyq.StatusSent, "", ids[:8998]...)
	b.end(notifyq.StatusFailed, "because", ids[8998])
	for i := range ns {
		ns[i].IdempotencyKey, ns[i].Recipient = fmt.Sprint("others", i), fmt.Sprintf("%d@example.test", i)
	}
	b.end(notifyq.StatusDeadLettered, notifyq.ReasonExhausted, append(b.scheduleAll(ns), ids[8999])...)
	for _, client := range []*notifyq.Client{b.client.ForTenant("acme"), b.client} {
		for status, id := range map[notifyq.Status]uuid.UUID{notifyq.StatusFailed: ids[8998], notifyq.StatusDeadLettered: ids[8999]} {
			done, err := client.RedriveMany(t.Context(), notifyq.RedriveParams{Status: status, Recipient: "u@example.test"})
			require.NoError(t, err)
			require.Equal(t, notifyq.Redriven{Retried: 1}, done)
			require.Equal(t, notifyq.StatusPending, b.job(id).Status)
			b.end(status, "because", id)
		}
	}
}

// Which keys a recipient may have depends on the channels in use. A tenant may have used one long ago.
func TestErasureFindsAChannelThatOnlyOthersUseNow(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	client := b.newClient(b.Pool, notifyq.ClientConfig{RecipientKey: func(channel notifyq.Channel, recipient string) string {
		if channel == "fax" {
			return "fax:" + recipient
		}
		return recipient
	}})
	fax := func(tenant string) notifyq.Notification {
		return notifyq.Notification{IdempotencyKey: "fax", Tenant: tenant, Recipient: "+49 30 1", Channel: "fax", Payload: []byte(`{}`)}
	}
	_, err := client.Schedule(t.Context(), fax("acme"))
	require.NoError(t, err)
	ns := emails("many", 6000)
	for i := range ns {
		ns[i].Tenant = "acme"
	}
	b.scheduleAll(ns)
	_, err = client.Schedule(t.Context(), fax("other"))
	require.NoError(t, err)
	erased, err := client.ForTenant("acme").EraseRecipient(t.Context(), "+49 30 1")
	require.NoError(t, err)
	require.Equal(t, notifyq.Erased{Cancelled: 1, Erased: 1}, erased)
}
