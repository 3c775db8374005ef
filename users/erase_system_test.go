package users_test

import (
	"context"
	"io"
	"log/slog"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/users"
)

// mail schedules a job that names no user.
func (a *app) mail(address string) uuid.UUID {
	a.t.Helper()
	s, err := a.queue.Schedule(a.t.Context(), notifyq.Notification{
		IdempotencyKey: uuid.NewString(), Channel: email, Recipient: address, Payload: []byte(`{"subject":"s","text":"t"}`),
	})
	require.NoError(a.t, err)
	return s.ID
}

func (a *app) requireGone(texts ...string) {
	a.t.Helper()
	for _, text := range texts {
		tables, err := a.db.TablesWith(a.t.Context(), text)
		require.NoError(a.t, err)
		require.Empty(a.t, tables, text)
	}
}

func TestSystemErasingOnlyTheJobsOfAStoredUserWarns(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	root := newApp(t, users.Via{Channel: email})
	a := root.tenant("acme")
	a.put(person("zoe", "zoe@example.com"))
	a.notify(news("hello", "zoe"))
	eraseJobs := func(in *app, dryRun bool) string {
		ctx, warnings := in.queue.WithWarnings(t.Context())
		_, err := in.queue.Erase(ctx, notifyq.EraseParams{User: "zoe", DryRun: dryRun})
		require.NoError(t, err)
		return warnings()
	}
	const remains = "POST /users/{user}/erase"
	require.NotContains(t, eraseJobs(root.tenant("other"), false), remains)
	require.Contains(t, eraseJobs(a, true), remains)
	require.Contains(t, eraseJobs(a, false), remains)

	ctx, warnings := a.queue.WithWarnings(t.Context())
	_, err := a.Erase(ctx, "zoe", op)
	require.NoError(t, err)
	require.NotContains(t, warnings(), remains)
	require.NotContains(t, eraseJobs(a, false), remains)
}

func TestSystemEraseLeavesNothingOfTheUser(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	root, ctx := newApp(t, users.Via{Channel: users.Inbox}, users.Via{Channel: email, Digest: time.Hour},
		users.Via{Channel: push, Fallback: sms}), t.Context()
	a := root.tenant("acme")
	a.put(users.User{ID: "zoe-42", Name: "zoe-name", Addresses: person("", "zoe-first@example.com").Addresses})
	a.mail("zoe-first@example.com")
	a.put(users.User{ID: "zoe-42", Name: "zoe-name", Addresses: person("", "zoe-second@example.com", "+14155550177").Addresses})
	a.addDevice("zoe-42", "zoe-phone")
	notice := func(key string) users.Notice {
		return users.Notice{Key: key, Category: "news", To: []string{"zoe-42"}, Data: []byte(`{"text":"zoe-data"}`)}
	}
	a.notify(notice("sent"))
	require.Len(t, root.run(2*time.Hour), 3)
	a.notify(notice("waiting"))
	a.prefer("zoe-42", email, false)
	a.put(users.User{ID: "zoe-42", Name: "zoe-name", Addresses: person("", "zoe-third@example.com").Addresses})
	_, err := a.queue.Suppressions().Add(ctx,
		notifyq.Suppression{Channel: email, Address: "zoe-third@example.com", Reason: notifyq.SuppressionComplaint}, op)
	require.NoError(t, err)
	var ref string
	require.NoError(t, a.pool.QueryRow(ctx, "select ref::text from "+a.db.Schema+".users").Scan(&ref))

	erased, err := a.Erase(ctx, "zoe-42", notifyq.Operation{Actor: "privacy", Reason: "zoe-42 asked"})
	require.NoError(t, err)
	require.Equal(t, 8, erased.Erased)
	a.requireGone("zoe-", "4155550177", ref)
	erased, err = a.Erase(ctx, "zoe-42", op)
	require.NoError(t, err)
	require.Zero(t, erased)
	require.Empty(t, root.run(2*time.Hour))
}

