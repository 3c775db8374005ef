//go:build generated

package clients_test

import (
	"context"
	"encoding/json"
	"net/http"
	"testing"
	"uuid"

	"example.test/clients/oapi"
)

func newOapi(t *testing.T, token string) *oapi.ClientWithResponses {
	client, err := oapi.NewClientWithResponses(base, oapi.WithRequestEditorFn(func(_ context.Context, r *http.Request) error {
		r.Header.Set("Authorization", "Bearer "+token)
		return nil
	}))
	check(t, err)
	return client
}

func TestOapiSendsTemplatedMailAndReportsIt(t *testing.T) {
	client, ctx := newOapi(t, apiKey), t.Context()
	n := oapi.Notification{IdempotencyKey: "oapi", Channel: "EMAIL", Recipient: "oapi@example.com"}
	check(t, n.Payload.FromTemplatedMessage(oapi.TemplatedMessage{
		NotifyqTemplate: oapi.TemplateReference{Name: "mention", Data: &map[string]any{"issue": "oapi-codegen"}},
	}))
	check(t, n.Payload.MergeEmailMessage(oapi.EmailMessage{Headers: &map[string]string{"X-Issue": "7"}}))
	created, err := client.ScheduleNotificationWithResponse(ctx, nil, n)
	check(t, err)
	require(t, created.JSON201 != nil, "scheduling: %s", created.Body)
	id := created.JSON201.Id
	await(t, "the job is sent", func() bool {
		job, err := client.GetNotificationWithResponse(ctx, id)
		check(t, err)
		return job.JSON200.Status == "SENT"
	})
	requireMail(t, id.String(), "oapi-codegen was mentioned")

	var reports oapi.GenericReports
	check(t, reports.FromGenericReport(oapi.GenericReport{Kind: "delivered", JobId: &id}))
	recorded, err := newOapi(t, reportToken).ReceiveGenericReportsWithResponse(ctx, reports)
	check(t, err)
	require(t, recorded.JSON200 != nil && recorded.JSON200.Stored == 1, "reporting: %s", recorded.Body)
}

func TestOapiReadsErrors(t *testing.T) {
	missing, err := newOapi(t, apiKey).GetNotificationWithResponse(t.Context(), [16]byte(uuid.New()))
	check(t, err)
	require(t, missing.ApplicationproblemJSON404.Code == "not_found", "got %s", missing.Body)

	var problem oapi.Problem
	check(t, json.Unmarshal([]byte(futureProblem), &problem))
	require(t, problem.Code == "from_the_future", "got %s", problem.Code)
}

// Programs that were written for earlier documents call these methods.
var (
	_ = (*oapi.Notification_Payload).FromNotificationPayload3
	_ = (*oapi.Fallback_Payload).FromFallbackPayload3
)
