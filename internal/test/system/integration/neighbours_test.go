package integration

import (
	"fmt"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// Tenants share the tables here, and one has more jobs than a page scans.

// crowd gives a tenant the given number of jobs to u@example.test, half of them failed.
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

// A tenant's results must not name or count another tenant's jobs, or reveal when it last mailed the same address.
func TestListsRevealNothingAboutOtherTenants(t *testing.T) {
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
