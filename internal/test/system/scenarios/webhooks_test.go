package scenarios

import (
	"cmp"
	"context"
	"encoding/base64"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math/rand/v2"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/stdlib"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/engine/testmode"
)

// webhookTopics are the application's. The outbox also publishes order.paid, which must reach no tenant.
var webhookTopics = []string{"invoice.paid", "invoice.voided", "note.added", "order.paid"}

// webhookRoutes are SendTx, SendSQLTx and the SQL function.
var webhookRoutes = []string{"pgx", "sql", "function"}

// subscriptions lists the application's topics that each filter receives.
var subscriptions = map[string][]string{
	"":                       webhookTopics,
	"*":                      webhookTopics,
	"no*":                    nil, // it also matches notification.sent
	"note*":                  {"note.added"},
	"invoice.*":              {"invoice.paid", "invoice.voided"},
	"invoice.paid":           {"invoice.paid"},
	"invoice.*,invoice.paid": {"invoice.paid", "invoice.voided"},
	"*,invoice.voided":       webhookTopics,
	"notification.*,order.*": {"order.paid"},
	"@application":           webhookTopics,
}

// addWebhooks gives the tenants of some scripts endpoints, and sends them the application's events. It draws from its own
// stream, so the other steps do not depend on it.
func addWebhooks(s script, seed uint64) script {
	g := &generator{Rand: rand.New(rand.NewPCG(seed, 1)), script: s}
	if g.IntN(3) > 0 {
		return s
	}

	g.script[0].args = append(g.script[0].args, "webhooks")
	g.addWebhooksBesideSteps()

	var sent []string
	for i := range 8 + g.IntN(5) {
		event := fmt.Sprintf("id=w%d tenant=%s topic=%s", i, g.tenant(), g.pick("invoice.paid", g.pick(webhookTopics...)))
		if i > 0 && g.IntN(3) == 0 {
			event = sent[g.IntN(len(sent))]
		}
		sent = append(sent, event)

		options := g.pick("", "", "rollback") + " " + g.pick("", "", "refuse")
		g.insertAnywhere(newStep("webhook %s to=%s via=%s %s", event, g.pick(people...), g.pick(webhookRoutes...), options))
	}

	filters := filter(slices.Sorted(maps.Keys(subscriptions)), func(f string) bool { return f != "@application" })
	for i := range 3 {
		g.insertAnywhere(newStep("endpoint name=late%d tenant=%s events=%s", i, g.tenant(), g.pick(filters...)))
	}

	for _, tenant := range []string{"", "acme", "bolt"} {
		g.script = slices.Insert(g.script, 1,
			newStep("endpoint name=billing-%[1]s tenant=%[1]s events=%[2]s", tenant, g.pick("invoice.*", "invoice.paid")),
			newStep("endpoint name=other-%[1]s tenant=%[1]s events=%[2]s", tenant, g.pick(filters...)))
	}

	g.moveEndpoints()
	g.nameEndpoints()
	return g.script
}

// moveEndpoints gives some endpoints what they had in an earlier system: a secret, a header, a bare body and all topics.
func (g *generator) moveEndpoints() {
	for i := range g.script {
		s := &g.script[i]
		if s.verb != "endpoint" {
			continue
		}

		for _, option := range []string{"imported", "header", "body=data"} {
			if g.IntN(3) == 0 {
				s.args = append(s.args, option)
			}
		}
		if at := slices.Index(s.args, "events=invoice.*"); at >= 0 && g.IntN(2) == 0 {
			s.args[at] = "events=@application"
		}
	}
}

// nameEndpoints narrows some events. The names include those of other tenants.
func (g *generator) nameEndpoints() {
	for i := range g.script {
		if s := &g.script[i]; s.verb == "webhook" && g.IntN(4) == 0 {
			s.args = append(s.args, "only=billing-"+s.text("tenant")+",other-acme,late0")
		}
	}
}

// names returns nil for every subscriber.
func (w *webhook) names() []string {
	if !w.has("only") {
		return nil
	}
	return strings.Split(w.text("only"), ",")
}

// addWebhooksBesideSteps sends an event before each step that it must outlast. Random places would rarely meet them.
func (g *generator) addWebhooksBesideSteps() {
	for i := len(g.script) - 1; i > 0; i-- {
		s := g.script[i]
		if !slices.Contains([]string{"erase", "pause-tenant", "crash", "purge"}, s.verb) {
			continue
		}

		const format = "webhook id=beside%d tenant=%s topic=invoice.paid to=%s via=%s"
		g.script = slices.Insert(g.script, i, newStep(format, i, s.text("tenant"), s.text("to"), g.pick(webhookRoutes...)))
	}
}

