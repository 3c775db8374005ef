package httpapi_test

import (
	"context"
	"encoding/json"
	"log/slog"
	"maps"
	"net/http"
	"os"
	"os/exec"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/internal/test/webhooktest"
	"github.com/notifyq/notifyq/internal/wire/journal"
	"github.com/notifyq/notifyq/notifyqtest"
	"github.com/notifyq/notifyq/notifyqtype"
	"github.com/notifyq/notifyq/users"
)

// inbox keeps the bodies that are published to the operator or to tenants, by topic.
type inbox struct {
	mu     sync.Mutex
	bodies map[string][]string
}

func (in *inbox) answer(r notifyq.WebhookRequest) (notifyq.WebhookResponse, error) {
	if r.Topic == "invoice.voided" {
		return notifyq.WebhookResponse{Status: http.StatusGone}, nil
	}

	_, err := in.Start(context.Background(), notifyq.Event{Topic: r.Topic, Body: r.Body})
	return notifyq.WebhookResponse{Status: http.StatusOK}, err
}

func (in *inbox) Start(_ context.Context, e notifyq.Event) (notifyq.Pending, error) {
	in.mu.Lock()
	defer in.mu.Unlock()
	in.bodies[e.Topic] = append(in.bodies[e.Topic], string(e.Body))
	return in, nil
}

func (*inbox) Wait(context.Context) error { return nil }

func (in *inbox) await(t *testing.T, topics ...string) map[string][]string {
	t.Helper()
	var bodies map[string][]string
	for _, topic := range topics {
		require.Eventually(t, func() bool {
			in.mu.Lock()
			defer in.mu.Unlock()
			bodies = maps.Clone(in.bodies)
			return bodies[topic] != nil
		}, time.Minute, 10*time.Millisecond, topic)
	}
	return bodies
}

// causeEveryEvent makes a worker publish each topic for the tenant acme.
func (s *server) causeEveryEvent(t *testing.T, operator, tenant *inbox) {
	ctx, hooks := t.Context(), webhooktest.Config()
	hooks.Sender = &notifyqtest.WebhookSender{Answer: tenant.answer}
	hooks.Topics = []string{"invoice.paid", "invoice.voided", "@notifyq"}
	quiet := slog.New(slog.DiscardHandler)
	client, err := notifyq.NewClient(s.db.Pool, dbtest.WithMargins(notifyq.ClientConfig{Schema: s.db.Schema, TenantWebhooks: hooks, ReportEvents: true, RestoreEvents: true, Logger: quiet}))
	require.NoError(t, err)
	endpoints := client.ForTenant("acme").WebhookEndpoints()
	_, _, err = endpoints.Create(ctx, "crm", notifyq.WebhookSettings{URL: "https://example.test", Events: []string{"*", "invoice.*"}}, notifyq.Operation{})
	require.NoError(t, err)
	worker, err := notifyq.NewWorker(s.db.Pool, dbtest.WithMargins(notifyq.WorkerConfig{
		Schema: s.db.Schema, Client: client, Publisher: operator, TenantWebhooks: hooks, RequestEvents: true, PollInterval: 50 * time.Millisecond,
		Providers: map[notifyq.Channel]notifyq.ProviderConfig{notifyq.ChannelEmail: {Provider: byName{}}}, Logger: quiet,
		Relay: notifyq.RelayConfig{Topics: "*"},
	}))
	require.NoError(t, err)
	ended := make(chan error, 1)
	go func() { ended <- worker.Run(ctx) }()
	t.Cleanup(func() { require.NoError(t, <-ended) })
	_, err = endpoints.SendTest(ctx, "crm", notifyq.Operation{})
	require.NoError(t, err)
	tenant.await(t, notifyq.TopicWebhookTest)
	require.NoError(t, pgx.BeginFunc(ctx, s.db.Pool, func(tx pgx.Tx) error {
		_, _, err := endpoints.SendTx(ctx, tx, notifyq.WebhookEvent{Topic: "invoice.paid", Data: []byte(`{"id":17}`)})
		return err
	}))

	closed := client.ForTenant("closed").WebhookEndpoints()
	_, _, err = closed.Create(ctx, "crm", notifyq.WebhookSettings{URL: "https://example.test", Events: []string{"invoice.*"}}, notifyq.Operation{})
	require.NoError(t, err)
	require.NoError(t, pgx.BeginFunc(ctx, s.db.Pool, func(tx pgx.Tx) error {
		_, _, err := closed.SendTx(ctx, tx, notifyq.WebhookEvent{Topic: "invoice.voided", Data: []byte(`{}`)})
		return err
	}))

	send := func(name string) uuid.UUID {
		job, err := client.Schedule(ctx, notifyq.Notification{
			Tenant: "acme", Group: "may", Category: "news", IdempotencyKey: name, Recipient: name + "@example.test",
			Channel: notifyq.ChannelEmail, Payload: []byte(`{}`), MaxAttempts: 1,
		})
		require.NoError(t, err)
		require.Eventually(t, func() bool {
			j, err := client.Get(ctx, job.ID)
			return err == nil && j.Status != notifyq.StatusPending && j.Status != notifyq.StatusProcessing
		}, time.Minute, 10*time.Millisecond)
		return job.ID
	}
	for _, kind := range []notifyq.ReportKind{
		notifyq.ReportDelivered, notifyq.ReportBounced, notifyq.ReportComplained, notifyq.ReportDropped, notifyq.ReportUnsubscribed,
	} {
		_, err = client.RecordReports(ctx, []notifyq.Report{{Provider: "ses", Kind: kind, JobID: send(string(kind)), Code: "5.1.1"}})
		require.NoError(t, err)
	}
	_, err = client.Suppressions().Remove(ctx, notifyq.SuppressionFilter{Tenant: "acme", Address: "unsubscribed@example.test", Reason: "unsubscribe"}, notifyq.Operation{})
	require.NoError(t, err)
	send("invalid")
	send("down")

	people, err := users.New(s.db.Pool, client, users.Config{})
	require.NoError(t, err)
	require.NoError(t, people.SetCategory(ctx, "news", users.Category{Via: []users.Via{{Channel: notifyq.ChannelEmail, OfferQuietHours: true}}}))
	for _, name := range []string{"acme", "gone"} {
		require.NoError(t, people.ForTenant(name).Put(ctx, users.User{ID: "ann"}))
	}
	_, err = people.ForTenant("acme").SetPreferences(ctx, "ann", users.Preference{Category: "news", Channel: notifyq.ChannelEmail})
	require.NoError(t, err)
	_, err = people.ForTenant("acme").SetTiming(ctx, "ann", users.Timing{QuietHours: &users.QuietHours{From: "22:00", Until: "07:00"}})
	require.NoError(t, err)
	require.NoError(t, people.ForTenant("acme").AddDevice(ctx, "ann", users.Device{Channel: notifyq.ChannelPush, Token: "phone"}))
	_, err = people.ForTenant("acme").Retract(ctx, users.Retraction{Key: "comment"})
	require.NoError(t, err)
	_, err = people.ForTenant("acme").RetractForUser(ctx, "ann", users.Retraction{Key: "reply"}, notifyq.Operation{})
	require.NoError(t, err)
	_, err = people.ForTenant("acme").Erase(ctx, "ann", notifyq.Operation{})
	require.NoError(t, err)
	_, err = client.PurgeTenant(ctx, "gone", notifyq.Operation{})
	require.NoError(t, err)
}

