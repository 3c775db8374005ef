package e2e_test

import (
	"context"
	"database/sql"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/http/httptest"
	"net/netip"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/stdlib"
	standardwebhooks "github.com/standard-webhooks/standard-webhooks/libraries/go"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/publishers/webhook"
)

// Today's worker and the latest release's share the application's webhooks. Each is killed during its requests, while some
// endpoints fail. Every committed event must reach exactly its subscribers, and the log must agree with what they saw.
func TestSystemWebhookLedger(t *testing.T) {
	begin(t)
	l := newWebhookLedger(t)

	l.subscribe("acme", "invoice.*", "invoice.paid", "invoice.voided")
	l.subscribe("acme", "*", ledgerTopics...)
	l.subscribe("acme", "", ledgerTopics...)
	l.subscribe("bolt", "invoice.voided", "invoice.voided")
	l.subscribe("bolt", "no*") // it also matches notification.sent
	l.subscribe("idle", "invoice.*", "invoice.paid", "invoice.voided")
	moved := l.subscribeMoved("bolt")
	failing := []*customer{
		moved,
		l.subscribe("acme", "invoice.paid", "invoice.paid"),
		l.subscribe("bolt", "note*", "note.added"),
	}
	busy := l.subscribe("busy", "invoice.paid", "invoice.paid")

	start := []func() *process{
		func() *process { return l.released("notifyq-worker") },
		func() *process { return l.worker() },
	}
	workers := []*process{start[0](), start[1]()}
	l.shareBacklog(busy, workers)

	for _, c := range failing {
		c.setFailing(true)
	}

	kills := level.Size(2, 6)
	for round := range kills {
		victim := round % len(workers)
		l.write(level.Size(30, 500))
		l.killDuringRequests(workers[victim])
		workers[victim] = start[victim]()
	}

	for _, c := range failing {
		until(t, c.name+" has refused a request", c.hasRefused)
		c.setFailing(false)
	}

	l.write(level.Size(30, 500))
	l.awaitNoRows("webhook_deliveries", "published_at is null")

	for _, c := range l.customers {
		c.requireExactly(l.committed())
		c.requireLog(l.client, kills)
	}
	require.Empty(t, l.receiver.of(""), "the operator's webhook must not get these events")
	l.db.CheckInvariants(t)
}

var ledgerTopics = []string{"invoice.paid", "invoice.voided", "note.added"}

// ledgerData has what a JSON encoder or jsonb would change. Each takes a number that makes it unique.
var ledgerData = []string{
	`{"n":%d}`,
	`{ "z": 1.10, "n": %d, "big": 12345678901234567890123, "exp": 1E2 }`,
	"{\n\t\"n\": %d,\r\n\t\"text\": \"<a & b> é \\u00e9 \\/ \u2028 😀\"\n}",
	`{"n":%d,"tenant":"rival","twice":1,"twice":2,"nested":{"data":[]}}`,
}

// ledgerEvent is one call that sends an event.
type ledgerEvent struct {
	notifyq.WebhookEvent
	tenant string
}

// webhookLedger records what the application has committed, and what its customers have received.
type webhookLedger struct {
	*rolling
	client    *notifyq.Client
	customers []*customer
	writers   []*ledgerWriter
	backlog   []ledgerEvent
	gate      sync.RWMutex // requests wait while it is locked
}

