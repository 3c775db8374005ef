package notifyq_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
)

var acceptsAll = notifyq.ProviderFunc(func(context.Context, notifyq.Delivery) (notifyq.Receipt, error) {
	return notifyq.Receipt{}, nil
})

func TestUsersTextWithThePlaceholderDoesNotHoldAnAlert(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		url      string
		priority notifyq.Priority
	}{
		"application without links": {},
		"HIGH":                      {"https://shop.example/unsubscribe", notifyq.PriorityHigh},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			b := newBundle(t)
			cfg := b.config(acceptsAll)
			cfg.UnsubscribeURL = c.url
			b.start(cfg)
			id := b.schedule(1, func(n *notifyq.Notification) {
				n.Category = "security"
				n.Priority = c.priority
				n.Payload = []byte(`{"text":"New device: {{unsubscribe_url}}"}`)
			})[0]
			require.Equal(t, store.WarningNoLink, b.await(id, notifyq.StatusSent).Warning)
		})
	}
}
