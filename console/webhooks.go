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

func (s *site) webhooks(req *request) error { return req.showWebhooks(formData{}) }

// webhooksPage is the template data for the list of tenants' endpoints.
type webhooksPage struct {
	formData
	Endpoints []webhook
	Tenant    string
	Next      string
}

func (req *request) showWebhooks(f formData) error {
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
		formData:  f,
		Endpoints: list,
		Tenant:    query.Get("tenant"),
		Next:      next,
	}
	req.render(f.status(), "webhooks", "Tenant webhook endpoints", page)
	return nil
}

func (s *site) createWebhook(req *request) error {
	op, err := req.operation()
	if err != nil {
		return err
	}

	f := newFormData(req.r.PostForm)
	e, secret, err := req.webhooksOf(f.text("Tenant")).Create(req.ctx(), f.text("Name"), f.webhookSettings(), op)
	if err != nil {
		if err := f.recordWebhookError(err); err != nil {
			return err
		}
		return req.showWebhooks(f)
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
	op        notifyq.Operation // of a POST
	fields    formData
}

// onWebhook loads the endpoint and calls serve. If a form field is invalid, it shows the endpoint's page again.
func onWebhook(serve func(*webhookRequest) error) func(*request) error {
	return func(req *request) error {
		endpoints := req.webhooksOf(req.r.URL.Query().Get("tenant"))
		endpoint, err := endpoints.Get(req.ctx(), req.r.PathValue("name"))
		if err != nil {
			return replaceNotFound(err, errNoWebhook)
		}

		w := &webhookRequest{
			request:   req,
			endpoints: endpoints,
			hook:      webhook{endpoint},
			fields:    newFormData(url.Values{}),
		}
		if req.r.Method != http.MethodPost {
			return serve(w)
		}

		w.op, err = req.operation()
		if err != nil {
			return err
		}

		w.fields.Values = req.r.PostForm
		err = serve(w)
		if err := w.fields.recordWebhookError(err); err != nil {
			return err
		}
		if len(w.fields.Errors) == 0 {
			return nil
		}

		return showWebhook(w)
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

func showWebhook(w *webhookRequest) error {
	query := w.r.URL.Query()
	filter := notifyq.WebhookDeliveryFilter{State: notifyq.WebhookState(query.Get("state")), Cursor: query.Get("cursor")}
	deliveries, next, err := w.endpoints.Deliveries(w.ctx(), w.hook.ID, filter)
	if err != nil {
		return replaceNotFound(err, errNoWebhook)
	}

	if !w.fields.Has("URL") {
		w.fields.Set("URL", w.hook.URL)
		w.fields.Set("Events", strings.Join(w.hook.Events, ", "))
	}

	page := webhookPage{
		formData:   w.fields,
		Endpoint:   w.hook,
		Deliveries: deliveries,
		State:      query.Get("state"),
		Next:       next,
		NoJob:      uuid.Nil,
	}
	w.render(w.fields.status(), "webhook", "Webhook endpoint "+w.hook.Name, page)
	return nil
}

func updateWebhook(w *webhookRequest) error {
	settings := w.fields.webhookSettings()
	if settings.URL == "" {
		return &notifyq.InvalidError{Field: "URL", Rule: "is required"}
	}

	if _, err := w.endpoints.Update(w.ctx(), w.hook.ID, settings, w.op); err != nil {
		return err
	}
	return w.finish("webhook-updated")
}

func enableWebhook(w *webhookRequest) error {
	_, more, err := w.endpoints.Enable(w.ctx(), w.hook.ID, w.op)
	if err != nil {
		return err
	}

	if more {
		return w.finish("enabled-partly")
	}
	return w.finish("enabled")
}

func disableWebhook(w *webhookRequest) error {
	if _, err := w.endpoints.Disable(w.ctx(), w.hook.ID, w.op); err != nil {
		return err
	}
	return w.finish("webhook-disabled")
}

func testWebhook(w *webhookRequest) error {
	if _, err := w.endpoints.SendTest(w.ctx(), w.hook.ID, w.op); err != nil {
		return err
	}
	return w.finish("webhook-tested")
}

func rotateWebhookSecret(w *webhookRequest) error {
	overlap := 24 * time.Hour
	if w.r.URL.Query().Has("revoke") {
		overlap = 0
	}

	secret, err := w.endpoints.RotateSecret(w.ctx(), w.hook.ID, overlap, w.op)
	if err != nil {
		return err
	}

	return w.showSecret(w.hook, secret)
}

// replayWebhook resends the event that the URL names, or else the parked deliveries.
func replayWebhook(w *webhookRequest) error {
	filter := notifyq.WebhookDeliveryFilter{State: notifyq.WebhookParked}
	if query := w.r.URL.Query(); query.Has("event") {
		id, err := uuid.Parse(query.Get("event"))
		if err != nil {
			return errNoWebhook
		}
		if id == uuid.Nil { // it would select every event
			return errNoWebhook
		}
		filter = notifyq.WebhookDeliveryFilter{EventID: id}
	}

	replayed, next, err := w.endpoints.Replay(w.ctx(), w.hook.ID, filter, w.op)
	if err != nil {
		return err
	}

	switch {
	case next != "":
		return w.finish("replayed-partly")
	case replayed == 0:
		return w.finish("replayed-none")
	default:
		return w.finish("webhook-replayed")
	}
}

func deleteWebhook(w *webhookRequest) error {
	if err := w.endpoints.Delete(w.ctx(), w.hook.ID, w.op); err != nil {
		return err
	}
	return w.done("webhooks", "webhook-deleted")
}