func TestSystemEraseSparesAddressesOfOtherUsers(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	a := newApp(t, users.Via{Channel: email})
	jobs := map[string]uuid.UUID{}
	for _, address := range []string{"own@example.com", "taken@example.com", "used@example.com", "shared@example.com"} {
		a.put(person("ann", address))
		a.notify(news(address[:3], "ann"))
		jobs[address] = a.mail(address)
	}
	a.put(person("ben", "Taken@Example.com"), person("cy", "shared@example.com"), person("dan", "used@example.com"))
	a.notify(news("d", "dan"))
	a.put(person("dan", "dan@example.com"), person("eve", "eve@example.com"),
		users.User{ID: "ann", Addresses: map[notifyq.Channel]string{"CHAT": "Eve@example.com", sms: "+1 415 555 0100"}},
		users.User{ID: "fay", Addresses: map[notifyq.Channel]string{"CHAT": "+1 415 555 0100"}})

	_, err := a.Erase(t.Context(), "ann", op)
	require.NoError(t, err)
	require.Equal(t, []string{"dan@example.com [d]", "shared@example.com t", "taken@example.com t", "used@example.com t"}, a.run(0))
	require.Empty(t, a.job(jobs["own@example.com"]).Recipient)
	require.Len(t, a.notify(news("e", "ben", "cy", "dan", "eve")).Jobs, 4)
	fay, err := a.Get(t.Context(), "fay")
	require.NoError(t, err)
	require.Len(t, fay.Addresses, 1)
}

func TestSystemEraseWaitsForAnOpenNotify(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	a, ctx := newApp(t, users.Via{Channel: users.Inbox}, users.Via{Channel: email}), t.Context()
	a.put(person("zoe-42", "zoe-mail@example.com"))
	tx, done := a.begin(), make(chan error, 1)
	_, err := a.In(tx).Notify(ctx, news("a", "zoe-42"))
	require.NoError(t, err)
	go func() {
		_, err := a.Erase(ctx, "zoe-42", op)
		done <- err
	}()
	a.awaitLocks(1)
	require.NoError(t, tx.Commit(ctx))
	require.NoError(t, <-done)
	a.requireGone("zoe-", "ZOE-")
}

func TestSystemNotifySkipsAUserWhoseErasureItWaitedFor(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	a, ctx := newApp(t, users.Via{Channel: users.Inbox}, users.Via{Channel: email}), t.Context()
	a.put(person("zoe-42", "zoe-mail@example.com"))
	// This stops the erasure's first transaction after it has locked the user.
	blocker := a.begin()
	erased := make(chan error, 1)
	notified := make(chan users.Result, 1)
	_, err := blocker.Exec(ctx, "select from "+a.db.Schema+".user_contacts for update")
	require.NoError(t, err)
	go func() {
		_, err := a.Erase(ctx, "zoe-42", op)
		erased <- err
	}()
	a.awaitLocks(1)
	go func() {
		result, _ := a.Notify(ctx, news("a", "zoe-42"))
		notified <- result
	}()
	a.awaitLocks(2)
	require.NoError(t, blocker.Commit(ctx))
	require.NoError(t, <-erased)
	require.Equal(t, users.Result{Unreached: []string{"zoe-42"}}, <-notified)
	a.requireGone("zoe-", "ZOE-")
}

