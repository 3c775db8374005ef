package integration

import (
	"fmt"
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func TestSystemListByEveryCombinationOfFilters(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	jobs := b.zoo()
	for _, status := range append([]notifyq.Status{""}, everyStatus...) {
		for _, recipient := range []string{"", "a@example.test", "nobody@example.test"} {
			for _, channel := range []notifyq.Channel{"", notifyq.ChannelSMS, "FAX"} {
				for _, tenant := range []string{"", "acme", "nobody"} {
					p := notifyq.ListParams{Status: status, Recipient: recipient, Channel: channel, Tenant: tenant, Limit: 5}
					got, _ := walk(t, b.client, p, nil)
					require.Equal(t, newestFirst(jobs, func(j notifyq.Job) bool {
						return (status == "" || j.Status == status) && (recipient == "" || j.Recipient == recipient) &&
							(channel == "" || j.Channel == channel) && (tenant == "" || j.Tenant == tenant)
					}), got, "%+v", p)
				}
			}
		}
	}
	page, err := b.client.List(t.Context(), notifyq.ListParams{Limit: 1000})
	require.NoError(t, err)
	slices.Reverse(jobs)
	require.Equal(t, jobs, page.Jobs, "List returns the same fields as Get")
	require.Empty(t, page.Next)
}

func TestSystemOperationsAreTheLatestHundred(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	id := b.dead("k", 1, nil)[0]
	_, err := b.client.Redrive(t.Context(), id, by("ann", "fixed"))
	require.NoError(t, err)
	for i := range 101 {
		_, err := b.client.Reveal(t.Context(), id, by("bob", fmt.Sprint(i)))
		require.NoError(t, err)
	}
	trail := b.auditTrail(b.client, id)
	require.Len(t, trail, 100)
	require.Equal(t, "reveal bob 1", trail[0])
	require.Equal(t, "reveal bob 100", trail[99])
}