// insertAnywhere keeps a purge last, and an overtaken request directly after its cancellation.
func (g *generator) insertAnywhere(s step) {
	end := slices.IndexFunc(g.script, func(s step) bool { return s.verb == "purge" })
	if end < 0 {
		end = len(g.script) - 1
	}

	i := 1 + g.IntN(end)
	for g.script[i].has("overtaken") {
		i--
	}
	g.script = slices.Insert(g.script, i, s)
}

// tenantEndpoint is an endpoint step, with what the endpoint is owed and what it got.
type tenantEndpoint struct {
	action
	secret   string
	owed     []*webhook
	requests []*webhookRequest
}

func (e *tenantEndpoint) url() string { return "https://hooks.example/" + e.text("name") }

// login is the value of the endpoint's header Authorization, if it has one.
func (e *tenantEndpoint) login() string {
	if !e.has("header") {
		return ""
	}
	return "Bearer " + e.text("name")
}

// takesOwn reports whether the filter matches one of notifyq's topics.
func (e *tenantEndpoint) takesOwn(topic string) bool {
	return !e.has("events") || slices.ContainsFunc(strings.Split(e.text("events"), ","), func(pattern string) bool {
		prefix, wild := strings.CutSuffix(pattern, "*")
		return pattern == topic || wild && strings.HasPrefix(topic, prefix)
	})
}

// owes returns nil unless the endpoint must get an event with this ID.
func (e *tenantEndpoint) owes(id uuid.UUID) *webhook {
	i := slices.IndexFunc(e.owed, func(w *webhook) bool { return w.id == id })
	if i < 0 {
		return nil
	}
	return e.owed[i]
}

func (e *tenantEndpoint) requestsFor(id uuid.UUID) []*webhookRequest {
	return filter(e.requests, func(q *webhookRequest) bool { return q.ID == id })
}

// webhook is a webhook step whose transaction has committed.
type webhook struct {
	step
	id        uuid.UUID
	data      string
	committed moment
}

type webhookRequest struct {
	notifyq.Event
	header   http.Header
	start    moment
	accepted bool
}

// tenantWebhooks returns nil in a script without webhooks.
func (r *runner) tenantWebhooks(sender notifyq.WebhookSender) *notifyq.TenantWebhooks {
	if !r.setup.has("webhooks") {
		return nil
	}

	webhooks := &notifyq.TenantWebhooks{
		EncryptionKeys: []string{base64.StdEncoding.EncodeToString(make([]byte, 32))},
		Sender:         sender,
		Topics:         append([]string{"@notifyq"}, webhookTopics...),
		Retention:      365 * day,
		Relay: notifyq.RelayConfig{
			PollInterval: 30 * time.Millisecond,
			Timeout:      callTimeout,
			Retry:        notifyq.RetryPolicy{BaseDelay: baseDelay, MaxDelay: maxDelay},
		},
	}
	testmode.Set(&webhooks.Relay, testmode.Options{DisableHeartbeat: true})
	return webhooks
}

// fakeSender is the tenants' servers. A client's sender has no fleet, because it only validates URLs.
type fakeSender struct{ *fleet }

func (fakeSender) CheckURL(string) error { return nil }

func (s fakeSender) Send(ctx context.Context, r notifyq.WebhookRequest) (notifyq.WebhookResponse, error) {
	event := notifyq.Event{ID: r.EventID, Topic: r.Topic, Key: r.Header.Get("X-Webhook-Key"), Body: r.Body}
	err := s.receive(ctx, r.Endpoint.URL, &webhookRequest{Event: event, header: r.Header})
	return notifyq.WebhookResponse{Status: http.StatusOK}, err
}

func (q *webhookRequest) signedBy(secret string) bool {
	_, err := notifyq.VerifyWebhook(q.header, q.Body, []string{secret}, day)
	return err == nil
}

// receive waits during a block, as a provider does. It fails an endpoint's first request for an event with the argument refuse.
func (s fakeSender) receive(ctx context.Context, url string, q *webhookRequest) error {
	s.mu.Lock()
	e := s.endpoints[slices.IndexFunc(s.endpoints, func(e *tenantEndpoint) bool { return e.url() == url })]
	refuse := len(e.requestsFor(q.ID)) == 0 && strings.Contains(string(q.Body), `"refuse": true`)
	open := s.open
	q.start = s.now()
	e.requests = append(e.requests, q)
	s.mu.Unlock()

	select {
	case <-open:
	case <-ctx.Done(): // the worker has crashed
		return ctx.Err()
	}
	if refuse {
		return errors.New("unavailable")
	}

	s.mu.Lock()
	defer s.mu.Unlock()
	q.accepted = true
	return nil
}