func TestSystemEraseIsRepeatedAfterACallInFlight(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	a, ctx := newApp(t, users.Via{Channel: email}), t.Context()
	a.put(person("zoe-42", "zoe-mail@example.com"))
	a.notify(news("a", "zoe-42"))
	var during notifyq.Erased
	a.provider.Answer = func(notifyq.Delivery) (_ notifyq.Receipt, err error) {
		during, err = a.Erase(context.WithoutCancel(ctx), "zoe-42", op)
		return notifyq.Receipt{}, err
	}
	require.Len(t, a.run(0), 1)
	require.Equal(t, notifyq.Erased{InFlight: 1}, during)
	_, err := a.Get(ctx, "zoe-42")
	require.ErrorIs(t, err, notifyq.ErrNotFound)
	requireInvalid(t, "ID", a.Put(ctx, person("zoe-42")))
	require.True(t, a.profile("zoe-42").User.Erasing, "support can find the user to repeat it")

	erased, err := a.Erase(ctx, "zoe-42", op)
	require.NoError(t, err)
	require.Equal(t, notifyq.Erased{Erased: 1}, erased)
	a.requireGone("zoe-", "ZOE-")
	a.put(person("zoe-42"))
}

func TestSystemEraseRecipientRemovesTheContact(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	a := newApp(t)
	a.put(person("ann", "zoe-mail@example.com", "+14155550100"))
	_, err := a.queue.EraseRecipient(t.Context(), "Zoe-Mail@example.com")
	require.NoError(t, err)
	u, err := a.Get(t.Context(), "ann")
	require.NoError(t, err)
	require.Equal(t, person("ann", "+14155550100"), u)
}

func TestSystemPurgeDeletesATenantsUsers(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	a := newApp(t, users.Via{Channel: users.Inbox}, offersDigests)
	gone, kept := a.tenant("gone-tenant"), a.tenant("kept")
	for _, in := range []*app{gone, kept} {
		in.put(person("ann", "ann@example.com"))
		in.addDevice("ann", "phone")
		in.choose("ann", email, users.Daily)
		in.prefer("ann", email, false) // so the tenant has no job
		in.notify(news("a", "ann"))
	}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	_, err := a.queue.PurgeTenant(ctx, "gone-tenant", op)
	require.NoError(t, err)
	require.ErrorIs(t, gone.Put(ctx, person("ben")), notifyq.ErrTenantPurging)
	_, err = gone.Notify(ctx, news("b", "ann"))
	require.ErrorIs(t, err, notifyq.ErrTenantPurging)
	_, err = gone.RetractForUser(ctx, "ann", users.Retraction{Key: "b"}, op)
	require.ErrorIs(t, err, notifyq.ErrTenantPurging)

	a.worker.RecoveryInterval, a.worker.Logger = 100*time.Millisecond, slog.New(slog.DiscardHandler)
	worker, err := notifyq.NewWorker(a.pool, a.worker)
	require.NoError(t, err)
	done := make(chan error, 1)
	go func() { done <- worker.Run(ctx) }()
	require.Eventually(t, func() bool { return a.count("user_notices") == 1 }, patience, 10*time.Millisecond)
	stop()
	require.NoError(t, <-done)
	for _, table := range []string{"users", "user_contacts", "user_preferences", "user_timings", "user_notices"} {
		require.Zero(t, a.count(table+" where tenant <> 'kept'"), table)
		require.NotZero(t, a.count(table), table)
	}
}

