//go:build generated

package clients_test

import (
	"bytes"
	"encoding/json"
	"io"
	"net/http"
	"os"
	"reflect"
	"strconv"
	"strings"
	"testing"
	"uuid"

	"example.test/clients/ogen"
)

type operation struct {
	OperationID string
	Security    []map[string][]string
	RequestBody struct {
		Content map[string]struct{ Example json.RawMessage }
	}
}

// caller calls the methods of ogen's client by operation ID. That client validates every response against its schema.
type caller struct {
	t           *testing.T
	client      *ogen.Client
	credentials credentials
	operations  map[string]operation
	path        map[string]string // the values of path parameters, by field name
	called      map[string]bool

	status int // of the last response
	body   []byte
}

func newCaller(t *testing.T) *caller {
	c := &caller{
		t: t, credentials: credentials{key: apiKey, report: reportToken}, operations: map[string]operation{}, called: map[string]bool{},
		path: map[string]string{
			"ID": uuid.New().String(), "Category": "mention", "Channel": "EMAIL", "Group": "may", "Name": "mention", "Provider": "ses",
			"Tenant": "acme", "Topic": "order.paid", "User": "u1",
		},
	}
	text, err := os.ReadFile("openapi.json")
	check(t, err)
	var document struct {
		Paths map[string]map[string]operation
	}
	check(t, json.Unmarshal(text, &document))
	for _, item := range document.Paths {
		for _, op := range item {
			c.operations[op.OperationID] = op
		}
	}
	c.client, err = ogen.NewClient(base, &c.credentials, ogen.WithClient(c))
	check(t, err)
	return c
}

// Do records the response.
func (c *caller) Do(r *http.Request) (*http.Response, error) {
	response, err := http.DefaultClient.Do(r)
	if err != nil {
		return nil, err
	}
	defer response.Body.Close()
	c.status = response.StatusCode
	c.body, err = io.ReadAll(response.Body)
	response.Body = io.NopCloser(bytes.NewReader(c.body))
	return response, err
}

// call sends body, or the document's example if it is empty. The status must start with want.
func (c *caller) call(id, body, want string) {
	c.t.Helper()
	c.called[id] = true
	c.status, c.body = 0, nil
	if body == "" {
		body = string(c.operations[id].RequestBody.Content["application/json"].Example)
	}
	method := c.method(id)
	args := []reflect.Value{reflect.ValueOf(c.t.Context())}
	for i := 1; i < method.Type().NumIn(); i++ {
		args = append(args, c.argument(method.Type().In(i), body))
	}
	if err := method.Call(args)[1]; !err.IsNil() || !strings.HasPrefix(strconv.Itoa(c.status), want) {
		c.t.Errorf("%s: %v: %d %s", id, err, c.status, c.body)
	}
}

func (c *caller) method(id string) reflect.Value {
	for method, value := range reflect.ValueOf(c.client).Methods() {
		if strings.EqualFold(method.Name, strings.ReplaceAll(id, "-", "")) {
			return value
		}
	}
	c.t.Fatalf("ogen has skipped %s", id)
	return reflect.Value{}
}

func (c *caller) argument(t reflect.Type, body string) reflect.Value {
	arg := reflect.New(t)
	switch _, isReader := arg.Interface().(io.Reader); {
	case isReader:
		arg.Elem().FieldByName("Data").Set(reflect.ValueOf(strings.NewReader(body)))
	case strings.HasSuffix(t.Name(), "Params"):
		for field, value := range arg.Elem().Fields() {
			if text, ok := c.path[field.Name]; ok && !strings.HasPrefix(field.Type.Name(), "Opt") {
				check(c.t, json.Unmarshal([]byte(strconv.Quote(text)), value.Addr().Interface()))
			}
		}
	default:
		check(c.t, json.Unmarshal([]byte(body), arg.Interface()))
	}
	return arg.Elem()
}

// run calls operations that must succeed. Each line has one operation with its body, or several with their examples.
func (c *caller) run(script string) {
	c.t.Helper()
	for line := range strings.Lines(script) {
		ids, body, hasBody := strings.Cut(strings.TrimSpace(line), " {")
		if hasBody {
			body = "{" + body
		}
		for id := range strings.FieldsSeq(ids) {
			c.call(id, body, "2")
		}
	}
}