func TestSystemWebhookBodiesMatchTheDocument(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	s := serve(t, nil)
	document := s.serves.OpenAPI()
	topics := inSources(t, `\bTopic[A-Z]\w* += "([a-z_.]+)"`, "../notifyqtype/*.go")
	topics = append(topics, journal.WithdrawnForUser)
	require.ElementsMatch(t, slices.Concat(topics, []string{"application_event"}), slices.Collect(maps.Keys(document.Webhooks)))

	entries := maps.Clone(document.Webhooks)
	entries["invoice.paid"] = entries["application_event"]

	operator, tenant := &inbox{bodies: map[string][]string{}}, &inbox{bodies: map[string][]string{}}
	s.causeEveryEvent(t, operator, tenant)
	shared := slices.DeleteFunc(slices.Clone(topics), func(topic string) bool { return topic == notifyq.TopicWebhookTest })
	private := []string{
		notifyqtype.TopicSuppressionChanged, notifyqtype.TopicPreferenceChanged, notifyqtype.TopicRecipientErased, notifyqtype.TopicTenantPurged,
		notifyqtype.TopicNoticeWithdrawn, notifyqtype.TopicContactChanged, notifyqtype.TopicTimingChanged, journal.WithdrawnForUser,
		notifyq.TopicEndpointDisabled,
	}
	topics = slices.DeleteFunc(topics, func(topic string) bool { return slices.Contains(private, topic) })
	topics = append(topics, "invoice.paid")
	defer func() { require.ElementsMatch(t, topics, slices.Collect(maps.Keys(tenant.await(t, topics...)))) }()
	for _, received := range []map[string][]string{operator.await(t, shared...), tenant.await(t, topics...)} {
		for topic, bodies := range received {
			schema := document.Components.Schemas.SchemaFromRef(entries[topic].Post.RequestBody.Content["application/json"].Schema.Ref)
			for _, body := range bodies {
				require.Empty(t, schemaErrors(t, document.Components.Schemas, schema, body), body)
				var members map[string]json.RawMessage
				require.NoError(t, json.Unmarshal([]byte(body), &members))
				require.Subset(t, slices.Collect(maps.Keys(schema.Properties)), slices.Collect(maps.Keys(members)), topic)
			}
		}
	}
}

func TestSystemCurlCommandsOfTheGuidesSucceed(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	if _, err := exec.LookPath("curl"); err != nil {
		t.Skip("curl is not installed")
	}
	s := serve(t, withoutTenantKeys(t))
	command := regexp.MustCompile(`(?m)^curl "\$NOTIFYQ_URL(?:\\\n|'[^']*'|[^'\n])*`)
	for guide := range strings.FieldsSeq("schedule email campaigns limits digests login-codes investigate personal-data") {
		text, err := os.ReadFile("../docs/guides/" + guide + ".md")
		require.NoError(t, err)
		commands := command.FindAllString(string(text), -1)
		require.NotEmpty(t, commands, guide)
		for _, line := range commands {
			run := exec.CommandContext(t.Context(), "sh", "-c", "curl -q -sS --fail-with-body"+strings.TrimPrefix(line, "curl"))
			run.Dir, run.Env = t.TempDir(), []string{"PATH=" + os.Getenv("PATH"), "NOTIFYQ_URL=" + s.url, "NOTIFYQ_API_KEY=" + allSystem}
			run.Env = append(run.Env, "CODE_EXPIRES_AT="+time.Now().Add(time.Hour).Format(time.RFC3339))
			output, err := run.CombinedOutput()
			assert.NoError(t, err, "%s: %s\n%s", guide, line, output)
		}
	}
}
