package console

import (
	"errors"
	"net/http"
	"net/url"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
)

var (
	errNoWebhook = &pageError{
		status: http.StatusNotFound,
		title:  "Not found",
		Do:     "The webhook endpoint or event does not exist.",
	}
	errNoWebhookSetup = &pageError{
		status: http.StatusConflict,
		title:  "Tenant webhooks are not configured",
		Do:     "An operator must set the encryption keys first.",
	}
)

// webhook adds template methods to a tenant's endpoint.
type webhook struct{ notifyq.WebhookEndpoint }

// Health returns the endpoint's state.
func (w webhook) Health() endpoint { return endpoint{w.EndpointStatus} }

// Path returns the URL of the endpoint's page or of one of its actions.
func (w webhook) Path(action string) string { return webhookPath(w.Tenant, w.Name, action) }

// Host omits the URL's path and query, which may contain a token.
func (w webhook) Host() string {
	u, err := url.Parse(w.URL)
	if err != nil {
		return ""
	}
	return u.Host
}

func webhookPath(tenant, name, action string) string {
	return "webhooks/" + url.PathEscape(name) + action + "?" + url.Values{"tenant": {tenant}}.Encode()
}

// redirectToWebhook is like redirectUp but keeps the tenant.
func redirectToWebhook(req *request) error {
	return req.redirect(webhookPath(req.r.URL.Query().Get("tenant"), req.r.PathValue("name"), ""))
}

// webhooksOf returns the endpoints of a tenant or, if it is empty, of the viewer.
func (req *request) webhooksOf(tenant string) notifyq.WebhookEndpoints {
	if tenant == "" {
		return req.client.WebhookEndpoints()
	}
	return req.client.ForTenant(tenant).WebhookEndpoints()
}

func (s *site) serveWebhooks(req *request) error { return req.showWebhooks(formData{}) }

// webhooksPage is the template data for the list of tenants' endpoints.
type webhooksPage struct {
	formData
	Endpoints []webhook
	Tenant    string
	Next      string
}

func (req *request) showWebhooks(form formData) error {
	query := req.r.URL.Query()
	found, next, err := req.webhooksOf(query.Get("tenant")).List(req.ctx(), query.Get("cursor"))
	if err != nil {
		return err
	}

	list := make([]webhook, len(found))
	for i := range found {
		list[i] = webhook{found[i]}
	}

	page := webhooksPage{
		formData:  form,
		Endpoints: list,
		Tenant:    query.Get("tenant"),
		Next:      next,
	}
	req.render(form.status(), "webhooks", "Tenant webhook endpoints", page)
	return nil
}

func (s *site) createWebhook(req *request) error {
	op, err := req.operation()
	if err != nil {
		return err
	}

	form := newFormData(req.r.PostForm)
	e, secret, err := req.webhooksOf(form.text("Tenant")).Create(req.ctx(), form.text("Name"), form.webhookSettings(), op)
	if err != nil {
		if err := form.recordWebhookError(err); err != nil {
			return err
		}
		return req.showWebhooks(form)
	}

	return req.showSecret(webhook{e}, secret)
}

// showSecret responds to the POST directly, so that the secret is never stored or put into a URL.
func (req *request) showSecret(w webhook, secret string) error {
	page := struct{ Secret, Path string }{Secret: secret, Path: w.Path("")}
	req.render(http.StatusOK, "webhooksecret", "Signing secret for "+w.Name, page)
	return nil
}

func (f formData) webhookSettings() notifyq.WebhookSettings {
	topics := strings.Fields(strings.ReplaceAll(f.Get("Events"), ",", " "))
	return notifyq.WebhookSettings{URL: f.text("URL"), Events: append([]string{}, topics...)}
}

// recordWebhookError attaches a validation error to its field, and returns any other error.
func (f formData) recordWebhookError(err error) error {
	invalid, ok := errors.AsType[*notifyq.InvalidError](err)
	switch {
	case errors.Is(err, notifyq.ErrWebhooksNotConfigured):
		return errNoWebhookSetup
	case errors.Is(err, notifyq.ErrEndpointExists):
		f.Errors["Name"] = "is already in use."
	case ok && invalid.Field != "Reason":
		field, _, _ := strings.Cut(invalid.Field, "[")
		f.Errors[field] = invalid.Rule + "."
	default:
		return replaceNotFound(err, errNoWebhook)
	}

	return nil
}

// webhookRequest is a request about the endpoint that its URL names.
type webhookRequest struct {
	*request
	endpoints notifyq.WebhookEndpoints
	hook      webhook

	// op is set only for a POST.
	op     notifyq.Operation
	fields formData
}

