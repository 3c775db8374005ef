package console_test

import (
	"errors"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/net/html"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/console"
	"github.com/notifyq/notifyq/internal/test/level"
)

// auditWalk submits the console's forms as a browser would, and checks what each adds to the audit log.
type auditWalk struct {
	*browser
	routes  *http.ServeMux
	visited map[string]bool

	at   *url.URL // of the current page
	page string
}

// Every POST route needs a step here. It either writes one entry, or only reads and writes none.
func TestEveryActionHasOneAuditEntry(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	b, user, _ := openWithUsers(t)
	w := &auditWalk{browser: b, routes: http.NewServeMux(), visited: map[string]bool{}}
	for _, pattern := range console.PostRoutes() {
		w.routes.Handle(pattern, http.NotFoundHandler())
	}

	w.walkUsers(user)
	w.walkJobs()
	w.walkRedrives()
	w.walkControls()
	w.walkWebhooks()
	w.walkEvents()

	require.Equal(t, console.PostRoutes(), slices.Sorted(maps.Keys(w.visited)), "a route has no step")
}

func (w *auditWalk) walkUsers(user string) {
	w.visit("users").reads("/users")
	w.visit(user).writes("/users/{ref}/export", "export_user", "User u42")
	w.visit(user).writes("/users/{ref}/reveal", "reveal_user", "User u42")
	w.visit(user).writes("/users/{ref}/erase", "erase", "1 job")
}

func (w *auditWalk) walkJobs() {
	job := w.scheduleEmail("failing", "zoe@example.com")
	w.deliver(notifyq.Permanent(errors.New("refused")))

	path := "jobs/" + job.ID.String()
	w.visit(path).writes("/jobs/{id}/reveal", "reveal", path)
	w.visit(path).writes("/jobs/{id}/redrive", "redrive", path)
	w.exec(`update @notification_queue set next_attempt_at = now() + interval '1 hour'`)
	w.visit(path).writes("/jobs/{id}/send-now", "send_now", path)
	w.visit(path).writes("/jobs/{id}/cancel", "cancel", path)

	w.visit("find").reads("/find", "q", "zoe@example.com")
	w.visit("erase").reads("/erase", "Recipient", "zoe@example.com")
	w.visit(path).reads("/jobs/{id}/erase")
	w.writes("/jobs/{id}/erase", "erase", "1 job")

	w.scheduleEmail("erased", "zoe@example.org")
	w.visit("erase").reads("/erase", "Recipient", "zoe@example.org")
	w.writes("/erase", "erase", "1 job")

	w.scheduleEmail("bulk", "zoe@example.net")
	w.visit("activity").reads("/activity")
	w.visit("activity/cancel?status=PENDING&channel=EMAIL").writes("/activity/cancel", "cancel_many", "1 job<br><small class=\"dim\">channel: EMAIL")
}

func (w *auditWalk) walkRedrives() {
	w.scheduleEmail("dead", "zoe@example.net")
	w.deliver(errors.New("no route to zoe@example.net"))

	w.visit("redrives/new").reads("/redrives/new", "Channel", "EMAIL", "ErrorContains", "no route", "PerSecond", "7")
	w.writes("/redrives", "start_redrive", "errorContains: (not recorded); perSecond: 7", "PerSecond", "7")

	path := "redrives/" + w.started()[0].ID.String()
	w.visit(path).writes("/redrives/{id}/pause", "pause_redrive", path)
	w.visit(path).writes("/redrives/{id}/resume", "resume_redrive", path)
	w.visit(path).writes("/redrives/{id}/cancel", "cancel_redrive", path)
}

