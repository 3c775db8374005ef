package integration

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
)

func ofUser(tenant, user, recipient string) func(*notifyq.Notification) {
	return func(n *notifyq.Notification) {
		n.Tenant = tenant
		n.User = user
		n.Recipient = recipient
	}
}

func templatePayload(data string) []byte {
	return []byte(`{"$notifyqTemplate":{"name":"welcome","data":{"body":` + data + `}}}`)
}

// queueFlags returns a queued job's on_ambiguous; see docs/contributing/encodings.md.
func (b *bundle) queueFlags(id uuid.UUID) int {
	return one[int](b, `select on_ambiguous from @notification_queue where id = $1`, id)
}

func TestUsersAndTemplatesKeepTheirStoredFlags(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	large, reference := `"`+strings.Repeat("x", 70_000)+`"`, `{"$contentRef":"`+b.storeContent("shared")+`"}`
	for name, c := range map[string]struct {
		user    string
		payload []byte
		packed  bool
	}{
		"user":               {"ann", []byte(`{}`), false},
		"packed user":        {"ann", []byte(large), true},
		"template":           {"", templatePayload(`1`), false},
		"packed template":    {"", templatePayload(large), true},
		"template reference": {"", templatePayload(reference), true},
	} {
		flags := map[bool]int{false: -5, true: 15}[c.packed]
		for _, sensitive := range []bool{false, true} {
			n := email(uuid.NewString())
			n.User = c.user
			n.Payload = c.payload
			n.Sensitive = sensitive
			n.OnAmbiguous = notifyq.AmbiguousPark
			id := b.scheduled(n).ID
			require.Equal(t, flags, b.queueFlags(id), name)

			claimed := b.crash(1)[0]
			require.Equal(t, []any{id, c.user, c.user == "", c.packed, true},
				[]any{claimed.ID, claimed.User, claimed.Templated, claimed.Packed, claimed.Park}, name)
			b.expireLeases(id)
			_, err := b.store.Recover(t.Context(), b.Pool, 10, false)
			require.NoError(t, err)
			require.Equal(t, flags, b.queueFlags(id), "after a recovery: %s", name)
			b.exec(`delete from @notification_attempts`)
			b.end(notifyq.StatusFailed, "refused", id)
			if !sensitive {
				_, err = b.client.Redrive(t.Context(), id, operator)
				require.NoError(t, err)
				require.Equal(t, flags, b.queueFlags(id), "after a redrive: %s", name)
				b.end(notifyq.StatusCancelled, "", id)
			}
		}
	}
	require.Equal(t, 2, b.queueFlags(b.schedule(memberOf("g"))))
}

func TestFallbackInheritsTheUserAndHasItsOwnTemplate(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	for _, c := range []struct {
		user              string
		primary, fallback []byte
		templated         bool
	}{
		{"ann", []byte(`{}`), []byte(`{}`), false},
		{"", templatePayload(`1`), []byte(`{}`), false},
		{"", []byte(`{}`), templatePayload(`1`), true},
		{"", []byte(`{}`), templatePayload(`"` + strings.Repeat("x", 70_000) + `"`), true},
	} {
		n := email(uuid.NewString())
		n.User, n.Payload = c.user, c.primary
		n.Fallback = &notifyq.Fallback{Channel: "EMAIL", Recipient: "other@example.test", Payload: c.fallback}
		id := b.scheduled(n).Job.FallbackID
		jobs, err := b.store.Jobs(t.Context(), b.Pool, nil, id)
		require.NoError(t, err)
		require.Equal(t, []any{c.user, c.templated}, []any{jobs[0].User, jobs[0].Templated})
		require.Equal(t, jobs[0].Options().Guarded(), b.queueFlags(id)&8 != 0)
	}
}