// onWebhook loads the endpoint and calls serve. If a form field is invalid, it shows the endpoint's page again.
func onWebhook(serve func(*webhookRequest) error) func(*request) error {
	return func(req *request) error {
		endpoints := req.webhooksOf(req.r.URL.Query().Get("tenant"))
		endpoint, err := endpoints.Get(req.ctx(), req.r.PathValue("name"))
		if err != nil {
			return replaceNotFound(err, errNoWebhook)
		}

		hookReq := &webhookRequest{
			request:   req,
			endpoints: endpoints,
			hook:      webhook{endpoint},
			fields:    newFormData(url.Values{}),
		}
		if req.r.Method != http.MethodPost {
			return serve(hookReq)
		}

		hookReq.op, err = req.operation()
		if err != nil {
			return err
		}

		hookReq.fields.Values = req.r.PostForm
		if err := serve(hookReq); err != nil {
			if err := hookReq.fields.recordWebhookError(err); err != nil {
				return err
			}
		}
		if len(hookReq.fields.Errors) == 0 {
			return nil
		}

		return showWebhook(hookReq)
	}
}

// finish returns to the endpoint's page, which shows the notice.
func (w *webhookRequest) finish(notice string) error {
	return w.done(w.hook.Path(""), notice)
}

// webhookPage is the template data for a tenant's endpoint.
type webhookPage struct {
	formData
	Endpoint   webhook
	Deliveries []notifyq.WebhookDelivery
	State      string
	Next       string
	NoJob      uuid.UUID
}

func showWebhook(hookReq *webhookRequest) error {
	query := hookReq.r.URL.Query()
	filter := notifyq.WebhookDeliveryFilter{State: notifyq.WebhookState(query.Get("state")), Cursor: query.Get("cursor")}
	deliveries, next, err := hookReq.endpoints.Deliveries(hookReq.ctx(), hookReq.hook.ID, filter)
	if err != nil {
		return replaceNotFound(err, errNoWebhook)
	}

	if !hookReq.fields.Has("URL") {
		hookReq.fields.Set("URL", hookReq.hook.URL)
		hookReq.fields.Set("Events", strings.Join(hookReq.hook.Events, ", "))
	}

	page := webhookPage{
		formData:   hookReq.fields,
		Endpoint:   hookReq.hook,
		Deliveries: deliveries,
		State:      query.Get("state"),
		Next:       next,
		NoJob:      uuid.Nil,
	}
	hookReq.render(hookReq.fields.status(), "webhook", "Webhook endpoint "+hookReq.hook.Name, page)
	return nil
}

func updateWebhook(hookReq *webhookRequest) error {
	settings := hookReq.fields.webhookSettings()
	if settings.URL == "" {
		return &notifyq.InvalidError{Field: "URL", Rule: "is required"}
	}

	if _, err := hookReq.endpoints.Update(hookReq.ctx(), hookReq.hook.ID, settings, hookReq.op); err != nil {
		return err
	}
	return hookReq.finish("Endpoint updated.")
}

func enableWebhook(hookReq *webhookRequest) error {
	_, more, err := hookReq.endpoints.Enable(hookReq.ctx(), hookReq.hook.ID, hookReq.op)
	if err != nil {
		return err
	}

	if more {
		return hookReq.finish("Endpoint enabled. 10,000 parked events were redriven; any others are listed below.")
	}
	return hookReq.finish("Endpoint enabled. Its parked events were redriven.")
}

func disableWebhook(hookReq *webhookRequest) error {
	if _, err := hookReq.endpoints.Disable(hookReq.ctx(), hookReq.hook.ID, hookReq.op); err != nil {
		return err
	}
	return hookReq.finish("Endpoint disabled.")
}

func testWebhook(hookReq *webhookRequest) error {
	if _, err := hookReq.endpoints.SendTest(hookReq.ctx(), hookReq.hook.ID, hookReq.op); err != nil {
		return err
	}
	return hookReq.finish("Test event queued.")
}

func rotateWebhookSecret(hookReq *webhookRequest) error {
	overlap := 24 * time.Hour
	if hookReq.r.URL.Query().Has("revoke") {
		overlap = 0
	}

	secret, err := hookReq.endpoints.RotateSecret(hookReq.ctx(), hookReq.hook.ID, overlap, hookReq.op)
	if err != nil {
		return err
	}

	return hookReq.showSecret(hookReq.hook, secret)
}

// replayWebhook resends the event that the URL names, or else the parked deliveries.
func replayWebhook(hookReq *webhookRequest) error {
	filter := notifyq.WebhookDeliveryFilter{State: notifyq.WebhookParked}
	if query := hookReq.r.URL.Query(); query.Has("event") {
		id, err := uuid.Parse(query.Get("event"))
		if err != nil {
			return errNoWebhook
		}
		if id == uuid.Nil { // it would select every event
			return errNoWebhook
		}
		filter = notifyq.WebhookDeliveryFilter{EventID: id}
	}

	replayed, next, err := hookReq.endpoints.Replay(hookReq.ctx(), hookReq.hook.ID, filter, hookReq.op)
	if err != nil {
		return err
	}

	switch {
	case next != "":
		return hookReq.finish("1,000 deliveries will be resent. More are still parked.")
	case replayed == 0:
		return hookReq.finish("Nothing was resent, because no delivery is parked or the selected one is being sent.")
	default:
		return hookReq.finish("The deliveries will be resent.")
	}
}

func deleteWebhook(hookReq *webhookRequest) error {
	if err := hookReq.endpoints.Delete(hookReq.ctx(), hookReq.hook.ID, hookReq.op); err != nil {
		return err
	}
	return hookReq.done("webhooks", "Endpoint deleted.")
}
