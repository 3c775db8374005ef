package integration

import (
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/topics"
	"github.com/notifyq/notifyq/internal/base/warn"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtest"
)

const invoicePaid = "invoice.paid"

// offer replaces the client with one that has these topics.
func (h *hookFixture) offer(names ...string) {
	h.cfg.Topics = names
	h.client = h.newClient(h.Pool, notifyq.ClientConfig{TenantWebhooks: new(h.cfg)})
	h.acme = h.client.ForTenant("acme").WebhookEndpoints()
}

func (h *hookFixture) sendWebhook(tenant string, event notifyq.WebhookEvent) (id uuid.UUID, deliveries int) {
	h.t.Helper()
	h.inTx(pgx.ReadCommitted, func(tx pgx.Tx) {
		var err error
		id, deliveries, err = h.client.ForTenant(tenant).WebhookEndpoints().SendTx(h.t.Context(), tx, event)
		require.NoError(h.t, err)
	})
	return id, deliveries
}

func paid(data string) notifyq.WebhookEvent {
	return notifyq.WebhookEvent{Topic: invoicePaid, Data: []byte(data)}
}

func (h *hookFixture) subscribersOf(topic string) []string {
	return one[[]string](h.bundle, `select array(select w.name from @tenant_endpoints w
		where exists (select from @webhook_deliveries d where d.endpoint_id = w.id and d.topic = $1) order by 1)`, topic)
}

func TestApplicationsWebhookReachesOnlyEndpointsThatAskedForIt(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	h.create("acme", "empty")
	h.create("acme", "star", "*")
	h.create("acme", "requests", "request.*")

	h.offer(invoicePaid, "request.approved", "@notifyq")
	h.create("acme", "exact", invoicePaid, "request.approved")
	h.create("acme", "prefix", "invoice.*", "inv*")
	h.create("globex", "foreign", invoicePaid)

	_, deliveries := h.sendWebhook("acme", paid("{}"))
	require.Equal(t, 2, deliveries)
	require.Equal(t, []string{"exact", "prefix"}, h.subscribersOf(invoicePaid))

	require.Equal(t, 1, one[int](h.bundle, `select @send_webhook('acme', 'request.approved', '{}')`))
	require.Equal(t, []string{"exact"}, h.subscribersOf("request.approved"))

	h.worker()
	h.job("acme", "ann")
	h.awaitRequests("star", 1)
	require.Equal(t, []string{"empty", "star"}, h.subscribersOf(notifyq.TopicSent))
}

func TestFilterSelectsAllOfTheApplicationsOrNotifyqsTopics(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	offered := []string{"@notifyq"}
	for i := range 60 {
		offered = append(offered, fmt.Sprint("topic", i, ".changed"))
	}
	h.offer(offered...)
	h.create("acme", "crm", "@application")
	h.create("acme", "own", "@notifyq")

	h.offer(append(offered, "request.approved")...)
	for _, topic := range []string{"topic59.changed", "request.approved"} {
		h.sendWebhook("acme", notifyq.WebhookEvent{Topic: topic, Data: []byte("{}")})
		require.Equal(t, []string{"crm"}, h.subscribersOf(topic))
	}

	h.worker()
	h.job("acme", "ann")
	h.awaitRequests("own", 1)
	require.Equal(t, []string{"own"}, h.subscribersOf(notifyq.TopicSent))
}

func TestWebhookWithTheIDOfAJobsEventNeitherBlocksNorReplacesIt(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	h.offer(invoicePaid, "@notifyq")
	h.create("acme", "crm", invoicePaid, notifyq.TopicSent)

	job := h.job("acme", "ann")
	event := paid("{}")
	event.ID = one[uuid.UUID](h.bundle, `select @event_id($1, 2::smallint, 0)`, job)

	h.inTx(pgx.ReadCommitted, func(tx pgx.Tx) {
		for _, want := range []int{1, 0} {
			_, deliveries, err := h.acme.SendTx(t.Context(), tx, event)
			require.NoError(t, err)
			require.Equal(t, want, deliveries)
		}

		h.worker()
		h.await(job, notifyq.StatusSent)
	})

	for _, request := range h.awaitRequests("crm", 2) {
		require.Equal(t, event.ID.String(), request.header.Get("webhook-id"))
	}

	found, _, err := h.acme.Deliveries(t.Context(), "crm", notifyq.WebhookDeliveryFilter{EventID: event.ID})
	require.NoError(t, err)
	require.Len(t, found, 2)
}

