package notifyqtest_test

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	httpprovider "github.com/notifyq/notifyq/providers/http"
	"github.com/notifyq/notifyq/providers/smtp"
)

func withPayload(payload string) change {
	return func(n *notifyq.Notification) { n.Payload = []byte(payload) }
}

func TestAMailProvidersCheckRefusesAPlaceholderThatCanGetNoLink(t *testing.T) {
	t.Parallel()
	w := newWorld(t)
	const gateway = "EMAIL.gateway"
	client, err := notifyq.NewClient(w.Pool, dbtest.WithMargins(notifyq.ClientConfig{
		Schema:   w.Schema,
		Payloads: map[notifyq.Channel]func(json.RawMessage) error{notifyq.ChannelEmail: smtp.Check, gateway: httpprovider.Check},
	}))
	require.NoError(t, err)
	schedule := func(key string, changes ...change) error {
		_, err := client.Schedule(t.Context(), note(key, changes...))
		return err
	}

	for _, href := range []string{`{{unsubscribe_url}}`, `{{ unsubscribe_url }}`, `http://%7B%7Bunsubscribe_url%7D%7D/`} {
		mail := withPayload(`{"subject":"s","html":"<a href=\"` + href + `\">Stop</a>"}`)
		err := schedule("refused", mail)
		require.ErrorIs(t, err, notifyq.ErrInvalid, href)
		require.ErrorContains(t, err, "without a category")

		require.NoError(t, schedule("category"+href, mail, func(n *notifyq.Notification) { n.Category = "news" }))
		require.NoError(t, schedule("sensitive"+href, mail, func(n *notifyq.Notification) { n.Sensitive = true }))
		require.NoError(t, schedule("gateway"+href, mail, func(n *notifyq.Notification) { n.Channel = gateway }))

		w.schedule("stored"+href, mail)
		require.NoError(t, schedule("stored"+href, mail), "a repeated request")
	}

	require.NoError(t, schedule("quoted", withPayload(`{"subject":"s","html":"<p>Write {{unsubscribe_url}} in your footer</p>"}`)))
}