func newWebhookLedger(t *testing.T) *webhookLedger {
	key := base64.StdEncoding.EncodeToString(make([]byte, 32))
	l := &webhookLedger{rolling: newRolling(t, "ENCRYPTION_KEYS="+key, "TENANT_WEBHOOK_ALLOW_CIDRS=127.0.0.0/8", "WEBHOOK_MAX_ATTEMPTS=1000")}
	l.migrate()

	sender, err := webhook.NewSender(webhook.SenderConfig{AllowCIDRs: []netip.Prefix{netip.MustParsePrefix("127.0.0.0/8")}})
	require.NoError(t, err)

	l.client, err = notifyq.NewClient(l.db.Pool, dbtest.WithMargins(notifyq.ClientConfig{
		Schema: l.db.Schema,
		Logger: slog.New(slog.DiscardHandler),
		TenantWebhooks: &notifyq.TenantWebhooks{
			EncryptionKeys: []string{key},
			Sender:         sender,
			Topics:         append([]string{"@notifyq"}, ledgerTopics...),
		},
	}))
	require.NoError(t, err)

	db := stdlib.OpenDBFromPool(l.db.Pool)
	t.Cleanup(func() { require.NoError(t, db.Close()) })

	viaDatabaseSQL := func(ctx context.Context, e *ledgerEvent, commit bool) (int, error) {
		return l.sendSQLTx(ctx, db, e, commit)
	}
	for i, send := range []sendFunc{l.sendTx, viaDatabaseSQL, l.sendInSQL} {
		l.writers = append(l.writers, &ledgerWriter{Rand: rand.New(rand.NewPCG(1, uint64(i))), send: send})
	}
	return l
}

// subscribe creates an endpoint with a filter, which must select exactly the given topics.
func (l *webhookLedger) subscribe(tenant, filter string, topics ...string) *customer {
	var settings notifyq.WebhookSettings
	if filter != "" {
		settings.Events = []string{filter}
	}
	return l.addCustomer(tenant, settings, topics)
}

// subscribeMoved creates an endpoint that keeps the secret, the header and the body of an earlier system.
func (l *webhookLedger) subscribeMoved(tenant string) *customer {
	settings := notifyq.WebhookSettings{
		Events:  []string{"@application"},
		Secret:  "the plain secret of an earlier system",
		Headers: map[string]string{"Authorization": "Bearer canary-4711"},
		Body:    notifyq.WebhookBodyData,
	}
	return l.addCustomer(tenant, settings, ledgerTopics)
}

func (l *webhookLedger) addCustomer(tenant string, settings notifyq.WebhookSettings, topics []string) *customer {
	c := &customer{
		t:         l.t,
		endpoint:  fmt.Sprint("hook", len(l.customers)),
		settings:  settings,
		responses: map[uuid.UUID][]ledgerResponse{},
		name:      fmt.Sprintf("%s's endpoint for %q", tenant, settings.Events),
		tenant:    tenant,
		topics:    topics,
		gate:      &l.gate,
		bodies:    map[uuid.UUID]string{},
		accepted:  map[uuid.UUID]int{},
	}
	server := httptest.NewUnstartedServer(c)
	l.t.Cleanup(server.Close)

	settings.URL = "http://" + server.Listener.Addr().String()
	_, secret, err := l.client.ForTenant(tenant).WebhookEndpoints().Create(l.t.Context(), c.endpoint, settings, notifyq.Operation{})
	require.NoError(l.t, err)

	if c.isMoved() {
		secret = base64.StdEncoding.EncodeToString([]byte(settings.Secret))
	}
	c.verifier, err = standardwebhooks.NewWebhook(secret)
	require.NoError(l.t, err)

	server.Start()
	l.customers = append(l.customers, c)
	return c
}

// shareBacklog commits many events for one endpoint at once. Every worker must send some, and none may arrive twice.
func (l *webhookLedger) shareBacklog(c *customer, workers []*process) {
	for _, p := range workers {
		until(l.t, "the operator's and the tenants' relays have started", func() bool { return p.logged("relay.started", "") == 2 })
	}

	var ids []uuid.UUID
	var data []string
	for i := range level.Size(1000, 5000) {
		e := ledgerEvent{tenant: c.tenant}
		e.ID = uuid.New()
		e.Topic = c.topics[0]
		e.Data = fmt.Appendf(nil, ledgerData[i%len(ledgerData)], i)

		l.backlog = append(l.backlog, e)
		ids = append(ids, e.ID)
		data = append(data, string(e.Data))
	}

	send := "select " + l.table("send_webhook") + "($1, $2, e.data, e.id) from unnest($3::text[], $4::uuid[]) e(data, id)"
	_, err := l.db.Pool.Exec(l.t.Context(), send, c.tenant, c.topics[0], data, ids)
	require.NoError(l.t, err)
	l.awaitNoRows("webhook_deliveries", "published_at is null")

	for _, p := range workers {
		until(l.t, "each version has sent a part of the backlog", func() bool { return p.logged("event.published", "") > 0 })
	}

	c.mu.Lock()
	defer c.mu.Unlock()
	for _, id := range ids {
		require.Equal(l.t, 1, c.accepted[id], "requests for the backlog's event %s", id)
	}
}

