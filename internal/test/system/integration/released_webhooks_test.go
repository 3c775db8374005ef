package integration

import (
	"encoding/json"
	"slices"

	"github.com/google/uuid"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// See testdata/released/maker/webhooks.go.
const (
	billedTenant  = "billed"
	ownDeliveries = `@webhook_deliveries where topic like 'invoice.%'`
)

// repeatOwnWebhooks checks that an event which the release has stored gets no second delivery.
func (f *releasedFeatures) repeatOwnWebhooks() {
	f.t.Helper()
	require.Len(f.t, f.kept.Webhooks, f.count(ownDeliveries))

	for name, e := range f.kept.Webhooks {
		added := one[int](f.bundle, `select @send_webhook($1, $2, $3, $4)`, billedTenant, e.Topic, string(e.Data), e.ID)
		assert.Zero(f.t, added, name)
	}
}

// requireOwnWebhooksDelivered checks that each of the application's undelivered events was sent once, with its data unchanged.
func (f *releasedFeatures) requireOwnWebhooksDelivered() {
	f.t.Helper()
	for name, want := range f.kept.Webhooks {
		sent := slices.DeleteFunc(f.webhooks.Requests(), func(r notifyq.WebhookRequest) bool { return r.EventID != want.ID })
		if name == "delivered" {
			assert.Empty(f.t, sent, name)
			continue
		}
		require.Len(f.t, sent, 1, name)

		var body struct {
			EventID uuid.UUID
			Type    string
			Tenant  string
			Data    json.RawMessage
		}
		require.NoError(f.t, json.Unmarshal(sent[0].Body, &body), name)
		assert.Equal(f.t, want.ID, body.EventID, name)
		assert.Equal(f.t, want.Topic, body.Type, name)
		assert.Equal(f.t, billedTenant, body.Tenant, name)
		assert.Equal(f.t, string(want.Data), string(body.Data), name)
	}
}