func TestSystemEraseNamesCopiesInOtherJobs(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	root, ctx := newApp(t), t.Context()
	a := root.tenant("acme")
	send := func(a *app, to, members string) string {
		s, err := a.queue.Schedule(ctx, notifyq.Notification{
			IdempotencyKey: uuid.NewString(), Channel: email, Recipient: to, Payload: []byte(`{"subject":"s","text":"t",` + members + `}`),
		})
		require.NoError(t, err)
		return s.ID.String()
	}
	cc := send(a, "ben@example.com", `"cc":["Ann \u003cAnn@Example.com\u003e"]`)
	require.Len(t, a.run(0), 1) // a waiting mail would lose the address
	reply := send(a, "cy@example.com", `"replyTo":"ann@example.com"`)
	send(a, "dee@example.com", `"cc":["joann@example.com","ann@example.com.au","ann@example-com"]`)
	send(a, "ann@example.com", `"bcc":["ann@example.com"]`)
	other := send(root.tenant("other"), "ben@example.com", `"bcc":["ann@example.com"]`)
	want := "is also in other people's jobs: " + reply + ", " + cc + ". Erasure"

	erased, err := root.queue.Erase(ctx, notifyq.EraseParams{Recipient: "ann@example.com", DryRun: true})
	require.NoError(t, err)
	require.Contains(t, erased.Warning, ": "+other+", "+reply+", "+cc+".")
	a.put(person("ann", "ann@example.com"))
	erased, err = a.Erase(ctx, "ann", op)
	require.NoError(t, err)
	require.Contains(t, erased.Warning, want)
	collecting, warnings := a.queue.WithWarnings(ctx)
	erased, err = a.queue.EraseRecipient(collecting, "ann@example.com")
	require.NoError(t, err)
	require.Zero(t, erased.Erased)
	require.Contains(t, erased.Warning, want)
	require.Contains(t, warnings(), erased.Warning)

	for _, recipient := range []string{"ben@example.com", "cy@example.com"} {
		_, err = a.queue.EraseRecipient(ctx, recipient)
		require.NoError(t, err)
	}
	erased, err = a.queue.EraseRecipient(ctx, "ann@example.com")
	require.NoError(t, err)
	require.Zero(t, erased, "the advice removes the copies")
}

func TestSystemEraseRemovesCopiesFromALargeBacklog(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	a := newApp(t)
	for range 11 {
		batch := make([]notifyq.Notification, 1000)
		for i := range batch {
			batch[i] = mailTo(uuid.NewString(), `"cc":"cy@example.com"`)
		}
		batch[0] = mailTo(uuid.NewString(), `"bcc":"zoe-mail@example.com"`)

		_, err := a.queue.ScheduleMany(t.Context(), batch)
		require.NoError(t, err)
	}

	erased, err := a.queue.EraseRecipient(t.Context(), "zoe-mail@example.com")
	require.NoError(t, err)
	require.Zero(t, a.count("notifications where strpos(payload::text, 'zoe-') > 0"))
	require.Equal(t, 11_000, a.count("notification_queue"))
	require.Contains(t, erased.Warning, "only the newest jobs were searched for other mentions")
}

// A search for an address without jobs would otherwise read the tenant's history.
func TestSystemEraseAndExportScanNoProviderIDs(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	ctx := t.Context()
	db := dbtest.New(t)
	scans := &providerIDScans{}
	a := newAppOn(t, db, connect(t, db, func(cfg *pgx.ConnConfig) { cfg.Tracer = scans }), users.Via{Channel: email})
	a.put(person("ann", "ann@example.com"))

	op := notifyq.Operation{Reason: "asked"}
	require.NoError(t, a.Export(ctx, "ann", io.Discard, op))
	_, err := a.Erase(ctx, "ann", op)
	require.NoError(t, err)
	require.Zero(t, scans.count.Load())

	_, err = a.queue.List(ctx, notifyq.ListParams{Search: "ann@example.com"})
	require.NoError(t, err)
	require.NotZero(t, scans.count.Load(), "an operator's search still tries provider IDs")
}

type providerIDScans struct{ count atomic.Int64 }

func (s *providerIDScans) TraceBatchQuery(_ context.Context, _ *pgx.Conn, q pgx.TraceBatchQueryData) {
	if strings.Contains(q.SQL, "x.provider_id = any(") {
		s.count.Add(1)
	}
}

func (*providerIDScans) TraceBatchStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceBatchStartData) context.Context {
	return ctx
}

func (*providerIDScans) TraceQueryStart(ctx context.Context, _ *pgx.Conn, _ pgx.TraceQueryStartData) context.Context {
	return ctx
}

func (*providerIDScans) TraceBatchEnd(context.Context, *pgx.Conn, pgx.TraceBatchEndData) {}

func (*providerIDScans) TraceQueryEnd(context.Context, *pgx.Conn, pgx.TraceQueryEndData) {}