func (w *auditWalk) walkControls() {
	w.schedule(notifyq.Notification{IdempotencyKey: "grouped", Tenant: "acme", Group: "spring"})

	const group = "groups?name=spring&tenant=acme"
	w.visit(group).writes("/groups/pause", "pause_group", "groups?name=spring")
	w.visit(group).writes("/groups/resume", "resume_group", "groups?name=spring")
	w.visit("channels").writes("/channels/{channel}/pause", "pause", "Channel <bdi>EMAIL")
	w.visit("channels").writes("/channels/{channel}/resume", "resume", "Channel <bdi>EMAIL")
	w.visit(group).writes("/groups/cancel", "cancel_group", "cancelled: 1")

	const tenant = "tenants?name=acme"
	w.visit(tenant).writes("/tenants/limits", "set_limits", "backlog: none to 50<", "Backlog", "50")
	w.visit(tenant).reads("/tenants/limits")
	w.visit(tenant).writes("/tenants/pause", "pause_tenant", tenant)
	w.visit(tenant).writes("/tenants/resume", "resume_tenant", tenant)

	w.visit("suppressions/new").writes("/suppressions/new", "add_suppressions", "1 suppression", "Address", "zoe@example.net", "Channel", "EMAIL")
	w.visit("suppressions").reads("/suppressions")
	w.visit("suppressions").writes("/suppressions/{id}/remove", "remove_suppressions", "1 suppression")
}

func (w *auditWalk) walkWebhooks() {
	const endpoint = "webhooks/crm?tenant=acme"
	w.visit("webhooks").writes("/webhooks", "create_webhook", endpoint, "Tenant", "acme", "Name", "crm", "URL", "https://example.test/zoe")
	w.visit(endpoint).writes("/webhooks/{name}", "update_webhook", endpoint, "URL", "https://example.test/zoe/2")
	w.visit(endpoint).reads("/webhooks/{name}")
	w.visit(endpoint).writes("/webhooks/{name}/test", "test_webhook", endpoint)

	w.exec(`update @webhook_deliveries set topic = 'invoice.paid', parked_at = now(), parked_reason = 'exhausted', failure_count = 1`)
	w.visit(w.linkTo(w.get(endpoint), "invoice.paid")).writes("/webhooks/{name}/deliveries/{event}/reveal", "reveal_webhook", endpoint)
	w.visit(endpoint).writes("/webhooks/{name}/replay", "replay_webhook", endpoint)
	w.visit(endpoint).writes("/webhooks/{name}/rotate", "rotate_webhook_secret", endpoint)
	w.visit(endpoint).writes("/webhooks/{name}/disable", "disable_webhook", endpoint)
	w.visit(endpoint).writes("/webhooks/{name}/enable", "enable_webhook", endpoint)
	w.visit(endpoint).writes("/webhooks/{name}/delete", "delete_webhook", "Endpoint crm")
}

func (w *auditWalk) walkEvents() {
	w.endpoint("billing", true, 2)
	w.visit("receivers/events?of=billing").writes("/receivers/enable", "enable_endpoint", "redriven: 2")

	w.endpoint("ledger", false, 3)
	w.visit("receivers/events?of=ledger").writes("/receivers/events/{id}/resend", "redrive_event", "Event ")
	w.visit("receivers/events?of=ledger").writes("/receivers/events/resend", "redrive_events", "ledger</bdi></a>, 2 events")

	const fail = `update @outbox_events set failure_count = 3, next_attempt_at = now() + interval '1 hour' where topic = 'shipped'`
	w.exec(`select @publish('shipped', 'b', 'order-42', ordered => true)`)
	w.exec(fail)
	w.visit("receivers/blocked").writes("/receivers/blocked/{id}/resend", "redrive_event", "Event ")
	w.exec(fail)
	w.visit("receivers/blocked").writes("/receivers/blocked/{id}/discard", "discard_event", "Event ")

	const topic = "receivers/topic?name=shipped"
	w.exec(`select @publish('shipped', 'b', 'order-43')`)
	w.exec(fail)
	w.visit(topic).writes("/receivers/topic/resend", "redrive_events", topic)
	w.exec(fail)
	w.visit(topic).reads("/receivers/topic/count")
	w.writes("/receivers/topic/discard", "discard_events", topic)
}

func (w *auditWalk) visit(path string) *auditWalk {
	w.t.Helper()
	at, err := url.Parse("/" + path)
	require.NoError(w.t, err)

	w.at = at
	w.page = w.get(path)
	return w
}