// member returns a string in the last response, or in the first of its items.
func (c *caller) member(name string) string {
	var object map[string]any
	check(c.t, json.Unmarshal(c.body, &object))
	if items, _ := object["items"].([]any); len(items) > 0 {
		object = items[0].(map[string]any)
	}
	text, _ := object[name].(string)
	return text
}

// job schedules a job with more members, waits for its status, and makes it the subject of the following calls.
func (c *caller) job(name, members, status string) {
	c.t.Helper()
	c.run(`schedule-notification {"idempotencyKey": "` + name + `", "recipient": "` + name + `@example.com", "channel": "EMAIL", ` +
		`"payload": {"$notifyqTemplate": {"name": "mention", "data": {"issue": "It"}}}` + members + `}`)
	c.path["ID"] = c.member("id")
	await(c.t, name+" is "+status, func() bool { c.run("get-notification"); return c.member("status") == status })
	c.run("list-attempts explain-notification get-notification-history reveal-notification")
}

const lists = `list-audit-log list-categories list-channels get-deliverability list-parked-events list-failures list-groups list-holds
	list-limits list-notifications list-policies list-redrives get-status list-suppressions export-suppressions list-tenants list-usage
	list-users list-webhook-endpoints list-workers search-notifications search-suppressions search-users get-default-limits
	list-blocked-keys get-health get-livez get-readyz get-metrics`

func TestOgenDecodesEveryOperation(t *testing.T) {
	c := newCaller(t)
	c.run(lists)
	c.jobs()
	c.redrives()
	c.webhooks()
	c.portalLink()
	c.users()
	c.settings()
	c.run(lists)
	c.call("receive-reports", "", "404")      // no vendor is configured
	c.call("receive-demo-webhook", "", "415") // only a worker can sign an event
	c.called["stream-own-inbox"] = true       // by TestOgenFollowsTheStream
	for id := range c.operations {
		if !c.called[id] {
			t.Errorf("%s was not called", id)
		}
	}
}

func (c *caller) jobs() {
	const later = `, "delaySeconds": 3600, "group": "may", "timeZone": "Europe/Berlin", "category": "news"`
	c.run("store-content schedule-notifications schedule-notification")
	c.run(`schedule-notifications {"notifications": [{"idempotencyKey": "bad", "recipient": "x", "channel": "FAX", "payload": 1}]}`)
	c.job("sent", "", "SENT")
	c.run(`receive-generic-reports {"kind": "bounced", "jobId": "` + c.path["ID"] + `", "code": "5.1.1"}
		get-notification explain-notification get-notification-history
		reveal-notification {"reason": "test", "message": true}`)
	c.call("receive-generic-reports", `[{"kind": "complained", "channel": "EMAIL", "address": "angry@example.com"}]`, "200")
	c.call("receive-report-mail", "From: ann@example.com\r\nSubject: Out of office\r\n\r\nBack soon.\r\n", "200")
	c.call("cancel-notification", "", "409")
	c.call("replay-history", `{"eventId":"`+uuid.New().String()+`","jobId":"`+c.path["ID"]+`","status":"SENT","attemptCount":1,"timestamp":"2026-01-02T03:04:05Z"}`, "200")
	c.job("angry", "", "CANCELLED")
	c.job("digested", `, "digest": {"windowSeconds": 600}`, "PENDING")
	c.job("secret", later+`, "sensitive": true, "fallback": {"channel": "SMS", "recipient": "+14155550123", "payload": {"text": "Hi"}}`, "PENDING")
	c.run("cancel-notification")
	c.job("unwanted", later, "PENDING")
	c.run("cancel-notification-with-reason")
	c.job("urgent", later, "PENDING")
	c.run("send-notification-now")
	c.job("reminder-17", later, "PENDING")
	c.run(`pause-group get-group list-groups explain-notification resume-group cancel-notifications cancel-notification-by-key cancel-group
		erase-recipient
		erase-recipient {"recipient": "reminder-17@example.com"}
		get-notification reveal-notification`)
}