func TestUsersNeverShareADigest(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	item := func(user string, payload []byte) uuid.UUID {
		return b.schedule(ofUser("", user, "team@example.test"), func(n *notifyq.Notification) {
			n.Payload, n.Digest = payload, &notifyq.Digest{Window: time.Hour}
		})
	}
	plain := []byte(`{}`)
	ann := item("ann", templatePayload(`1`))
	ann2 := item("ann", plain)
	bob := item("bob", plain)
	nobody := item("", plain)

	b.exec(`update @notification_queue set next_attempt_at = now()`)
	cfg := b.config(accepting())
	cfg.Client, cfg.Resolve = b.client, func(context.Context, []*notifyq.Target) error { return nil }
	b.start(cfg)
	for id, want := range map[uuid.UUID]store.Options{
		ann: {User: "ann", DigestSize: 2, Templated: true}, ann2: {User: "ann", DigestSize: 2, Templated: true},
		bob: {User: "bob", DigestSize: 1}, nobody: {DigestSize: 1},
	} {
		digest, err := b.store.Jobs(t.Context(), b.Pool, nil, b.await(id, notifyq.StatusCancelled).DigestID)
		require.NoError(t, err)
		require.Equal(t, want, *digest[0].Options())
	}
}

func TestReplayComparesTheUserAndSurvivesANewAddress(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	n := email("k")
	n.User = "ann"
	first := b.scheduled(n)
	require.Equal(t, "ann", first.Job.User)
	b.exec(`update @notifications set recipient = 'new' || recipient, recipient_key = 'new' || recipient_key`)

	again, err := b.newClient(b.Pool, notifyq.ClientConfig{MaxAttempts: 17}).Schedule(t.Context(), n)
	require.NoError(t, err)
	require.Equal(t, []any{true, first.ID, "new" + n.Recipient}, []any{again.Replayed, again.ID, again.Job.Recipient})
	require.True(t, one[bool](b, `select replayed from @schedule_json($1)`,
		map[string]any{"idempotencyKey": "k", "recipient": n.Recipient, "channel": "EMAIL", "payload": n.Payload, "user": "ann"}))
	for user, want := range map[string]error{
		"": notifyq.ErrKeyReused, "Ann": notifyq.ErrKeyReused, "a\n": notifyq.ErrInvalid, strings.Repeat("a", 256): notifyq.ErrInvalid,
	} {
		n.User = user
		_, err := b.client.Schedule(t.Context(), n)
		require.ErrorIs(t, err, want, user)
	}
}

func TestNormalizeRecipientAgreesWithSchedule(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	lower := func(recipient string) (string, error) { return strings.ToLower(recipient), nil }
	c := b.newClient(b.Pool, notifyq.ClientConfig{Recipients: map[notifyq.Channel]func(string) (string, error){"EMAIL": lower}})
	for _, channel := range []notifyq.Channel{"EMAIL", "SMS", "no name"} {
		for _, recipient := range []string{" Ann@Example.test\u200b", "+1 (415) 555-0123", "ann lee@example.test", " ", "a\nb"} {
			s, want := c.Schedule(t.Context(), notifyq.Notification{
				IdempotencyKey: uuid.NewString(), Channel: channel, Recipient: recipient, Payload: []byte(`{}`),
			})
			got, err := c.NormalizeRecipient(channel, recipient)
			require.Equal(t, []any{s.Job.Recipient, want == nil}, []any{got, err == nil}, "%s %q", channel, recipient)
		}
	}
}