func (r *runner) addEndpoint(ctx context.Context, s step) error {
	if !r.setup.has("webhooks") {
		return nil
	}

	// A running worker may send to it before Create returns.
	e := &tenantEndpoint{action: action{step: s}}
	r.mu.Lock()
	r.endpoints = append(r.endpoints, e)
	r.mu.Unlock()

	settings := notifyq.WebhookSettings{URL: e.url(), Events: strings.Fields(strings.ReplaceAll(s.text("events"), ",", " "))}
	settings.Body = notifyq.WebhookBody(s.text("body"))
	if s.has("header") {
		settings.Headers = map[string]string{"Authorization": e.login()}
	}
	if s.has("imported") {
		settings.Secret = "the plain secret of the endpoint " + s.text("name")
	}

	_, secret, err := r.client(s).WebhookEndpoints().Create(ctx, s.text("name"), settings, op)
	e.secret = secret
	if s.has("imported") {
		e.secret = base64.StdEncoding.EncodeToString([]byte(settings.Secret))
	}
	e.begin = r.mark()
	return err
}

// sendWebhook sends an event. A repetition has other data, which shows whether it has replaced or joined the first.
func (r *runner) sendWebhook(ctx context.Context, s step) error {
	if !r.setup.has("webhooks") || !s.has("topic") {
		return nil
	}

	w := &webhook{
		step: s,
		id:   uuid.NewSHA1(uuid.Nil, []byte(s.text("id"))),
		data: fmt.Sprintf(`{ "to": %q,  "step": %d.0, "refuse": %t }`, address(s.text("to"), "EMAIL"), len(r.actions), s.has("refuse")),
	}
	deliveries, err := r.writeWebhook(ctx, w)
	if err != nil {
		return err
	}

	subscribed := filter(r.endpoints, func(e *tenantEndpoint) bool {
		isNamed := w.names() == nil || slices.Contains(w.names(), e.text("name"))
		return isNamed && e.text("tenant") == s.text("tenant") && slices.Contains(subscriptions[e.text("events")], s.text("topic"))
	})
	lacking := filter(subscribed, func(e *tenantEndpoint) bool { return e.owes(w.id) == nil })
	if deliveries != len(lacking) {
		return fmt.Errorf("it made %d deliveries, want %d", deliveries, len(lacking))
	}

	if s.has("rollback") {
		if len(lacking) > 0 {
			r.reach("a webhook is rolled back")
		}
		return nil
	}

	if len(lacking) < len(subscribed) {
		r.reach("a webhook is repeated")
	}
	w.committed = r.mark()
	for _, e := range lacking {
		e.owed = append(e.owed, w)
	}
	return nil
}

// writeWebhook runs the step's transaction.
func (r *runner) writeWebhook(ctx context.Context, w *webhook) (deliveries int, err error) {
	endpoints := r.client(w.step).WebhookEndpoints()
	event := notifyq.WebhookEvent{ID: w.id, Topic: w.text("topic"), Data: []byte(w.data), Endpoints: w.names()}

	if w.text("via") == "sql" {
		db := stdlib.OpenDBFromPool(r.db.Pool)
		defer db.Close()

		tx, err := db.BeginTx(ctx, nil)
		if err != nil {
			return 0, err
		}

		_, deliveries, err = endpoints.SendSQLTx(ctx, tx, event)
		if err != nil || w.has("rollback") {
			return deliveries, errors.Join(err, tx.Rollback())
		}
		return deliveries, tx.Commit()
	}

	tx, err := r.db.Pool.Begin(ctx)
	if err != nil {
		return 0, err
	}

	args := []any{w.text("tenant"), event.Topic, w.data, w.id}
	switch {
	case w.text("via") == "function" && w.has("only"):
		err = tx.QueryRow(ctx, r.qualify(`select @send_webhook($1, $2, $3, $4, $5)`), append(args, event.Endpoints)...).Scan(&deliveries)
	case w.text("via") == "function":
		err = tx.QueryRow(ctx, r.qualify(`select @send_webhook($1, $2, $3, $4)`), args...).Scan(&deliveries)
	default:
		_, deliveries, err = endpoints.SendTx(ctx, tx, event)
	}
	if err != nil || w.has("rollback") {
		return deliveries, errors.Join(err, tx.Rollback(ctx))
	}
	return deliveries, tx.Commit(ctx)
}