func TestSQLSendsDataOfEveryJSONType(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	h.offer(invoicePaid)
	h.create("acme", "crm", invoicePaid)

	for data, want := range map[string]string{
		`'{"a":1}'`:                  `{"a":1}`,
		`'{"a":2}'::varchar`:         `{"a":2}`,
		`'{"a":3}'::json`:            `{"a":3}`,
		`jsonb_build_object('a', 4)`: `{"a": 4}`,
	} {
		require.Equal(t, 1, one[int](h.bundle, `select @send_webhook(tenant => 'acme', topic => $1, data => `+data+`)`, invoicePaid))
		require.Equal(t, 1, one[int](h.bundle, `select deliveries from @try_send_webhook('acme', $1, `+data+`, null)`, invoicePaid))
		require.Equal(t, 2, h.count(`@webhook_deliveries where position(convert_to($1, 'UTF8') in body) > 0`, want), data)
	}

	for data, want := range map[string]string{
		`null`:        "data: must be a JSON object",
		`null::jsonb`: "data: must be a JSON object",
		`'[]'::json`:  "data: must be a JSON object",
		`'[]'::jsonb`: "data: must be a JSON object",
		`jsonb_build_object('a', repeat('x', 300000))`:                    "data: must be at most 256 KiB",
		`jsonb_build_object('a', repeat('x', 2000000))`:                   "data: must be at most 256 KiB",
		`('{"a":[' || repeat('1e131071,', 10000) || '1]}')::jsonb`:        "data: must be at most 256 KiB", // 1.3 GB as text
		`('{"a":' || repeat('[', 256) || repeat(']', 256) || '}')::jsonb`: "data: must be nested at most 256 deep",
	} {
		require.Equal(t, want, one[string](h.bundle, `select error from @try_send_webhook('acme', $1, `+data+`)`, invoicePaid), data)

		_, err := h.Pool.Exec(t.Context(), h.sql(`select @send_webhook('acme', $1, `+data+`)`), invoicePaid)
		require.Equal(t, "22023", store.Code(err), data)
	}
}

func TestNewFiltersCannotExposeEventsThatAreNotOffered(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	ctx := t.Context()
	h.create("acme", "all")
	h.create("acme", "sent", notifyq.TopicSent)

	h.offer(invoicePaid)
	h.create("acme", "erp", invoicePaid)
	update := func(name string, events ...string) error {
		_, err := h.acme.Update(ctx, name, notifyq.WebhookSettings{Events: append([]string{}, events...)}, h.op)
		return err
	}

	var refusal *notifyq.InvalidError
	for _, filter := range [][]string{nil, {"*"}, {"@notifyq"}, {"n*"}, {invoicePaid, notifyq.TopicFailed}} {
		_, _, err := h.acme.Create(ctx, "new", notifyq.WebhookSettings{URL: h.url, Events: filter}, h.op)
		assert.ErrorAs(t, err, &refusal, "%q", filter)
		assert.ErrorAs(t, update("erp", filter...), &refusal, "%q", filter)
		assert.ErrorAs(t, update("sent", filter...), &refusal, "%q", filter)
	}

	require.NoError(t, update("all"))
	require.NoError(t, update("sent", notifyq.TopicSent, invoicePaid))
}

func TestFilterThatOnlySeemsToSelectTheApplicationsEventsWarns(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	h.offer("request.approved", "@notifyq")
	h.create("acme", "crm", "request.approved")

	var warnings warn.Collector
	_, err := h.acme.Update(warn.WithCollector(t.Context(), &warnings), "crm", notifyq.WebhookSettings{Events: []string{"request.*"}}, h.op)
	require.NoError(t, err)
	require.Contains(t, warnings.String(), "request.approved")
}

