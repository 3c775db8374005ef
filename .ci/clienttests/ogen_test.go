//go:build generated

package clients_test

import (
	"bufio"
	"context"
	"strings"
	"testing"
	"uuid"

	"example.test/clients/ogen"
)

// credentials implements ogen.SecuritySource.
type credentials struct{ key, report, user string }

func (c *credentials) ApiKey(context.Context, ogen.OperationName) (ogen.ApiKey, error) {
	return ogen.ApiKey{Token: c.key}, nil
}

func (c *credentials) ReportToken(context.Context, ogen.OperationName) (ogen.ReportToken, error) {
	return ogen.ReportToken{Token: c.report}, nil
}

func (c *credentials) UserToken(context.Context, ogen.OperationName) (ogen.UserToken, error) {
	return ogen.UserToken{Token: c.user}, nil
}

func newOgen(t *testing.T) (*ogen.Client, *credentials) {
	c := &credentials{key: apiKey, report: reportToken}
	client, err := ogen.NewClient(base, c)
	check(t, err)
	return client, c
}

// as returns a response that must be of type T.
func as[T any](t *testing.T, response any, err error) *T {
	t.Helper()
	check(t, err)
	typed, ok := response.(*T)
	require(t, ok, "got %T: %+v", response, response)
	return typed
}

func schedule(t *testing.T, client *ogen.Client, n ogen.Notification) ogen.Job {
	t.Helper()
	response, err := client.ScheduleNotification(t.Context(), &n, ogen.ScheduleNotificationParams{})
	return as[ogen.ScheduleNotificationCreatedHeaders](t, response, err).Response
}

func TestOgenSendsTemplatedMail(t *testing.T) {
	client, _ := newOgen(t)
	job := schedule(t, client, ogen.Notification{
		IdempotencyKey: "ogen", Channel: "EMAIL", Recipient: "ogen@example.com",
		Payload: []byte(`{"$notifyqTemplate": {"name": "mention", "data": {"issue": "ogen"}}}`),
	})
	await(t, "the job is sent", func() bool {
		response, err := client.GetNotification(t.Context(), ogen.GetNotificationParams{ID: job.ID})
		return as[ogen.GetNotificationOKHeaders](t, response, err).Response.Status == ogen.JobStatusSENT
	})
	requireMail(t, job.ID.String(), "ogen was mentioned")
}

func TestOgenReadsErrors(t *testing.T) {
	client, _ := newOgen(t)
	response, err := client.GetNotification(t.Context(), ogen.GetNotificationParams{ID: uuid.New()})
	problem := as[ogen.GetNotificationNotFound](t, response, err).Response
	require(t, problem.Code == "not_found", "got %s", problem.Code)

	check(t, problem.UnmarshalJSON([]byte(futureProblem)))
	check(t, problem.Validate())
	require(t, problem.Code == "from_the_future", "got %s", problem.Code)
}

func TestOgenKeepsPayloadsAndTimes(t *testing.T) {
	const payload = `{"custom":[12345678901234567890.10,null],"subject":"Hello","text":"Hello"}`
	client, _ := newOgen(t)
	job := schedule(t, client, ogen.Notification{
		IdempotencyKey: "exact", Channel: "EMAIL", Recipient: "exact@example.com", Payload: []byte(payload), DelaySeconds: ogen.NewOptNilInt64(3600),
	})
	revealed, err := client.RevealNotification(t.Context(), &ogen.Reveal{Reason: "test"}, ogen.RevealNotificationParams{ID: job.ID})
	stored := as[ogen.RevealedHeaders](t, revealed, err).Response.Payload
	require(t, string(stored) == payload, "got %s", stored)

	filter := ogen.BulkCancel{Recipient: ogen.NewOptNilString("exact@example.com"), DryRun: ogen.NewOptNilBool(true)}
	response, err := client.CancelNotifications(t.Context(), &filter)
	filter.Until.SetTo(as[ogen.BulkCancelledHeaders](t, response, err).Response.Until)
	filter.DryRun.Reset()
	response, err = client.CancelNotifications(t.Context(), &filter)
	count := as[ogen.BulkCancelledHeaders](t, response, err).Response.Count
	require(t, count == 1, "cancelled %d jobs up to the dry run's until", count)
}

func TestOgenFollowsTheStream(t *testing.T) {
	client, credentials := newOgen(t)
	_, err := client.PutUser(t.Context(), &ogen.User{}, ogen.PutUserParams{User: "listener"})
	check(t, err)
	token, err := client.CreateUserToken(t.Context(), ogen.OptCreateUserToken{}, ogen.CreateUserTokenParams{User: "listener"})
	credentials.user = as[ogen.CreatedUserTokenHeaders](t, token, err).Response.Token

	response, err := client.StreamOwnInbox(t.Context())
	stream := as[ogen.StreamOwnInboxOKRawTextEventStream](t, response, err).Response
	defer stream.Body.Close()
	for lines := bufio.NewScanner(stream.Body); !strings.HasPrefix(lines.Text(), "data: "); {
		require(t, lines.Scan(), "the stream ended without an event: %v", lines.Err())
	}
}

func TestOgenReadsMetricsAsJSON(t *testing.T) {
	client, _ := newOgen(t)
	await(t, "the server has a sample", func() bool {
		response, err := client.GetMetrics(t.Context(), ogen.GetMetricsParams{Accept: []string{"application/json"}})
		check(t, err)
		_, ok := response.(*ogen.MetricsSummaryHeaders)
		return ok
	})
}