func TestJobsAreListedFoundAndCancelledByUser(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	home, work := b.schedule(ofUser("acme", "u1", "home@example.test")), b.schedule(ofUser("acme", "u1", "work@example.test"))
	b.schedule(ofUser("acme", "U1", "work@example.test"))
	other, plain := b.schedule(ofUser("shop", "u1", "work@example.test")), b.schedule(ofUser("", "u1", "work@example.test"))
	for p, want := range map[notifyq.ListParams][]uuid.UUID{
		{Tenant: "acme", User: "u1"}: {work, home},
		{User: "u1"}:                 {plain},
		{Tenant: "acme", User: "u1", Recipient: "work@example.test"}: {work},
		{Tenant: "acme", User: "u1", Status: notifyq.StatusSent}:     nil,
		{Search: "u1"}:                             {plain, other, work, home},
		{Search: "u1", Tenant: "shop"}:             {other},
		{Search: "u1", Tenant: "bank"}:             nil,
		{Search: "u1", Tenant: "acme", User: "U1"}: nil,
	} {
		require.Equal(t, want, b.idsOf(p), "%+v", p)
	}
	page, err := b.client.List(t.Context(), notifyq.ListParams{Tenant: "acme", User: "u1", Limit: 1})
	require.NoError(t, err)
	require.Equal(t, []uuid.UUID{home}, b.idsOf(notifyq.ListParams{Tenant: "acme", User: "u1", Cursor: page.Next}))
	_, err = b.client.List(t.Context(), notifyq.ListParams{Tenant: "acme", User: "U1", Cursor: page.Next})
	require.ErrorIs(t, err, notifyq.ErrInvalid)

	done, err := b.client.ForTenant("acme").CancelMany(t.Context(), notifyq.CancelParams{Filter: notifyq.ListParams{User: "u1"}})
	require.NoError(t, err)
	require.Equal(t, 2, done.Count)
	require.Equal(t, []uuid.UUID{work, home}, b.idsOf(notifyq.ListParams{Status: notifyq.StatusCancelled}))
}

func TestErasingAUserSparesOtherOwners(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	const user, shared = "canary-17", "shared@example.test"
	past := b.schedule(ofUser("acme", user, secret), func(n *notifyq.Notification) { n.IdempotencyKey = "welcome:" + user })
	b.end(notifyq.StatusSent, "", past)
	inFlight := b.schedule(ofUser("acme", user, "third@example.test"))
	b.crash(1)
	waiting := b.schedule(ofUser("acme", user, shared))
	next, namesake := b.job(b.schedule(ofUser("acme", "bob", shared))), b.job(b.schedule(ofUser("shop", user, shared)))
	for _, address := range []string{secret, shared} {
		b.addSuppression(notifyq.Suppression{Tenant: "acme", Channel: "EMAIL", Address: address})
	}
	b.inTx(pgx.ReadCommitted, func(tx pgx.Tx) {
		event := func(user string) store.DetailedEvent {
			return store.DetailedEvent{
				EventDetails: store.EventDetails{Tenant: "acme", Channel: "EMAIL", User: user, IdempotencyKey: "deleted:" + user},
				ID:           uuid.New(), Topic: "notification.bounced", Key: "k", RecipientKey: shared, Body: []byte(`{"a":1}`), Outbox: true,
			}
		}
		require.NoError(t, b.store.PublishJobEvents(t.Context(), tx, []store.DetailedEvent{event(user), event("bob")}))
	})

	require.Zero(t, b.erased(notifyq.EraseParams{User: user}), "the default tenant has no such user")
	_, err := b.client.Erase(t.Context(), notifyq.EraseParams{User: user, Recipient: shared})
	require.ErrorIs(t, err, notifyq.ErrInvalid)
	p := notifyq.EraseParams{Tenant: "acme", User: user, DryRun: true, Operation: notifyq.Operation{Reason: "asked by " + user}}
	want := notifyq.Erased{Cancelled: 1, Erased: 2, InFlight: 1}
	require.Equal(t, want, b.erased(p))
	p.DryRun = false
	require.Equal(t, want, b.erased(p))
	b.end(notifyq.StatusSent, "", inFlight)
	require.Equal(t, notifyq.Erased{Erased: 1}, b.erased(p))

	require.Equal(t, notifyq.ReasonErased, b.job(waiting).Reason)
	require.Equal(t, "welcome:•••", b.job(past).IdempotencyKey)
	require.Equal(t, []notifyq.Job{next, namesake}, []notifyq.Job{b.job(next.ID), b.job(namesake.ID)})
	require.Zero(t, b.count(`@notifications where tenant = 'acme' and concat(user_id, recipient) like '%canary%'`))
	for _, table := range []string{"outbox_events", "operations", "suppressions"} {
		require.Zero(t, b.count("@"+table+" x where x::text like '%canary%'"), table)
	}
	require.Equal(t, 1, b.count(`@outbox_events where user_id = 'bob' and idempotency_key is not null`))
	require.Equal(t, 1, b.count(`@suppressions where address = $1`, shared))

	b.erased(notifyq.EraseParams{Recipient: shared})
	require.Zero(t, b.count(`@notifications where user_id is not null`)+b.count(`@outbox_events where user_id is not null`))
}

