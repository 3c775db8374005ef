package integration

import (
	"crypto/rand"
	"errors"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/policy/breaker"
	"github.com/notifyq/notifyq/recipients"
)

func TestAddressIdentifiesARecipientWithADisplayName(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	forms := []string{"ann@example.test", "Ann <ann@example.test>", `"bob@other.test" <ann@example.test>`, "https://shop.test/ <ann@example.test>"}
	for _, form := range forms {
		require.Equal(t, form, b.scheduled(to(notifyq.ChannelEmail, form, form)).Job.Recipient)
		require.Equal(t, breaker.TraitsOf("", forms[0]), breaker.TraitsOf("", form))
	}
	require.Equal(t, len(forms), b.count("@notifications where recipient_key = $1", forms[0]), "rate limits use the key")
	for _, form := range forms {
		require.Len(t, b.idsOf(notifyq.ListParams{Recipient: form}), len(forms), form)
	}
	require.Empty(t, b.idsOf(notifyq.ListParams{Recipient: "bob@other.test"}))
	erased, err := b.client.EraseRecipient(t.Context(), "Ms Lee <ann@example.test>")
	require.NoError(t, err)
	require.Equal(t, len(forms), erased.Erased)
}

func TestUpgradeGuideRekeysOldDisplayNames(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	n := to(notifyq.ChannelEmail, "Ann <ann@example.test>", "old")
	ids := []uuid.UUID{b.storedByTheRelease(n)}
	require.True(t, b.scheduled(n).Replayed)
	require.Equal(t, ids, b.idsOf(notifyq.ListParams{Recipient: n.Recipient}))

	page, err := os.ReadFile("../../../../CHANGELOG.md")
	require.NoError(t, err)
	b.exec(strings.ReplaceAll(regexp.MustCompile(`update notifyq[^;]+`).FindString(string(page)), "notifyq.", "@"))
	require.Equal(t, ids, b.idsOf(notifyq.ListParams{Recipient: "ann@example.test"}))
}

func TestConvertedRecipientReplaysOnEveryClient(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	plain := b.client
	before, after := to(notifyq.ChannelSMS, "020 7946 0123", "before"), to(notifyq.ChannelSMS, "020 7946 0123", "after")
	b.scheduled(before)
	b.client = b.newClient(b.Pool, notifyq.ClientConfig{
		Recipients: map[notifyq.Channel]func(string) (string, error){notifyq.ChannelSMS: recipients.E164(recipients.Config{Country: "GB"})},
	})
	require.True(t, b.scheduled(before).Replayed)
	require.Equal(t, "+442079460123", b.job(b.scheduled(after).ID).Recipient)
	again, err := plain.Schedule(t.Context(), after)
	require.NoError(t, err)
	require.True(t, again.Replayed)
	require.Len(t, b.idsOf(notifyq.ListParams{Recipient: "020 7946 0123"}), 2)

	_, err = b.client.Schedule(t.Context(), to(notifyq.ChannelSMS, "020 7946 0124", "after"))
	require.ErrorIs(t, err, notifyq.ErrKeyReused)
	for _, schedule := range b.doors() {
		requireInvalid(t, schedule(to(notifyq.ChannelSMS, "7946", "short")), "Recipient")
	}
}

func TestValidateSeesTheClientsTenant(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	client := b.newClient(b.Pool, notifyq.ClientConfig{Validate: func(n notifyq.Notification) error { return errors.New("refuses " + n.Tenant) }})
	_, err := client.ForTenant("acme").Schedule(t.Context(), email("k"))
	requireInvalid(t, err, "Notification")
	require.ErrorContains(t, err, "refuses acme")
	require.Zero(t, b.count("@notifications"))
}

func TestValidateRecipientSeesTheConvertedRecipientAndAllowsReplays(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	var blocked string
	client := b.newClient(b.Pool, notifyq.ClientConfig{
		Recipients: map[notifyq.Channel]func(string) (string, error){
			notifyq.ChannelEmail: func(to string) (string, error) { return strings.ToLower(to), nil },
		},
		ValidateRecipient: func(n notifyq.Notification) error {
			if n.Tenant == "acme" && n.Recipient == blocked {
				return errors.New("is blocked")
			}
			return nil
		},
	}).ForTenant("acme")
	n := email("first")
	n.Recipient = "ANN@example.com"
	elseSMS(&n)
	first, err := client.Schedule(t.Context(), n)
	require.NoError(t, err)

	for field, recipient := range map[string]string{"Recipient": "ann@example.com", "Fallback.Recipient": n.Fallback.Recipient} {
		blocked, n.IdempotencyKey = recipient, "first"
		again, err := client.Schedule(t.Context(), n)
		require.NoError(t, err)
		require.Equal(t, first.ID, again.ID)
		n.IdempotencyKey = "second"
		_, err = client.Schedule(t.Context(), n)
		requireInvalid(t, err, field)
	}
	require.Equal(t, 2, b.count("@notifications"))
}

func TestLongestEndpointIsDeliveredFoundAndErased(t *testing.T) {
	t.Parallel()
	r := newLimitRun(t)
	url := "https://push.example/"
	for len(url) <= 2048 {
		url += rand.Text() // incompressible, so that index entries have their full size
	}
	for _, n := range []notifyq.Notification{
		to(notifyq.ChannelPush, url[:2049], "k"), to(notifyq.ChannelPush, url[8:450], "k"), to(notifyq.ChannelEmail, url[:450], "k"),
	} {
		_, err := r.client.Schedule(t.Context(), n)
		requireInvalid(t, err, "Recipient")
	}
	n := to(notifyq.ChannelPush, url[:2048], "k")
	n.Tenant = url[100:164]
	id := r.scheduled(n).ID
	providers := map[notifyq.Channel]notifyq.ProviderConfig{n.Channel: {Provider: notifyq.ProviderFunc(r.deliver)}}
	stop := r.work(1, notifyq.WorkerConfig{Providers: providers}, notifyq.RateLimit{Max: 1, Window: time.Hour})
	r.awaitStarts(1)
	stop()
	require.Equal(t, []uuid.UUID{id}, r.idsOf(notifyq.ListParams{Recipient: n.Recipient}))
	erased, err := r.client.EraseRecipient(t.Context(), n.Recipient)
	require.NoError(t, err)
	require.Equal(t, 1, erased.Erased)
}