// killDuringRequests holds all requests, and writes until the worker has claims to lose.
func (l *webhookLedger) killDuringRequests(p *process) {
	const claims = " where locked_by = $1 and claim_token is not null"
	ctx := l.t.Context()
	id := p.workerID()

	l.gate.Lock()
	defer l.gate.Unlock()

	until(l.t, p.name+" has claimed deliveries", func() (claimed bool) {
		l.write(2)

		// The claims of failed deliveries may be about to be deferred instead of sent.
		query := "select count(*) >= 5 from " + l.table("webhook_deliveries") + claims + " and failure_count = 0"
		require.NoError(l.t, l.db.Pool.QueryRow(ctx, query, id).Scan(&claimed))
		return claimed
	})
	p.kill()

	// Only a release waits for the leases, which last a minute.
	if !level.Release() {
		_, err := l.db.Pool.Exec(ctx, "update "+l.table("webhook_deliveries")+" set next_attempt_at = now()"+claims, id)
		require.NoError(l.t, err)
	}
}

// write lets the writers run concurrently, each for a number of transactions.
func (l *webhookLedger) write(transactions int) {
	group, ctx := errgroup.WithContext(l.t.Context())
	for _, w := range l.writers {
		group.Go(func() error {
			for range transactions {
				if err := w.write(ctx, l.customers); err != nil {
					return err
				}
			}
			return nil
		})
	}
	require.NoError(l.t, group.Wait())
}

// committed returns the first commit of each ID.
func (l *webhookLedger) committed() []ledgerEvent {
	events := slices.Clone(l.backlog)
	for _, w := range l.writers {
		events = append(events, w.committed...)
	}
	return events
}

// sendFunc sends an event in a transaction, and returns the number of deliveries. It sets a missing ID.
type sendFunc func(ctx context.Context, e *ledgerEvent, commit bool) (int, error)

func (l *webhookLedger) sendTx(ctx context.Context, e *ledgerEvent, commit bool) (deliveries int, err error) {
	tx, err := l.db.Pool.Begin(ctx)
	if err != nil {
		return 0, err
	}

	e.ID, deliveries, err = l.client.ForTenant(e.tenant).WebhookEndpoints().SendTx(ctx, tx, e.WebhookEvent)
	if err != nil || !commit {
		return deliveries, errors.Join(err, tx.Rollback(ctx))
	}
	return deliveries, tx.Commit(ctx)
}

func (l *webhookLedger) sendSQLTx(ctx context.Context, db *sql.DB, e *ledgerEvent, commit bool) (deliveries int, err error) {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return 0, err
	}

	e.ID, deliveries, err = l.client.ForTenant(e.tenant).WebhookEndpoints().SendSQLTx(ctx, tx, e.WebhookEvent)
	if err != nil || !commit {
		return deliveries, errors.Join(err, tx.Rollback())
	}
	return deliveries, tx.Commit()
}

