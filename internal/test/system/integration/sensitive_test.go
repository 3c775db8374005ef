package integration

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/store/schema"
)

const oneTimeCode = "code-x7q4"

// sensitivePair returns a small and a large sensitive notification, whose group and recipient have the given name.
func sensitivePair(name string) []notifyq.Notification {
	ns := []notifyq.Notification{
		mailWith(name+"-small", `{ "text": "`+oneTimeCode+`" }`),
		mailWith(name+"-large", `{ "text": "`+strings.Repeat(oneTimeCode, 8000)+`" }`),
	}
	for i := range ns {
		ns[i].Sensitive = true
		ns[i].Group = name
		ns[i].Recipient = name + "@example.test"
		ns[i].OnAmbiguous = notifyq.AmbiguousPark
	}
	return ns
}

func (b *bundle) tablesWithCode() (tables []string) {
	b.t.Helper()
	for _, table := range schema.Tables() {
		if b.count("@"+table+" t where strpos(t::text, $1) > 0", oneTimeCode) > 0 {
			tables = append(tables, table)
		}
	}
	return tables
}

// redriveUnchecked requeues a job as an earlier release would.
func (b *bundle) redriveUnchecked(id uuid.UUID) {
	b.t.Helper()
	b.exec(`with gone as (delete from @notification_outcomes where id = $1)
		insert into @notification_queue (id, tenant, channel, priority, next_attempt_at, max_attempts, on_ambiguous, redrive_count,
			last_redriven_at, updated_at)
		select id, tenant, channel, priority, now(), max_attempts, on_ambiguous, 1, now(), now() from @notifications where id = $1`, id)
}

func TestSensitivePayloadIsErasedWithoutAWorker(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ctx := t.Context()
	op := notifyq.Operation{Reason: "test"}
	ok := func(_ any, err error) { require.NoError(t, err) }
	for name, end := range map[string]func(ids []uuid.UUID){
		"cancel": func(ids []uuid.UUID) {
			ok(b.client.Cancel(ctx, ids[0], op))
			ok(b.client.CancelByKey(ctx, "cancel-large", op))
		},
		"bulk":  func(ids []uuid.UUID) { ok(b.store.CancelMany(ctx, b.Pool, ids, nil, store.BulkAction{}, false)) },
		"group": func([]uuid.UUID) { ok(b.client.Group("group").Cancel(ctx, op)) },
		"erase": func([]uuid.UUID) { ok(b.client.EraseRecipient(ctx, "erase@example.test")) },
		"replace": func([]uuid.UUID) {
			b.schedule(func(n *notifyq.Notification) {
				n.Group = "replace"
				n.Replace = true
				n.Delay = time.Hour
			})
		},
		"expiry": func(ids []uuid.UUID) {
			b.exec(`update @notification_queue set expires_at = now() where id = any($1)`, ids)
			expired, _, err := b.store.Expire(ctx, b.Pool, 10, true)
			ok(expired.IDs, err)
		},
		"recovery": func(ids []uuid.UUID) {
			b.crash(2)
			b.exec(`update @notification_queue set started_at = now() where id = any($1)`, ids)
			b.expireLeases(ids...)
			ok(b.store.Recover(ctx, b.Pool, 10, true))
		},
	} {
		ids := b.scheduleAll(sensitivePair(name))
		require.Equal(t, []string{"notification_queue"}, b.tablesWithCode(), name)
		for _, id := range ids {
			revealed, err := b.client.Reveal(ctx, id, op)
			require.NoError(t, err)
			require.Equal(t, "null", string(revealed.Payload))
		}
		end(ids)
		for i, n := range sensitivePair(name) {
			require.True(t, b.scheduled(n).Replayed, name)
			_, err := b.client.Redrive(ctx, ids[i], op)
			require.ErrorIs(t, err, notifyq.ErrNotRedrivable, name)
		}
		require.Empty(t, b.tablesWithCode(), name)
	}
	redriven, err := b.client.RedriveMany(ctx, notifyq.RedriveParams{})
	require.NoError(t, err)
	require.Zero(t, redriven)
	archived, err := b.store.ArchiveJobs(ctx, b.Pool, uuid.Nil, -time.Hour, 100, func(_ pgx.Tx, jobs []store.Archived) error {
		for i := range jobs {
			assert.Equal(t, "null", string(jobs[i].Payload))
		}
		return nil
	})
	require.NoError(t, err)
	require.Equal(t, 14, archived.Deleted)
}

func TestSensitiveJobKeepsNoTextFromProviderOrPrepare(t *testing.T) {
	t.Parallel()
	b, quoted := newBundle(t), errors.New(oneTimeCode)
	cfg := b.config(notifyq.ProviderFunc(func(_ context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
		pair := sensitivePair("")
		assert.Contains(t, []string{string(pair[0].Payload), string(pair[1].Payload)}, string(d.Payload))
		switch {
		case d.Group == "panic":
			panic(oneTimeCode)
		case d.Group == "refused":
			return notifyq.Receipt{}, notifyq.Permanent(quoted)
		case d.Group == "retried" && d.Attempt == 1:
			return notifyq.Receipt{}, quoted
		}
		return notifyq.Receipt{Warning: oneTimeCode}, nil
	}))
	cfg.Prepare = func(_ context.Context, d *notifyq.Delivery) error {
		return map[string]error{"skipped": notifyq.Skip(oneTimeCode), "unprepared": quoted}[d.Group]
	}
	b.start(cfg)
	for name, want := range map[string]notifyq.Status{
		"sent": notifyq.StatusSent, "retried": notifyq.StatusSent, "refused": notifyq.StatusFailed,
		"panic": notifyq.StatusDeadLettered, "skipped": notifyq.StatusCancelled, "unprepared": notifyq.StatusDeadLettered,
	} {
		for _, id := range b.scheduleAll(sensitivePair(name)) {
			b.await(id, want)
			if name == "refused" {
				b.redriveUnchecked(id)
				require.Equal(t, "payload_erased", b.await(id, notifyq.StatusCancelled).Reason)
			}
		}
		require.Empty(t, b.tablesWithCode(), name)
	}
}

func TestSensitiveJobsAreNotBatched(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.scheduleMany(20, numbered(20))
	b.scheduleMany(20, numbered(20), func(n *notifyq.Notification) { n.Sensitive = true })
	b.run(batcher(func(_ context.Context, batch []notifyq.Delivery) []notifyq.DeliveryResult {
		for i := range batch {
			assert.False(t, batch[i].Sensitive)
		}
		return make([]notifyq.DeliveryResult, len(batch))
	}))
	b.awaitCount(notifyq.StatusSent, 40)
}