// checkPurgeRefusesWebhooks requires a purge that cannot have finished yet.
func (r *runner) checkPurgeRefusesWebhooks(ctx context.Context, tenant string) error {
	if !r.setup.has("webhooks") {
		return nil
	}

	for _, via := range []string{"pgx", "sql"} {
		w := &webhook{step: newStep("webhook tenant=%s topic=invoice.paid via=%s", tenant, via), id: uuid.New(), data: "{}"}
		if _, err := r.writeWebhook(ctx, w); !errors.Is(err, notifyq.ErrTenantPurging) {
			return cmp.Or(err, errors.New("a webhook was accepted during the purge"))
		}
	}

	r.reach("a purge refuses a webhook")
	return nil
}

// settleWebhooks waits until no delivery is due or claimed by these workers. The run is incomplete if some are held back, or if
// crashed workers still have claims.
func (f *fleet) settleWebhooks(ctx context.Context) (complete bool, err error) {
	const sql = `
		select count(*) filter (where next_attempt_at <= now() or claim_token is not null and starts_with(locked_by, $1)),
		       count(*) filter (where claim_token is not null)
		  from @webhook_deliveries where published_at is null and parked_at is null`

	if len(f.endpoints) == 0 {
		return true, nil
	}
	if f.current().holdsWebhooks() {
		return false, nil
	}

	for idle := (pollCounter{fleet: f}); idle.polls < patiently; time.Sleep(6 * time.Millisecond) {
		idle.count()

		var busy, claimed int
		if err := f.db.Pool.QueryRow(ctx, f.qualify(sql), f.prefix()).Scan(&busy, &claimed); err != nil {
			return false, err
		}
		if busy == 0 {
			return claimed == 0, nil
		}
	}
	return false, nil
}

// holdsWebhooks reports whether a list of allowed recipients applies to all channels.
func (s settings) holdsWebhooks() bool { return s.find("allow").exists() }

// drainWebhooks lets time pass until every delivery has been published.
func (r *runner) drainWebhooks(ctx context.Context) error {
	for range 8 {
		left, err := r.count(ctx, "@webhook_deliveries where published_at is null")
		if err != nil || left == 0 {
			return err
		}

		for _, e := range r.endpoints { // five days after a refusal, another one disables it
			if _, _, err := r.client(e.step).WebhookEndpoints().Enable(ctx, e.text("name"), op); err != nil {
				return err
			}
		}

		if err := cmp.Or(r.advance(ctx, newStep("advance by=1h")), r.run(ctx, newStep("run workers=2"))); err != nil {
			return err
		}
	}
	return nil
}

// checkWebhookLogs compares the log of each of the application's events with its requests. A crash can log an attempt that has not
// reached the endpoint.
func (r *runner) checkWebhookLogs(ctx context.Context) error {
	for _, e := range r.endpoints {
		for _, w := range e.owed {
			requests := e.requestsFor(w.id)
			if len(requests) == 0 { // webhooksArrive reports it
				continue
			}

			d, err := r.client(e.step).WebhookEndpoints().Delivery(ctx, e.text("name"), w.id)
			if err != nil {
				return fmt.Errorf("%q at %q: %w", w.step, e.step, err)
			}

			succeeded := filter(d.Attempts, func(a notifyq.WebhookAttempt) bool { return a.Error == "" })
			switch {
			case string(d.Body) != string(requests[0].Body):
				return fmt.Errorf("%q got %s, but its log has %s", e.step, requests[0].Body, d.Body)
			case len(d.Attempts) < len(requests) || len(succeeded) != 1 || d.LastStatus != http.StatusOK:
				return fmt.Errorf("%q got %q %d times, but its log has %+v", e.step, w.step, len(requests), d.Attempts)
			}
		}
	}
	return nil
}

// An endpoint accepts each event that was committed for it, and the sent event of each later job if its filter matches.
func webhooksArrive(l *ledger, fail failFunc) {
	erased := slices.ContainsFunc(l.withdrawals, (*withdrawal).erases) // which deletes the deliveries of jobs' events

	for _, e := range l.endpoints {
		accepted := filter(e.requests, func(q *webhookRequest) bool { return q.accepted })
		for _, w := range e.owed {
			if !slices.ContainsFunc(accepted, func(q *webhookRequest) bool { return q.ID == w.id }) {
				fail("%q never reached %s", w.step, e.text("name"))
			}
		}

		if erased || !e.takesOwn(notifyq.TopicSent) {
			continue
		}
		for _, c := range l.calls {
			owed := c.acknowledged() && c.Tenant == e.text("tenant") && c.start.seq > e.begin.seq && e.begin.bindsRun(c.start.run)
			isItsEvent := func(q *webhookRequest) bool { return q.Topic == notifyq.TopicSent && q.Key == c.Key.String() }
			if owed && c.job.Status == notifyq.StatusSent && !slices.ContainsFunc(accepted, isItsEvent) {
				fail("%s was not told of %v", e.text("name"), c)
			}
		}
	}
}