func TestWebhookDataArrivesAsItWasWritten(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	h.offer(invoicePaid)
	secret := h.create("acme", "crm", invoicePaid)
	h.worker()

	for i, data := range []string{
		"{}",
		" {\r\n\t\"b\": 1.10, \"a\": 1e131071, \"b\": -0}\n",
		`{"tenant":"globex","text":"\u0000 \ud800 \\x00 %s %% <&> é ` + "\u2028" + `"}`,
		`{"a":"` + strings.Repeat("x", notifyq.MaxWebhookDataBytes-8) + `"}`,
	} {
		id, _ := h.sendWebhook("acme", paid(data))
		request := h.awaitRequests("crm", i+1)[i]
		require.True(t, request.signedBy(secret))
		require.Equal(t, id.String(), request.header.Get("webhook-id"))
		require.Contains(t, request.body, `"data":`+data+`,"tenant":"acme"}`)

		var body struct {
			EventID   uuid.UUID
			Type      string
			Timestamp time.Time
		}
		require.NoError(t, json.Unmarshal([]byte(request.body), &body))
		require.Equal(t, id, body.EventID)
		require.Equal(t, invoicePaid, body.Type)
		require.WithinDuration(t, time.Now(), body.Timestamp, patience)
	}
}

func TestRepeatedWebhookReachesOnlyNewEndpoints(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	h.offer(invoicePaid)
	h.create("acme", "crm", invoicePaid)
	h.worker()

	event := paid("{}")
	event.ID, _ = h.sendWebhook("acme", event)
	h.awaitLog(notifyq.WebhookPublished, 1)
	_, deliveries := h.sendWebhook("acme", event)
	require.Zero(t, deliveries)

	h.create("acme", "erp", invoicePaid)
	_, deliveries = h.sendWebhook("acme", event)
	require.Equal(t, 1, deliveries)

	// The log derives the delivery's ID in Go's statements, so this compares them with the SQL function.
	replayed, _, err := h.acme.Replay(t.Context(), "crm", notifyq.WebhookDeliveryFilter{EventID: event.ID}, h.op)
	require.NoError(t, err)
	require.Equal(t, 1, replayed)
	requests := h.awaitRequests("crm", 2)
	require.Equal(t, requests[0].body, requests[1].body)
}

func TestRefusedWebhookLeavesTheTransactionUsable(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	ctx := t.Context()
	h.offer(invoicePaid, "@notifyq")
	h.create("acme", "crm", invoicePaid)
	h.exec(`insert into @tenant_limits (tenant, backlog, updated_at, moved_at) values ('moved', 1, now(), now())`)
	h.exec(`insert into @tenant_purges (tenant, actor, started_at) values ('purging', '', now())`)

	h.inTx(pgx.ReadCommitted, func(tx pgx.Tx) {
		send := func(tenant string, event notifyq.WebhookEvent) error {
			_, _, err := h.client.ForTenant(tenant).WebhookEndpoints().SendTx(ctx, tx, event)
			return err
		}

		for field, events := range map[string][]notifyq.WebhookEvent{
			"Topic": {{Topic: "invoice.voided"}, {Topic: "@notifyq"}, {Topic: notifyq.TopicSent}},
			"Data": {
				paid(""), paid("[]"), paid("null"), paid("{"), paid(`{},"tenant":"globex"`), paid("\ufeff{}"),
				paid("{\"a\":\"\xff\"}"), paid("{\"a\":\"\x00\"}"), paid("{}" + strings.Repeat(" ", notifyq.MaxWebhookDataBytes)),
			},
		} {
			for i, event := range events {
				var refusal *notifyq.InvalidError
				require.ErrorAs(t, send("acme", event), &refusal, "%s %d", field, i)
				require.Equal(t, field, refusal.Field)
			}
		}

		require.ErrorIs(t, send("moved", paid("{}")), notifyq.ErrTenantMoved)
		require.ErrorIs(t, send("purging", paid("{}")), notifyq.ErrTenantPurging)
		require.NoError(t, send("acme", paid("{}")))
	})
	require.Equal(t, 1, h.count("@webhook_deliveries"))
}

