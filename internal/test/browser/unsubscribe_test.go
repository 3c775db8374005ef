package main

import (
	"net/http/httptest"
	"testing"

	"github.com/chromedp/chromedp"
	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/notifyqtest"
	"github.com/notifyq/notifyq/unsubscribe"
)

func TestUnsubscribeAndUndo(t *testing.T) {
	tab, db := openTab(t, "status of 404"), dbtest.New(t)
	client, err := notifyq.NewClient(db.Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: db.Schema}))
	require.NoError(t, err)
	require.NoError(t, client.Policies().Set(t.Context(), "news", notifyq.Policy{Unsubscribe: true}, notifyq.Operation{}))
	server := httptest.NewServer(unsubscribe.Handler(client, unsubscribe.Options{}))
	t.Cleanup(server.Close)
	send := func() []notifyq.Delivery {
		_, err := client.Schedule(t.Context(), notifyq.Notification{
			IdempotencyKey: uuid.NewString(), Channel: notifyq.ChannelEmail, Recipient: "ann@example.com", Category: "news", Payload: []byte(`{}`),
		})
		require.NoError(t, err)
		var mailbox notifyqtest.Provider
		require.NoError(t, notifyqtest.RunDue(t.Context(), db.Pool, dbtest.WithMargins(notifyq.WorkerConfig{
			Schema: db.Schema, UnsubscribeURL: server.URL + "/mail/unsubscribe",
			Providers: map[notifyq.Channel]notifyq.ProviderConfig{notifyq.ChannelEmail: {Provider: &mailbox}},
		})))
		return mailbox.Deliveries()
	}
	link := send()[0].UnsubscribeURL
	for _, step := range []struct {
		action chromedp.Action[chromedp.Void]
		title  string
		sent   int
	}{
		{chromedp.Navigate(link[:len(link)-5]), "This link is not valid", 1},
		{chromedp.Navigate(link), "Unsubscribe from news emails?", 1},
		{chromedp.Steps(loads(chromedp.Click("main button")), chromedp.WaitVisible("main button[value=undo]")), "You are unsubscribed", 0},
		{chromedp.Steps(loads(chromedp.Click("main button")), chromedp.WaitVisible("main button[value=unsubscribe]")), "You are subscribed again", 1},
	} {
		t.Run(step.title, func(t *testing.T) {
			do(t, tab, step.action)
			require.Equal(t, step.title, got(t, tab, chromedp.Evaluate[string](`document.title`)))
			require.Len(t, send(), step.sent)
			checkAccessible(t, tab)
		})
	}
}
