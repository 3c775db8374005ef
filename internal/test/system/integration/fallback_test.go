package integration

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

func elseSMS(n *notifyq.Notification) {
	n.Fallback = &notifyq.Fallback{After: time.Hour, Channel: notifyq.ChannelSMS, Recipient: "+14155550100", Payload: []byte(`"sms"`)}
}

// scheduleWithFallback stores an email that falls back to an SMS after an hour.
func (b *bundle) scheduleWithFallback(edit ...func(*notifyq.Notification)) (primary, fallback uuid.UUID) {
	b.t.Helper()
	primary = b.schedule(append([]func(*notifyq.Notification){elseSMS}, edit...)...)
	return primary, b.job(primary).FallbackID
}

// fallbackConfig serves SMS, and EMAIL if a provider is given. Maintenance is too rare to help a test.
func (b *bundle) fallbackConfig(mail notifyq.ProviderFunc) notifyq.WorkerConfig {
	cfg := b.config(mail)
	if mail == nil {
		delete(cfg.Providers, notifyq.ChannelEmail)
	}
	cfg.Providers[notifyq.ChannelSMS], cfg.RecoveryInterval = notifyq.ProviderConfig{Provider: echoPayload}, time.Hour
	return cfg
}

func (b *bundle) reachDeadline(fallback uuid.UUID) {
	b.t.Helper()
	b.exec(`update @notification_queue set next_attempt_at = now() where id = $1`, fallback)
}

func TestFallbackFollowsThePrimaryOutcome(t *testing.T) {
	t.Parallel()
	const sent, cancelled, dead = notifyq.StatusSent, notifyq.StatusCancelled, notifyq.StatusDeadLettered
	for name, c := range map[string]struct {
		err                        error
		policy                     notifyq.AmbiguousPolicy
		primary, overdue, fallback notifyq.Status // overdue: the primary's, if the deadline passes during its attempt
	}{
		"sent":           {nil, "", sent, sent, cancelled},
		"refused":        {notifyq.Permanent(errNo), "", notifyq.StatusFailed, notifyq.StatusFailed, sent},
		"transient":      {errNo, "", dead, cancelled, sent},
		"unknown, retry": {notifyq.Ambiguous(errNo), notifyq.AmbiguousRetry, dead, cancelled, sent},
		"unknown, park":  {notifyq.Ambiguous(errNo), notifyq.AmbiguousPark, dead, dead, cancelled},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			called := make(chan struct{}, 10)
			respond := make(chan struct{})
			b.start(b.fallbackConfig(func(context.Context, notifyq.Delivery) (notifyq.Receipt, error) {
				called <- struct{}{}
				select {
				case <-respond:
				case <-t.Context().Done():
				}
				return notifyq.Receipt{}, c.err
			}))
			edit := func(n *notifyq.Notification) { n.OnAmbiguous, n.MaxAttempts = c.policy, 2 }
			primary, fallback := b.scheduleWithFallback(edit)
			<-called
			b.reachDeadline(fallback)
			waiting := b.awaitJob(fallback, func(j notifyq.Job) bool { return j.Status == notifyq.StatusPending && j.UpdatedAt.After(j.CreatedAt) })
			require.Zero(t, waiting.AttemptCount)
			close(respond)
			require.Equal(t, 1, b.await(primary, c.overdue).AttemptCount)
			b.await(fallback, c.fallback)

			primary, fallback = b.scheduleWithFallback(edit)
			b.await(primary, c.primary)
			require.Equal(t, primary, b.await(fallback, c.fallback).FallbackFor)
			if c.fallback == sent {
				_, err := b.client.Redrive(t.Context(), primary, notifyq.Operation{})
				require.ErrorIs(t, err, notifyq.ErrNotRedrivable)
				b.redriveUnchecked(primary)
				require.Equal(t, notifyq.ReasonFallbackStarted, b.await(primary, cancelled).Reason)
			}
			require.Zero(t, b.count("@check_invariants()"))
		})
	}
}