func TestSQLRefusesAWebhookWithItsFieldAndRule(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	ctx := t.Context()
	h.exec(`insert into @tenant_limits (tenant, backlog, updated_at, moved_at) values ('moved', 1, now(), now())`)

	type call struct {
		tenant, topic, data *string
		code, refusal       string
	}
	calls := []call{
		{nil, new(invoicePaid), new("{}"), "22023", "tenant: must not be null"},
		{new("moved"), new(invoicePaid), new("{}"), "NQ004", "tenant: has moved"},
		{new("acme"), nil, new("{}"), "22023", "topic: must have"},
		{new("acme"), new(`a","tenant":"globex`), new("{}"), "22023", "topic: must have"},
		{new("acme"), new("a\n"), new("{}"), "22023", "topic: must have"},
		{new("acme"), new(invoicePaid), nil, "22023", "data: must be a JSON object"},
		{new("acme"), new(invoicePaid), new("[]"), "22023", "data: must be a JSON object"},
		{new("acme"), new(invoicePaid), new(`{},"a":{}`), "22023", "data: must be a JSON object"},
		{new("acme"), new(invoicePaid), new(`{"a":` + strings.Repeat("[", 200_000)), "22023", "data: must be a JSON object"},
		{new("acme"), new(invoicePaid), new("{}" + strings.Repeat(" ", notifyq.MaxWebhookDataBytes)), "22023", "data: must be at most"},
	}
	for _, topic := range append(topics.ForTenants(), "notifyq.forward.a") {
		calls = append(calls, call{new("acme"), &topic, new("{}"), "22023", "topic: must not be a topic reserved"})
	}

	h.inTx(pgx.ReadCommitted, func(tx pgx.Tx) {
		for _, c := range calls {
			var code, refusal string
			row := tx.QueryRow(ctx, h.sql(`select error_code, error from @try_send_webhook($1, $2, $3)`), c.tenant, c.topic, c.data)
			require.NoError(t, row.Scan(&code, &refusal))
			assert.Equal(t, c.code, code)
			assert.Contains(t, refusal, c.refusal)
		}
	})

	for _, c := range calls {
		_, err := h.Pool.Exec(ctx, h.sql(`select @send_webhook($1, $2, $3)`), c.tenant, c.topic, c.data)
		assert.Equal(t, c.code, store.Code(err))
		assert.ErrorContains(t, err, c.refusal)
	}
}

func TestCommitOfAWebhookWakesAWorkerWithoutProviders(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	h.offer(invoicePaid)
	h.create("acme", "crm", invoicePaid)

	h.cfg.Relay.PollInterval = time.Hour
	h.worker(func(cfg *notifyq.WorkerConfig) { cfg.Providers = nil })
	for i := range 3 {
		h.sendWebhook("acme", paid("{}"))
		h.awaitRequests("crm", i+1)
	}
}

// It lacks the other workers' event settings, so their events would be lost.
func TestWorkerForWebhooksAloneLeavesJobsToOthers(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	h.job("acme", "ann")
	h.exec(`update @notification_queue set expires_at = now() - interval '1 hour', next_attempt_at = now() - interval '2 hours'`)
	h.exec(`insert into @worker_options (name) values ('record_events')`)
	h.worker(func(cfg *notifyq.WorkerConfig) { cfg.Providers = nil })

	// A purge takes several rounds of maintenance.
	h.job("globex", "bob")
	_, err := h.client.PurgeTenant(t.Context(), "globex", h.op)
	require.NoError(t, err)
	require.Eventually(t, func() bool { return h.count("@tenant_purges where finished_at is not null") == 1 }, patience, poll)
	require.Equal(t, 1, h.count("@notification_queue"))
	require.Equal(t, 1, h.count("@worker_options where name = 'record_events'"))

	h.worker(func(cfg *notifyq.WorkerConfig) {
		cfg.Providers = nil
		cfg.MaintenanceOnly = true
	})
	require.Eventually(t, func() bool { return h.count("@notification_queue") == 0 }, patience, poll)
}

// It would take some of the requests from the other workers, and their events would never reach the outbox.
func TestWorkerForWebhooksAloneRefusesRequestEvents(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)

	_, err := notifyq.NewWorker(h.Pool, notifyq.WorkerConfig{TenantWebhooks: &h.cfg, RequestEvents: true})
	require.ErrorContains(t, err, "to use RequestEvents")
}

