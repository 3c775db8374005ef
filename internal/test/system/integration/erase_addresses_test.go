package integration

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
)

// keyedBy returns a function that schedules with a key function that the bundle's own client lacks.
func (b *bundle) keyedBy(key func(recipient string) string) func(notifyq.Notification) uuid.UUID {
	app := b.newClient(b.Pool, notifyq.ClientConfig{RecipientKey: func(_ notifyq.Channel, r string) string { return key(r) }})
	return func(n notifyq.Notification) uuid.UUID {
		scheduled, err := app.Schedule(b.t.Context(), n)
		require.NoError(b.t, err)
		return scheduled.ID
	}
}

func hashedKey(recipient string) string { return fmt.Sprintf("%x", sha256.Sum256([]byte(recipient))) }

func onePerson(string) string { return "person-7" }

func TestErasureAndSearchFindAddressesWithoutTheKeyFunction(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	schedule := b.keyedBy(onePerson)
	for _, c := range []struct {
		channel      notifyq.Channel
		same, others []string
	}{
		{notifyq.ChannelEmail, []string{"jörg@example.test", `"Lee, J" <JÖRG@Example.test>`}, []string{"jörg+a@example.test", "j.örg@example.test"}},
		{notifyq.ChannelSMS, []string{"0171 1234567", "+49 171 1234567"}, []string{"+4917112345678"}},
		{notifyq.ChannelPush, []string{"Token-A"}, []string{"token-a", "TokenA"}},
	} {
		var ids []uuid.UUID
		for _, recipient := range c.same {
			ids = slices.Insert(ids, 0, schedule(to(c.channel, recipient, uuid.NewString())))
		}
		for _, recipient := range c.others {
			schedule(to(c.channel, recipient, uuid.NewString()))
		}
		want := notifyq.Erased{Cancelled: len(ids), Erased: len(ids)}
		for _, typed := range c.same {
			require.Equal(t, ids, b.idsOf(notifyq.ListParams{Search: typed}), typed)
		}
		require.Equal(t, want, b.erased(notifyq.EraseParams{Recipient: c.same[0], DryRun: true}))
		require.Equal(t, want, b.erased(notifyq.EraseParams{Recipient: c.same[0]}))
		require.Equal(t, len(ids), b.count(`@notifications where id = any($1) and recipient = ''`, ids))
	}
	require.Equal(t, 5, b.count("@notification_queue"), "the person's other addresses are kept")

	app := b.newClient(b.Pool, notifyq.ClientConfig{RecipientKey: func(_ notifyq.Channel, r string) string { return onePerson(r) }})
	erased, err := app.EraseRecipient(t.Context(), "TokenA")
	require.NoError(t, err)
	require.Equal(t, 5, erased.Erased, "the key function says that they are one person")
}

func TestErasureByAddressKeepsOtherPeoplesJobs(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	schedule := b.keyedBy(hashedKey)
	of := func(tenant string, n notifyq.Notification) notifyq.Notification {
		n.Tenant = tenant
		return n
	}
	mine := schedule(of("acme", to(notifyq.ChannelSMS, "+491711234567", "mine")))
	schedule(of("other", to(notifyq.ChannelSMS, "+491711234567", "another tenant")))
	schedule(of("acme", to("telegram", "1711234567", "a chat")))
	b.keyedBy(func(string) string { return "+441711234567" })(of("acme", to(notifyq.ChannelSMS, "01711234567", "another country")))

	require.Equal(t, []uuid.UUID{mine}, b.idsOf(notifyq.ListParams{Search: "+491711234567", Tenant: "acme"}))
	require.Equal(t, 1, b.erased(notifyq.EraseParams{Recipient: "+491711234567", Tenant: "acme"}).Erased)
	require.Equal(t, notifyq.StatusCancelled, b.job(mine).Status)
}

func TestErasureCountsAJobWithADisplayNameOnce(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	b.hold(b.scheduled(to(notifyq.ChannelEmail, "Ann <ann@example.test>", "k")).ID)
	for _, dryRun := range []bool{true, false} {
		require.Equal(t, notifyq.Erased{InFlight: 1}, b.erased(notifyq.EraseParams{Recipient: "ann@example.test", DryRun: dryRun}))
	}
}

func TestErasureByAddressCoversEvents(t *testing.T) {
	t.Parallel()
	for name, before := range map[string]func(h *hookFixture){
		"of existing jobs": func(*hookFixture) {},
		"of deleted jobs": func(h *hookFixture) {
			done, err := h.store.PruneJobs(h.t.Context(), h.Pool, uuid.Nil, -time.Second, 10)
			require.NoError(h.t, err)
			require.Equal(h.t, 2, done.Deleted)
		},
		"of an earlier release": func(h *hookFixture) {
			h.exec(`with e as (update @outbox_events set address_hash = null) update @webhook_deliveries set address_hash = null`)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := newHookFixture(t)
			h.create("acme", "crm")
			schedule := h.keyedBy(onePerson)
			for _, recipient := range []string{"Ann@work.test", "ann@home.test"} {
				n := to(notifyq.ChannelEmail, "Ann <"+recipient+">", "hi:"+recipient)
				n.Tenant, n.ExpiresAt = "acme", time.Now().Add(time.Hour)
				id := schedule(n)
				h.expire(id)
				require.NoError(t, h.store.PublishJobEvents(t.Context(), h.Pool, []store.DetailedEvent{{
					EventDetails: store.EventDetails{Tenant: "acme", Channel: "EMAIL", IdempotencyKey: n.IdempotencyKey},
					ID:           uuid.New(), JobID: id, Topic: "request.finished", Key: id.String(), RecipientKey: onePerson(recipient),
					Body: []byte(`{"a":1}`), Outbox: true,
				}}))
			}
			_, _, err := h.store.Expire(t.Context(), h.Pool, 10, true)
			require.NoError(t, err)
			before(h)
			copies := func(domain string) int {
				return h.count(`(select idempotency_key from @outbox_events union all select idempotency_key from @webhook_deliveries) e
					where strpos(idempotency_key, $1) > 0`, domain)
			}
			all := copies("work.test")
			require.GreaterOrEqual(t, all, 3)
			h.erased(notifyq.EraseParams{Recipient: "ann@work.test", Tenant: "other"})
			require.Equal(t, all, copies("work.test"))
			h.erased(notifyq.EraseParams{Recipient: "ann@work.test", Tenant: "acme"})
			require.Zero(t, copies("work.test"))
			require.Equal(t, all, copies("home.test"))
		})
	}
}

func TestErasureByAddressEndsARedriveWithThePersonsLastJob(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	schedule := b.keyedBy(onePerson)
	for _, recipient := range []string{"ann@work.test", "ann@home.test"} {
		b.end(notifyq.StatusDeadLettered, notifyq.ReasonExhausted, schedule(to(notifyq.ChannelEmail, recipient, recipient)))
	}
	b.startRedrive(notifyq.StartRedriveParams{Recipient: "person-7"})
	b.erased(notifyq.EraseParams{Recipient: "ann@work.test"})
	require.Equal(t, 1, b.count("@redrives where ended_at is null"))
	b.erased(notifyq.EraseParams{Recipient: "ann@home.test"})
	require.Zero(t, b.count("@redrives r where ended_at is null or strpos(r::text, 'person-7') > 0"))
}