func (l *webhookLedger) sendInSQL(ctx context.Context, e *ledgerEvent, commit bool) (deliveries int, err error) {
	if e.ID == uuid.Nil {
		e.ID = uuid.New() // the function does not return the ID that it generates
	}

	tx, err := l.db.Pool.Begin(ctx)
	if err != nil {
		return 0, err
	}

	err = tx.QueryRow(ctx, "select "+l.table("send_webhook")+"($1, $2, $3, $4)", e.tenant, e.Topic, string(e.Data), e.ID).Scan(&deliveries)
	if err != nil || !commit {
		return deliveries, errors.Join(err, tx.Rollback(ctx))
	}
	return deliveries, tx.Commit(ctx)
}

// ledgerWriter is an application that sends events in one way.
type ledgerWriter struct {
	*rand.Rand
	send      sendFunc
	tried     []ledgerEvent
	committed []ledgerEvent
}

// write rolls back a third of its transactions. A quarter reuse an ID with new data, which counts only if no earlier one committed.
func (w *ledgerWriter) write(ctx context.Context, customers []*customer) error {
	e := ledgerEvent{tenant: []string{"acme", "acme", "bolt", "bolt", "without-endpoints"}[w.IntN(5)]}
	e.Topic = ledgerTopics[w.IntN(len(ledgerTopics))]
	if len(w.tried) > 0 && w.IntN(4) == 0 {
		e = w.tried[w.IntN(len(w.tried))]
	}
	e.Data = fmt.Appendf(nil, ledgerData[w.IntN(len(ledgerData))], len(w.tried))

	commit := w.IntN(3) > 0
	deliveries, err := w.send(ctx, &e, commit)
	if err != nil {
		return err
	}
	w.tried = append(w.tried, e)

	repeated := slices.ContainsFunc(w.committed, func(earlier ledgerEvent) bool { return earlier.ID == e.ID })
	want := 0
	for _, c := range customers {
		if c.subscribes(e) && !repeated {
			want++
		}
	}
	if deliveries != want {
		return fmt.Errorf("%s of %s made %d deliveries, want %d", e.Topic, e.tenant, deliveries, want)
	}

	if commit && !repeated {
		w.committed = append(w.committed, e)
	}
	return nil
}

// customer is a tenant's endpoint. It verifies every request with the Standard Webhooks library.
type customer struct {
	t        *testing.T
	name     string
	tenant   string
	endpoint string
	settings notifyq.WebhookSettings
	topics   []string
	verifier *standardwebhooks.Webhook
	gate     *sync.RWMutex

	mu        sync.Mutex
	failing   bool
	refused   bool
	bodies    map[uuid.UUID]string // also of the requests that it did not accept
	accepted  map[uuid.UUID]int
	responses map[uuid.UUID][]ledgerResponse
}

// ledgerResponse is what a customer has answered to the request with a timestamp.
type ledgerResponse struct {
	timestamp string
	status    int
}

func (c *customer) isMoved() bool { return c.settings.Secret != "" }

func (c *customer) subscribes(e ledgerEvent) bool {
	return e.tenant == c.tenant && slices.Contains(c.topics, e.Topic)
}

func (c *customer) ServeHTTP(w http.ResponseWriter, request *http.Request) {
	body, err := io.ReadAll(request.Body)
	if err != nil { // the worker was killed
		w.WriteHeader(http.StatusBadRequest)
		return
	}

	if err := c.verifier.Verify(body, request.Header); err != nil {
		c.t.Errorf("%s: %v", c.name, err)
	}
	id, err := uuid.Parse(request.Header.Get("Webhook-Id"))
	if err != nil {
		c.t.Errorf("%s: %v", c.name, err)
	}

	login := request.Header.Get("Authorization")
	if login != c.settings.Headers["Authorization"] {
		c.t.Errorf("%s got the header Authorization %q", c.name, login)
	}

	// A request that had to wait fails, so the delivery of a killed worker counts only when another worker repeats it.
	held := !c.gate.TryRLock()
	if held {
		c.gate.RLock()
	}
	defer c.gate.RUnlock()

	status := c.take(id, string(body), held)
	c.noteResponse(id, ledgerResponse{timestamp: request.Header.Get("Webhook-Timestamp"), status: status})
	w.WriteHeader(status)
	_, _ = fmt.Fprintf(w, "try again later, %s", login)
}