func TestFallbackNeedsNoPollAfterAFailure(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	_, fallback := b.scheduleWithFallback()
	cfg := b.fallbackConfig(func(context.Context, notifyq.Delivery) (notifyq.Receipt, error) {
		return notifyq.Receipt{}, notifyq.Permanent(errNo)
	})
	cfg.PollInterval, cfg.PollOnly = time.Hour, true
	b.start(cfg)
	b.await(fallback, notifyq.StatusSent)
}

func TestFallbackIsDueAtTheDeadlineOrExpiry(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ctx := t.Context()
	at := time.Now().Add(time.Minute).Truncate(time.Second).UTC()
	primary, fallback := b.scheduleWithFallback(func(n *notifyq.Notification) {
		n.Tenant = "t"
		n.Group = "g"
		n.Category = "c"
		n.TimeZone = "UTC"
		n.Sensitive = true
		n.SendAt = at
		n.ExpiresAt = at.Add(day)
	})
	why, err := b.client.Explain(ctx, fallback)
	require.NoError(t, err)
	j, cause := why.Job, why.Causes[len(why.Causes)-1]
	require.Equal(t, []any{"t", "g", "c", "UTC", true, at.Add(day)}, []any{j.Tenant, j.Group, j.Category, j.TimeZone, j.Sensitive, j.ExpiresAt})
	require.Equal(t, []any{notifyqtype.CauseFallback, at.Add(time.Hour)}, []any{cause.Code, cause.Until})
	b.start(b.fallbackConfig(nil))
	b.reachDeadline(fallback)
	require.Equal(t, `"sms"`, b.await(fallback, notifyq.StatusSent).ProviderID)
	require.Equal(t, notifyq.ReasonFallbackStarted, b.job(primary).Reason)
	operations, err := b.client.Operations(ctx, primary)
	require.NoError(t, err)
	require.Empty(t, operations)

	primary, fallback = b.scheduleWithFallback(func(n *notifyq.Notification) { n.ExpiresAt, n.Fallback.ExpiresAt = at, at.Add(day) })
	require.Equal(t, at, b.job(fallback).NextAttemptAt)
	b.exec(`update @notification_queue set expires_at = now() where id = $1`, primary)
	b.reachDeadline(fallback)
	b.await(fallback, notifyq.StatusSent)
	_, _, err = b.store.Expire(ctx, b.Pool, 10, false)
	require.NoError(t, err)
	require.Equal(t, notifyq.ReasonExpired, b.await(primary, notifyq.StatusFailed).Reason)
}

func TestFallbackIsCancelledWithItsPrimary(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	ctx := t.Context()
	op := notifyq.Operation{}
	ok := func(_ any, err error) { require.NoError(t, err) }
	for name, cancel := range map[string]func(j notifyq.Job){
		"id": func(j notifyq.Job) { ok(b.client.Cancel(ctx, j.ID, op)) },
		"bulk": func(j notifyq.Job) {
			ok(b.store.CancelMany(ctx, b.Pool, []uuid.UUID{j.ID}, nil, store.BulkAction{}, false))
		},
		"group": func(j notifyq.Job) { ok(b.client.Group(j.Group).Cancel(ctx, op)) },
		"erase": func(j notifyq.Job) { ok(b.client.EraseRecipient(ctx, j.Recipient)) },
		"in flight": func(j notifyq.Job) {
			b.crash(1)
			ok(b.client.CancelByKey(ctx, j.IdempotencyKey, op))
		},
		"after the deadline": func(j notifyq.Job) {
			ok(b.store.StartFallbacks(ctx, b.Pool, []uuid.UUID{j.FallbackID}))
			ok(b.client.Cancel(ctx, j.ID, op))
		},
		"replace": func(j notifyq.Job) {
			_, kept := b.scheduleWithFallback(func(n *notifyq.Notification) {
				n.Group = j.Group
				n.Replace = true
				n.Delay = day
			})
			require.Equal(t, notifyq.StatusPending, b.job(kept).Status)
		},
	} {
		primary, fallback := b.scheduleWithFallback(func(n *notifyq.Notification) { n.Group = name })
		cancel(b.job(primary))
		require.Equal(t, notifyq.StatusCancelled, b.job(fallback).Status, name)
	}

	primary, _ := b.scheduleWithFallback()
	ok(b.client.EraseRecipient(ctx, "+14155550100"))
	require.Equal(t, notifyq.StatusPending, b.job(primary).Status)
	require.Empty(t, one[[]byte](b, `select request_fingerprint from @notifications where id = $1`, primary))
}