func TestRunDueSendsWebhooksToAnEndpointThatHasFailed(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	ctx := t.Context()
	h.offer(invoicePaid)
	h.create("acme", "crm", invoicePaid)
	h.cfg.Relay.Retry.BaseDelay = time.Hour
	cfg := notifyq.WorkerConfig{Client: h.client, TenantWebhooks: &h.cfg}

	h.status.Store(http.StatusInternalServerError)
	h.sendWebhook("acme", paid("{}"))
	require.NoError(t, notifyqtest.RunDue(ctx, h.Pool, cfg))
	require.Len(t, h.received("crm"), 2, "both attempts")

	h.status.Store(http.StatusOK)
	h.sendWebhook("acme", paid("{}"))
	require.NoError(t, notifyqtest.RunDue(ctx, h.Pool, cfg))
	require.Len(t, h.received("crm"), 3, "the new event")

	h.status.Store(http.StatusTooManyRequests)
	h.burst("acme", 500, `{"a":1}`)
	require.NoError(t, notifyqtest.RunDue(ctx, h.Pool, cfg))
	require.Less(t, len(h.received("crm")), 100, "it does not wait for the lowered rate")
}

func TestNamesNarrowAnEventsSubscribers(t *testing.T) {
	t.Parallel()
	h := newHookFixture(t)
	h.offer(invoicePaid, "note.added")
	h.create("acme", "crm", invoicePaid)
	h.create("acme", "slack", invoicePaid)
	h.create("acme", "notes", "note.added")
	h.create("globex", "foreign", invoicePaid)
	idOf := func(name string) string {
		return one[string](h.bundle, `select id from @tenant_endpoints where name = $1`, name)
	}

	for _, test := range []struct{ names, want []string }{
		{nil, []string{"crm", "slack"}},
		{[]string{}, []string{}},
		{[]string{"slack", "slack", "notes", "foreign", "deleted", "CRM"}, []string{"slack"}},
		{[]string{idOf("crm"), idOf("foreign")}, []string{"crm"}},
	} {
		requireSent := func(deliveries int) {
			t.Helper()
			require.Len(t, test.want, deliveries)
			require.Equal(t, test.want, h.subscribersOf(invoicePaid))
			h.exec("delete from @webhook_deliveries")
		}

		event := paid("{}")
		event.Endpoints = test.names
		_, deliveries := h.sendWebhook("acme", event)
		requireSent(deliveries)

		if test.names == nil {
			continue
		}
		for _, data := range []string{`'{}'`, `'{}'::json`, `'{}'::jsonb`} {
			requireSent(one[int](h.bundle, `select @send_webhook('acme', 'invoice.paid', `+data+`, id => null, endpoints => $1)`, test.names))
		}
	}

	for _, names := range [][]string{{""}, {"a\x00"}, make([]string, 1001)} {
		h.inTx(pgx.ReadCommitted, func(tx pgx.Tx) {
			_, _, err := h.acme.SendTx(t.Context(), tx, notifyq.WebhookEvent{Topic: invoicePaid, Data: []byte("{}"), Endpoints: names})
			require.ErrorContains(t, err, "invalid Endpoints")
		})
	}

	const ofNoRows = `(select array_agg(name) from @tenant_endpoints where false)`
	require.Contains(t, one[string](h.bundle, `select error from @try_send_webhook('acme', 'invoice.paid', '{}', null, `+ofNoRows+`)`), "must not be null")
	require.Zero(t, h.count("@webhook_deliveries"))
}

// The two forms cannot share their body.
func TestFormsWithEndpointsDifferOnlyInThose(t *testing.T) {
	t.Parallel()
	b := newBundle(t)
	aboutNames := regexp.MustCompile(`(?m), endpoints\b|^.*(\bnames\b|An aggregate).*\n`)

	for _, name := range []string{"send_webhook", "try_send_webhook"} {
		for _, data := range []string{"text", "json", "jsonb"} {
			source := func(more string) string {
				signature := b.Schema + "." + name + "(text, text, " + data + ", uuid" + more + ")"
				return one[string](b, `select prosrc from pg_proc where oid = $1::text::regprocedure`, signature)
			}
			require.Equal(t, source(""), aboutNames.ReplaceAllString(source(", text[]"), ""))
		}
	}
}