func (c *customer) noteResponse(id uuid.UUID, response ledgerResponse) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.responses[id] = append(c.responses[id], response)
}

func (c *customer) take(id uuid.UUID, body string, held bool) (status int) {
	c.mu.Lock()
	defer c.mu.Unlock()

	if earlier, ok := c.bodies[id]; ok && earlier != body {
		c.t.Errorf("%s got %s, and then %s", c.name, earlier, body)
	}
	c.bodies[id] = body

	if c.failing || held {
		c.refused = c.refused || c.failing
		return http.StatusServiceUnavailable
	}

	c.accepted[id]++
	return http.StatusOK
}

func (c *customer) setFailing(failing bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.failing = failing
}

func (c *customer) hasRefused() bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.refused
}

// requireExactly checks that the endpoint has accepted the events that it subscribes to, and has seen no others.
func (c *customer) requireExactly(committed []ledgerEvent) {
	c.mu.Lock()
	defer c.mu.Unlock()

	unexpected := maps.Clone(c.bodies)
	for _, e := range committed {
		if !c.subscribes(e) {
			continue
		}
		require.Positive(c.t, c.accepted[e.ID], "%s lacks the event %s", c.name, e.ID)
		delete(unexpected, e.ID)

		if c.isMoved() {
			require.Equal(c.t, string(e.Data), c.bodies[e.ID], c.name)
			continue
		}

		var got struct {
			EventID uuid.UUID
			Type    string
			Tenant  string
			Data    json.RawMessage
		}
		require.NoError(c.t, json.Unmarshal([]byte(c.bodies[e.ID]), &got))
		require.Equal(c.t, e.ID, got.EventID, c.name)
		require.Equal(c.t, e.Topic, got.Type, c.name)
		require.Equal(c.t, e.tenant, got.Tenant, c.name)
		require.Equal(c.t, string(e.Data), string(got.Data), c.name)
	}
	require.Empty(c.t, unexpected, "%s got events that were not committed for it", c.name)
}

// requireLog compares the logs of up to 100 deliveries with the requests. Each logged response must have been given. The log
// must be complete, except for one response for each killed worker.
func (c *customer) requireLog(client *notifyq.Client, kills int) {
	c.mu.Lock()
	defer c.mu.Unlock()

	ids := slices.Collect(maps.Keys(c.bodies))
	for _, id := range ids[:min(len(ids), 100)] {
		d, err := client.ForTenant(c.tenant).WebhookEndpoints().Delivery(c.t.Context(), c.endpoint, id)
		require.NoError(c.t, err, c.name)
		require.Equal(c.t, c.bodies[id], string(d.Body), c.name)
		require.Empty(c.t, d.LastError, c.name)

		unlogged := slices.Clone(c.responses[id])
		for _, a := range d.Attempts {
			require.Equal(c.t, a.Status == http.StatusOK, a.Error == "", "%s: %+v", c.name, a)
			if a.Status == 0 {
				continue
			}

			i := slices.Index(unlogged, ledgerResponse{timestamp: strconv.FormatInt(a.At.Unix(), 10), status: a.Status})
			require.GreaterOrEqual(c.t, i, 0, "%s answered %v, but its log has %+v", c.name, c.responses[id], a)
			unlogged = slices.Delete(unlogged, i, i+1)

			require.Equal(c.t, a.Error != "", strings.HasPrefix(a.Response, "try again later,"), "%s: %+v", c.name, a)
			require.NotContains(c.t, a.Response+a.Error, "canary", c.name)
		}

		require.Equal(c.t, http.StatusOK, d.LastStatus, c.name)
		require.GreaterOrEqual(c.t, len(c.responses[id])-len(unlogged), min(len(c.responses[id]), 10)-kills, c.name)
	}
}
