package store

import (
	"bytes"
	"slices"

	"github.com/notifyq/notifyq/internal/base/topics"
	"github.com/notifyq/notifyq/notifyqtype"
)

// RequestBody returns the exact body that an endpoint receives. stored is the delivery's column, or the result of eventBody for a
// job's outcome. details need not have the tenant.
func RequestBody(to *TenantEndpoint, topic string, stored []byte, details EventDetails) []byte {
	if to.Body == notifyqtype.WebhookBodyData && HasData(topic) {
		// The data is the envelope's last member, and no earlier one can contain a quote. A JSON parser would lose the white
		// space around it.
		if _, rest, found := bytes.Cut(stored, dataMember); found {
			return bytes.TrimSuffix(rest, []byte("}"))
		}
	}

	details.Tenant = to.Tenant
	return details.appendTo(stored)
}

var dataMember = []byte(`,"data":`)

var ownTopics = topics.ForTenants()

// HasData reports whether a delivery's topic is the application's or the test's. Other events are notifyq's own, which keep their
// bodies and may have personal data.
func HasData(topic string) bool {
	return topic == notifyqtype.TopicWebhookTest || !slices.Contains(ownTopics, topic)
}