// An endpoint gets only its own tenant's events that its filter matches. The application's have the data of their first commit.
func webhooksReachOnlySubscribers(l *ledger, fail failFunc) {
	for _, e := range slices.Concat(l.endpoints, l.purgedEndpoints) {
		for _, q := range e.requests {
			var body struct {
				EventID      uuid.UUID
				Type, Tenant string
				Data         json.RawMessage
			}
			err := json.Unmarshal(q.Body, &body)

			w := e.owes(q.ID)
			bare := w != nil && e.text("body") == "data"
			if bare {
				body.Type = q.Topic
				body.Data = q.Body
			}

			switch {
			case err != nil || (!bare && (body.EventID != q.ID || body.Tenant != e.text("tenant"))):
				fail("%q got %s", e.step, q.Body)
			case l.runs[q.start.run].always(settings.holdsWebhooks):
				fail("%q got a request despite the list of allowed recipients", e.step)
			case !q.signedBy(e.secret):
				fail("%q got a request with another secret", e.step)
			case q.header.Get("Authorization") != e.login():
				fail("%q got a request with the login %q", e.step, q.header.Get("Authorization"))
			case !slices.Contains(webhookTopics, q.Topic):
				if !e.takesOwn(q.Topic) {
					fail("%q got %s", e.step, q.Topic)
				}
			case w == nil:
				fail("%q got %s, which was not committed for it", e.step, q.Body)
			case body.Type != w.text("topic") || string(body.Data) != w.data:
				fail("%q got %s, want %s with %s", e.step, q.Body, w.text("topic"), w.data)
			}
		}
	}
}

// An endpoint that has never failed is called in the next complete run, also during a pause. Only a crash repeats an accepted request.
func webhooksArePrompt(l *ledger, fail failFunc) {
	for _, e := range l.endpoints {
		healthy := !slices.ContainsFunc(e.requests, func(q *webhookRequest) bool { return !q.accepted })
		for _, w := range e.owed {
			requests := e.requestsFor(w.id)
			for i := 1; i < len(requests); i++ {
				if earlier := requests[i-1]; earlier.accepted && l.runs[earlier.start.run].webhooksComplete {
					fail("%q reached %s again", w.step, e.text("name"))
				}
			}

			if !healthy || len(requests) == 0 {
				continue
			}
			for i, r := range l.runs[:requests[0].start.run] {
				if r.webhooksComplete && w.committed.bindsRun(i) {
					fail("%q did not reach %s in run %d", w.step, e.text("name"), i+1)
				}
			}
		}
	}
}

// reachWebhookSituations records what the application's events met on their way.
func reachWebhookSituations(l *ledger) {
	for _, e := range l.endpoints {
		paused := func(s settings) bool { return s.find("pause-tenant tenant=%s", e.text("tenant")).exists() }
		for _, q := range e.requests {
			w := e.owes(q.ID)
			switch {
			case w == nil:
				l.reach("an endpoint gets a job's event")
			case !q.accepted && w.has("refuse"):
				l.reach("an endpoint refuses a webhook")
			case !q.accepted:
				l.reach("a crash interrupts a webhook")
			case l.runs[q.start.run].always(paused):
				l.reach("a webhook passes its tenant's pause")
			}

			if e.has("imported") && e.has("header") {
				l.reach("a moved endpoint gets an event")
			}
			if w != nil && e.text("body") == "data" {
				l.reach("a webhook has a bare body")
			}
			if w != nil && e.text("events") == "@application" {
				l.reach("an endpoint takes all topics")
			}

			erasesItsAddress := func(erasure *withdrawal) bool {
				return erasure.verb == "erase" && erasure.text("to") == w.text("to") &&
					w.committed.seq < erasure.begin.seq && erasure.end.seq < q.start.seq
			}
			if w != nil && slices.ContainsFunc(l.withdrawals, erasesItsAddress) {
				l.reach("a webhook outlasts an erasure")
			}
		}
	}
}