func (c *caller) redrives() {
	for i := range 6 {
		c.job("invalid-"+strconv.Itoa(i), "", "FAILED")
	}
	c.run(`list-failures pause-channel list-channels retry-notification retry-notifications
		start-redrive {"dryRun": true}
		start-redrive {"status": "FAILED", "perSecond": 0.1}`)
	c.path["ID"] = c.member("id")
	c.run("pause-redrive get-redrive get-status resume-redrive cancel-redrive resume-channel")
	c.call("release-copy", "", "409")
	c.call("cancel-copy", "", "409")
}

func (c *caller) webhooks() {
	c.path["Name"] = "My CRM"
	imported := `{"name": "My CRM", "url": "` + base + `/webhooks/mock", "secret": "plain", "headers": {"X-Shop": "7"}, "bodyFormat": "data"}`
	c.call("create-webhook-endpoint", imported, "201")
	c.call("create-webhook-endpoint", imported, "200")
	c.run("get-webhook-endpoint rotate-webhook-secret test-webhook-endpoint")
	c.path["EventId"] = c.member("eventId")
	await(c.t, "the test has ended", func() bool { c.run("get-webhook-delivery"); return c.member("state") != "pending" })
	c.run("reveal-webhook-delivery list-webhook-deliveries disable-webhook-endpoint")
	c.job("parked", "", "SENT")
	await(c.t, "a delivery is parked", func() bool { c.run("list-webhook-deliveries"); return c.member("state") == "parked" })
	c.call("retry-event", "", "404") // the operator's endpoint accepts every event
	c.call("discard-event", "", "404")
	c.call("discard-events", `{"topic": "order.viewed", "dryRun": true}`, "200")
	c.call("list-failing-events", "", "200")
	c.run(`list-webhook-endpoints get-status retry-events
		enable-webhook-endpoint {}
		replay-webhook-deliveries update-webhook-endpoint delete-webhook-endpoint`)
}

// portalLink needs an optional parameter, which call never sets.
func (c *caller) portalLink() {
	c.called["create-webhook-portal-link"] = true
	params := ogen.CreateWebhookPortalLinkParams{Tenant: ogen.NewOptString("acme")}
	_, err := c.client.CreateWebhookPortalLink(c.t.Context(), &ogen.PortalLinkRequest{Actor: "u1"}, params)
	check(c.t, err)
	require(c.t, strings.Contains(c.member("url"), "/portal/open#"), "no link: %d %s", c.status, c.body)
}

func (c *caller) users() {
	c.path["Name"] = "mention"
	c.run("set-category get-category put-users put-user get-user add-device list-devices create-user-token")
	c.credentials.user = c.member("token")
	c.run("explain-user export-user notify-users get-user-inbox")
	c.run(`mark-user-inbox {"state": "read", "ids": ["` + c.member("id") + `"]}
		get-own-inbox mark-own-inbox get-user-preferences set-user-preferences get-own-preferences set-own-preferences
		get-user-timing set-user-timing get-own-timing set-own-timing
		notify-users {"idempotencyKey": "second", "category": "mention", "to": ["u1", "nobody"], "data": {"issue": "It"}}
		add-suppression explain-user export-user`)
	c.run(lists)
	c.run("list-refused-requests retry-requests discard-requests stop-requests")
	c.run("retract-user-notices retract-notices explain-user remove-device erase-user delete-category")
}

func (c *caller) settings() {
	c.path["Name"] = "acme-app"
	c.call("import-suppressions", "address,type,channel,all_tenants\ngone@example.com,bounce,EMAIL,yes\n", "200")
	c.run(`set-policy update-policy get-policy dry-run-policy set-budget set-default-limits update-default-limits set-limits update-limits get-limits
		set-tenant-senders get-tenant-senders create-tenant-key rotate-tenant-key list-tenant-keys`)
	c.run(lists)
	c.run(`revoke-tenant-key delete-tenant-senders delete-default-limits delete-budget delete-policy delete-limits remove-suppressions
		set-limits purge-tenant get-purge list-suppressions`)
	c.path["ID"] = c.member("id")
	c.run("delete-suppression")
}

func TestOgenDecodesEveryRefusal(t *testing.T) {
	c := newCaller(t)
	c.credentials = credentials{"wrong", "wrong", "wrong"}
	for id, op := range c.operations {
		if len(op.Security) > 0 {
			c.call(id, "", "401")
		}
	}
}