// reads submits the current page's form for a route, which must add no entry.
func (w *auditWalk) reads(route string, typed ...string) {
	w.t.Helper()
	require.Empty(w.t, w.submitForm(route, typed), route)
}

// writes submits the current page's form for a route. It must add one entry, whose row on the audit page has the subject.
func (w *auditWalk) writes(route, action, subject string, typed ...string) {
	w.t.Helper()
	added := w.submitForm(route, typed)
	require.Len(w.t, added, 1, route)
	require.Equal(w.t, action, added[0].Action, route)
	require.Equal(w.t, notifyq.Operation{Actor: "support", Reason: "to walk " + route}, added[0].Operation)

	_, rows, _ := strings.Cut(w.get("audit?action="+action), "<tbody>")
	newest, _, _ := strings.Cut(rows, "</tr>")
	require.Contains(w.t, newest, subject, route)
	require.NotRegexp(w.t, `zoe|wlee|no route|whsec_`, added[0].Details, route)
}

// submitForm adds a reason and the typed name-value pairs to the form's own fields. It returns the new entries of the audit log.
func (w *auditWalk) submitForm(route string, typed []string) []notifyq.AuditEntry {
	w.t.Helper()
	target, values := w.findForm("POST " + route)
	values.Set("reason", "to walk "+route)
	for pair := range slices.Chunk(typed, 2) {
		values.Set(pair[0], pair[1])
	}

	before := len(w.allEntries())
	status, page := w.post(strings.TrimPrefix(target.String(), "/"), values)
	require.Equal(w.t, http.StatusOK, status, "%s: %s", route, page)

	w.visited["POST "+route] = true
	w.at = target
	w.page = page

	after := w.allEntries()
	return after[:len(after)-before]
}

func (w *auditWalk) allEntries() []notifyq.AuditEntry {
	entries, _, err := w.client.AuditLog(w.t.Context(), notifyq.AuditParams{Limit: 1000})
	require.NoError(w.t, err)
	return entries
}

// findForm returns the URL and the fields of the current page's first button that posts to a route.
func (w *auditWalk) findForm(pattern string) (*url.URL, url.Values) {
	w.t.Helper()
	document, err := html.Parse(strings.NewReader(w.page))
	require.NoError(w.t, err)

	for form := range document.Descendants() {
		if form.Data != "form" || attributesOf(form)["method"] != "post" {
			continue
		}

		for button := range form.Descendants() {
			if button.Data != "button" {
				continue
			}

			own := attributesOf(button)
			action, overrides := own["formaction"]
			if !overrides {
				action = attributesOf(form)["action"]
			}

			target, err := w.at.Parse(action)
			require.NoError(w.t, err)
			if _, found := w.routes.Handler(&http.Request{Method: http.MethodPost, URL: target}); found != pattern {
				continue
			}

			values := submittedFields(form)
			if own["name"] != "" {
				values.Set(own["name"], own["value"])
			}
			return target, values
		}
	}

	require.FailNow(w.t, "the page has no form for "+pattern, w.page)
	return nil, nil
}

// submittedFields returns what a browser sends for a form whose required boxes are ticked.
func submittedFields(form *html.Node) url.Values {
	values := url.Values{}
	for node := range form.Descendants() {
		own := attributesOf(node)
		_, checked := own["checked"]
		_, required := own["required"]
		_, selected := own["selected"]
		isChoice := own["type"] == "checkbox" || own["type"] == "radio"

		switch {
		case node.Data == "input" && (!isChoice || checked || required):
			values.Add(own["name"], own["value"])
		case node.Data == "option":
			if name := attributesOf(node.Parent)["name"]; selected || !values.Has(name) {
				values.Set(name, own["value"])
			}
		}
	}
	return values
}

func attributesOf(node *html.Node) map[string]string {
	all := map[string]string{}
	for _, a := range node.Attr {
		all[a.Key] = a.Val
	}
	return all
}