func TestFallbackWaitsForAnUncommittedCancellation(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	primary, fallback := b.scheduleWithFallback()
	b.inTx(pgx.ReadCommitted, func(tx pgx.Tx) {
		_, err := b.store.Cancel(t.Context(), tx, primary, nil, notifyqtype.Operation{}) // leaves the fallback pending, like an earlier release
		require.NoError(t, err)
		decided, err := b.store.DecideFallbacks(t.Context(), b.Pool, []uuid.UUID{fallback})
		require.NoError(t, err)
		require.False(t, decided[fallback].MayStart || decided[fallback].Unused)
	})
	b.reachDeadline(fallback)
	b.start(b.fallbackConfig(nil))
	require.Equal(t, notifyq.ReasonFallbackUnused, b.await(fallback, notifyq.StatusCancelled).Reason)
}

func TestFallbackAfterRecoveryAndRetention(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	parked, unused := b.scheduleWithFallback(func(n *notifyq.Notification) { n.OnAmbiguous = notifyq.AmbiguousPark })
	lost, needed := b.scheduleWithFallback(func(n *notifyq.Notification) { n.MaxAttempts = 1 })
	for _, ids := range [][]uuid.UUID{{parked, lost}, {lost}} {
		b.crash(2)
		b.exec(`update @notification_queue set started_at = now() where id = $1`, parked)
		b.expireLeases(ids...)
		_, err := b.store.Recover(t.Context(), b.Pool, 10, false)
		require.NoError(t, err)
	}
	sent, orphaned := b.scheduleWithFallback()
	b.end(notifyq.StatusSent, "", sent)
	b.reachDeadline(orphaned)
	prune := func() int {
		done, err := b.store.PruneJobs(t.Context(), b.Pool, uuid.Nil, -time.Hour, 100)
		require.NoError(t, err)
		return done.Deleted
	}
	require.Zero(t, prune(), "a primary is kept while its fallback is in the queue")
	b.start(b.fallbackConfig(nil))
	b.await(needed, notifyq.StatusSent)
	b.await(unused, notifyq.StatusCancelled)
	b.await(orphaned, notifyq.StatusCancelled)
	require.Equal(t, 6, prune())
}

func TestFallbackRacingItsPrimarySendsExactlyOne(t *testing.T) {
	t.Parallel()
	const pairs = 100
	b := newBundle(t)
	var reached sync.Map
	once := notifyq.ProviderFunc(func(_ context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
		_, twice := reached.LoadOrStore(d.Group, true)
		assert.False(t, twice)
		return notifyq.Receipt{}, nil
	})
	for _, channel := range []notifyq.Channel{notifyq.ChannelEmail, notifyq.ChannelSMS} {
		cfg := b.config(nil)
		cfg.Providers = map[notifyq.Channel]notifyq.ProviderConfig{channel: {Provider: once}}
		b.start(cfg)
	}
	b.scheduleMany(pairs, elseSMS, func(n *notifyq.Notification) { n.Group, n.Fallback.After = n.IdempotencyKey, time.Nanosecond })
	b.awaitCount(notifyq.StatusSent, pairs)
	b.awaitCount(notifyq.StatusCancelled, pairs)
	require.Zero(t, b.count("@check_invariants()"))
}

