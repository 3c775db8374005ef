package httpapi

import (
	"net/http"
	"strings"

	"github.com/danielgtaylor/huma/v2"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/api"
	"github.com/notifyq/notifyq/internal/wire/signature"
)

const aboutWebhooks = "Sent to the operator's webhook and to tenants' endpoints, if the event is enabled for them. Delivery is at least " +
	"once and unordered. The job's tenant, channel, idempotencyKey, group, category and reason are omitted if they are empty. The " +
	"operator's webhook gets them for a sent, failed or dead-lettered job only with WEBHOOK_EVENT_DETAILS."

// documentWebhooks describes the requests that workers send, by topic.
func (a *apiHandler) documentWebhooks() {
	job, report := a.schemaOf(api.JobWebhook{}), a.schemaOf(api.ReportWebhook{})
	suppression := a.schemaOf(api.SuppressionWebhook{})
	webhooks := map[string]*huma.PathItem{}
	add := func(topic, summary string, body *huma.Schema) {
		webhooks[topic] = &huma.PathItem{Post: &huma.Operation{
			OperationID: "on-" + strings.NewReplacer(".", "-", "_", "-").Replace(topic), Summary: summary, Description: aboutWebhooks,
			Tags: []string{tagWebhooks}, Parameters: webhookHeaders(),
			RequestBody: &huma.RequestBody{Required: true, Content: map[string]*huma.MediaType{"application/json": {Schema: body}}},
			Responses: map[string]*huma.Response{
				statusText(http.StatusOK):   {Description: "Any 2xx status acknowledges the event. After other statuses, it is sent again"},
				statusText(http.StatusGone): {Description: "Disables the endpoint"},
			},
		}}
	}
	add(notifyq.TopicSent, "A provider accepted a notification", job)
	add(notifyq.TopicFailed, "A job was rejected permanently or expired", job)
	add(notifyq.TopicDeadLettered, "A job was dead-lettered", job)
	add(notifyq.TopicDelivered, "A notification was delivered", report)
	add(notifyq.TopicBounced, "A notification bounced", report)
	add(notifyq.TopicComplained, "A recipient reported spam", report)
	add(notifyq.TopicDropped, "A provider discarded a notification", report)
	add(notifyq.TopicRequestFinished, "An idempotency key has an outcome", a.schemaOf(api.RequestWebhook{}))
	add(notifyq.TopicSuppressionAdded, "An address was suppressed automatically, or unsubscribed", suppression)
	add(notifyq.TopicSuppressionRemoved, "An opt-out ended", suppression)
	add(notifyq.TopicWebhookTest, "A tenant tested its endpoint", a.schemaOf(api.TestWebhook{}))
	webhooks[notifyq.TopicWebhookTest].Post.Description = "Sent only to the tenant's endpoint that is being tested."
	a.huma.OpenAPI().Webhooks = webhooks
}

func webhookHeaders() []*huma.Param {
	header := func(name, doc string) *huma.Param {
		return &huma.Param{Name: name, In: "header", Required: true, Description: doc, Schema: &huma.Schema{Type: huma.TypeString}}
	}
	return []*huma.Param{
		header(signature.HeaderID, "The event's ID. Use it to deduplicate"),
		header(signature.HeaderTimestamp, "The time of this attempt, in Unix seconds"),
		header(signature.HeaderSignature, "Signatures according to Standard Webhooks, separated by spaces"),
		header("X-Webhook-Topic", "The event's topic"),
	}
}