// The other user has no job yet, so nothing shows that the addresses are shared.
func TestErasingAUserKeepsDeadAddressesBlocked(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	for recipient, reason := range map[string]notifyq.SuppressionReason{
		"team@example.test": notifyq.SuppressionBounce, "gone@example.test": notifyq.SuppressionInvalid,
	} {
		id := b.schedule(ofUser("", "ann", recipient))
		b.addSuppression(notifyq.Suppression{Channel: "EMAIL", Address: recipient, Reason: reason})
		b.exec(`update @suppressions set job_id = $1 where address = $2`, id, recipient)
		b.erased(notifyq.EraseParams{User: "ann"})
		require.Zero(t, b.count(`@suppressions where address is not null or job_id is not null`))

		id = b.schedule(ofUser("", "bob", recipient))
		b.runDue(b.resolving(func(*notifyq.Target) {}))
		require.Equal(t, notifyq.ReasonSuppressed, b.job(id).Reason, recipient)
		b.erased(notifyq.EraseParams{Recipient: recipient})
		require.Zero(t, b.count(`@suppressions`))
	}
}

func TestAUserInAnotherTenantGetsAWarning(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.schedule(ofUser("acme", "ann", secret))
	b.end(notifyq.StatusSent, "", b.schedule(ofUser("shop", "bob", secret)))
	b.schedule(ofUser("bank", "bob", secret))
	for name, act := range map[string]func(context.Context, *notifyq.Client, notifyq.ListParams) error{
		"list": func(ctx context.Context, c *notifyq.Client, p notifyq.ListParams) error {
			return errorOf(c.List(ctx, p))
		},
		"cancel": func(ctx context.Context, c *notifyq.Client, p notifyq.ListParams) error {
			return errorOf(c.CancelMany(ctx, notifyq.CancelParams{Filter: p}))
		},
		"erase": func(ctx context.Context, c *notifyq.Client, p notifyq.ListParams) error {
			return errorOf(c.Erase(ctx, notifyq.EraseParams{Tenant: p.Tenant, User: p.User, DryRun: true}))
		},
	} {
		warning := func(c *notifyq.Client, tenant, user string) string {
			ctx, warnings := c.WithWarnings(t.Context())
			require.NoError(t, act(ctx, c, notifyq.ListParams{Tenant: tenant, User: user}))
			return warnings()
		}
		require.Regexp(t, `No tenant was given.*"acme"`, warning(b.client, "", "ann"), name)
		require.Contains(t, warning(b.client, "shop", "ann"), `"acme"`, name)
		require.Empty(t, warning(b.client, "shop", "bob"), name)
		require.Empty(t, warning(b.client.ForTenant("shop"), "", "ann"), name)
	}
}

func TestEventsNameTheUserUntilItIsErased(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	id := b.schedule(ofUser("acme", "ann", secret), parked)
	b.crash(1)
	b.exec(`update @notification_queue set started_at = now()`)
	b.expireLeases(id)
	_, err := b.store.Recover(t.Context(), b.Pool, 10, true)
	require.NoError(t, err)
	require.Contains(t, b.attemptEvent(true), `"user":"ann"`)
	require.Equal(t, 1, b.pruneAll(uuid.Nil))
	require.Contains(t, b.attemptEvent(true), `"user":"ann"`)
	b.erased(notifyq.EraseParams{Tenant: "acme", User: "ann"})
	require.NotRegexp(t, `"user"|"idempotencyKey"`, b.attemptEvent(true))
}