func TestFallbackWithEachKindOfPayload(t *testing.T) {
	t.Parallel()
	b, got := newBundle(t), make(chan string, 1)
	b.run(notifyq.ProviderFunc(func(_ context.Context, d notifyq.Delivery) (notifyq.Receipt, error) {
		got <- string(d.Payload)
		return notifyq.Receipt{}, nil
	}))
	small, large := `"`+oneTimeCode+`"`, `"`+strings.Repeat(oneTimeCode, 8000)+`"`
	reference := fmt.Sprintf(`[%q, {"$contentRef":%q}]`, oneTimeCode, b.storeContent("logo"))
	for _, sensitive := range []bool{true, false} {
		for payload, want := range map[string]string{small: small, large: large, reference: fmt.Sprintf(`[%q, "logo"]`, oneTimeCode)} {
			_, fallback := b.scheduleWithFallback(func(n *notifyq.Notification) {
				n.Channel, n.Sensitive = notifyq.ChannelPush, sensitive
				n.Fallback = &notifyq.Fallback{Channel: notifyq.ChannelEmail, Recipient: n.Recipient, Payload: []byte(payload)}
			})
			require.Zero(t, b.pruneContents())
			b.reachDeadline(fallback)
			b.await(fallback, notifyq.StatusSent)
			require.Equal(t, want, <-got)
		}
		require.Equal(t, sensitive, len(b.tablesWithCode()) == 0)
	}
}

func TestFallbackIsValidatedAndFingerprinted(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	schedule := func(edit func(*notifyq.Fallback)) (notifyq.Scheduled, error) {
		n := email("key")
		elseSMS(&n)
		edit(n.Fallback)
		return b.client.Schedule(t.Context(), n)
	}
	for field, edit := range map[string]func(*notifyq.Fallback){
		"After":     func(f *notifyq.Fallback) { f.After = -1 },
		"Channel":   func(f *notifyq.Fallback) { f.Channel = "" },
		"Recipient": func(f *notifyq.Fallback) { f.Recipient = " " },
		"Payload":   func(f *notifyq.Fallback) { f.Payload = fmt.Appendf(nil, `{"$contentRef":"%064d"}`, 0) },
		"ExpiresAt": func(f *notifyq.Fallback) { f.ExpiresAt = time.Now().Add(day) },
	} {
		_, err := schedule(edit)
		requireInvalid(t, err, "Fallback."+field)
	}
	n := email("key")
	elseSMS(&n)
	n.Digest = &notifyq.Digest{Window: time.Hour}
	_, err := b.client.Schedule(t.Context(), n)
	requireInvalid(t, err, "Fallback")
	require.Zero(t, b.count("@notifications"))

	first, err := schedule(func(*notifyq.Fallback) {})
	require.NoError(t, err)
	again, err := schedule(func(f *notifyq.Fallback) { f.Recipient = "+1 415 555 0100" })
	require.NoError(t, err)
	require.Equal(t, first.Job, again.Job)
	for _, edit := range []func(*notifyq.Fallback){
		func(f *notifyq.Fallback) { f.After = 0 },
		func(f *notifyq.Fallback) { f.Channel = "VOICE" },
		func(f *notifyq.Fallback) { f.Recipient = "+14155550101" },
		func(f *notifyq.Fallback) { f.Payload = []byte(`1`) },
	} {
		_, err := schedule(edit)
		require.ErrorIs(t, err, notifyq.ErrKeyReused)
	}
	require.Equal(t, 2, b.count("@notifications"))
}

func TestGoAndSQLStoreTheSameFallbacks(t *testing.T) {
	t.Parallel()
	b, due := newBundle(t), time.Now().Add(time.Hour).Truncate(time.Second)
	large := `"text":"` + randomBase64(0, 70_000) + `"`
	options := []func(*notifyq.Notification){
		func(n *notifyq.Notification) { n.Sensitive = true },
		func(n *notifyq.Notification) { n.User, n.OnAmbiguous = "ann", notifyq.AmbiguousPark },
		func(n *notifyq.Notification) {
			n.Tenant, n.Payload = "acme", []byte(`{"$notifyqTemplate":{"name":"a"}}`)
		},
		func(n *notifyq.Notification) { n.Group, n.Category = "order", "news" },
		func(n *notifyq.Notification) { n.ExpiresAt, n.Fallback.After = due.Add(time.Minute), 0 },
		func(n *notifyq.Notification) { n.ExpiresAt, n.Fallback.ExpiresAt = due.Add(day), due.Add(2*day) },
		func(n *notifyq.Notification) { n.Fallback.Payload = []byte(`{"$notifyqTemplate":{"name":"b"}}`) },
		func(n *notifyq.Notification) { n.Fallback.Payload = []byte(`{` + large + `}`) },
		func(n *notifyq.Notification) {
			n.Fallback.Payload = []byte(`{"$notifyqTemplate":{"name":"b"},` + large + `}`)
		},
	}
	const rowsSQL = `
select jsonb_agg((to_jsonb(n) - '{id,idempotency_key,request_fingerprint,created_at,fallback_id,fallback_for}'::text[])
                 || jsonb_build_object('queue', to_jsonb(q) - '{id,updated_at}'::text[]) order by n.id)::text
  from @notifications n join @notification_queue q using (id) where n.id in ($1, $2)`
	var requests, primaries []notifyq.Notification
	for i, first := range options {
		for k, second := range options[i:] {
			n := email(fmt.Sprint("go ", i, k))
			elseSMS(&n)
			n.SendAt = due
			n.Fallback.Channel, n.Fallback.Recipient = notifyq.ChannelEmail, "other@example.com"
			first(&n)
			second(&n)
			requests = append(requests, n)
			n.IdempotencyKey, n.Fallback = fmt.Sprint("sql ", i, k), nil
			primaries = append(primaries, n)
		}
	}
	stored, err := b.client.ScheduleMany(t.Context(), slices.Concat(requests, primaries))
	require.NoError(t, err)
	for i, n := range requests {
		inGo, primary := stored[i], stored[len(requests)+i]
		f := n.Fallback
		require.NoError(t, cmp.Or(inGo.Err, primary.Err))
		manifest := one[*string](b, `select case when $2 then payload::text end from @notifications where id = $1`,
			inGo.Job.FallbackID, len(f.Payload) > notifyq.MaxPayloadBytes)
		expiry := pgtype.Timestamptz{Time: f.ExpiresAt, Valid: !f.ExpiresAt.IsZero()}
		fallback := one[uuid.UUID](b, `select @add_fallback($1, $2, 'EMAIL', $3, $3, $4::text::json, $5::text::json, $6)`,
			primary.ID, f.After.Microseconds(), f.Recipient, string(f.Payload), manifest, expiry)
		require.Equal(t, one[string](b, rowsSQL, primary.ID, fallback), one[string](b, rowsSQL, inGo.ID, inGo.Job.FallbackID), n.IdempotencyKey)
		require.Equal(t, inGo.ID, b.job(inGo.Job.FallbackID).FallbackFor)
		require.Equal(t, inGo.Job.FallbackID, b.job(inGo.ID).FallbackID)
	}
}

func TestSensitiveFallbackWithEveryDriverAndQueryMode(t *testing.T) {
	t.Parallel()
	b, ctx := newBundle(t), t.Context()
	request := func(key string) notifyq.Notification {
		n := mailWith(key, `{"a": "'\\ \" {,}"}`)
		elseSMS(&n)
		n.Sensitive, n.Fallback.Payload = true, n.Payload
		return n
	}
	stored := func() int {
		return b.count(`@notification_queue where sensitive_payload::text = $1`, string(request("").Payload))
	}
	for _, driver := range []string{"pgx", "postgres"} {
		db := b.openSQL(driver)
		tx, err := db.BeginTx(ctx, nil)
		require.NoError(t, err)
		s, err := b.client.ScheduleManySQLTx(ctx, tx, []notifyq.Notification{request(driver), request(driver + "-cancelled")})
		require.NoError(t, err)
		_, err = b.client.CancelSQLTx(ctx, tx, s[1].ID, notifyq.Operation{})
		require.NoError(t, err)
		require.NoError(t, tx.Commit())
	}
	require.Equal(t, 4, stored())
	for _, mode := range queryModes {
		pool := b.newPool(func(cfg *pgxpool.Config) { cfg.ConnConfig.DefaultQueryExecMode = mode })
		s, err := b.newClient(pool, notifyq.ClientConfig{}).Schedule(ctx, request(strings.ReplaceAll(mode.String(), " ", "-")))
		require.NoError(t, err)
		needed, err := b.store.StartFallbacks(ctx, pool, []uuid.UUID{s.Job.FallbackID})
		require.NoError(t, err)
		require.True(t, needed[s.Job.FallbackID].MayStart)
	}
	require.Equal(t, 4+len(queryModes), stored())
}
