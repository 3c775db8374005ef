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
	errNoWebhook      = &pageError{http.StatusNotFound, "Not found", "The webhook endpoint or event does not exist."}
	errNoWebhookSetup = &pageError{http.StatusConflict, "Tenant webhooks are not configured", "An operator must set the encryption keys first."}
)

// webhook adds template methods to a tenant's endpoint.
type webhook struct{ notifyq.WebhookEndpoint }

// Health returns the endpoint's state.
func (w webhook) Health() endpoint { return endpoint{w.EndpointStatus} }

// Path returns the URL of the endpoint's page or of one of its actions.
func (w webhook) Path(action string) string { return webhookPath(w.Tenant, w.Name, action) }

// Host omits the URL's path and query, which may contain a token.
func (w webhook) Host() string {
	if u, err := url.Parse(w.URL); err == nil {
		return u.Host
	}
	return ""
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

	req.render(f.status(), "webhooks", "Tenant webhook endpoints", struct {
		formData
		Endpoints []webhook
		Tenant    string
		Next      string
	}{f, list, query.Get("tenant"), next})
	return nil
}

func (s *site) createWebhook(req *request) error {
	op, err := req.operation()
	if err != nil {
		return err
	}

	f := formData{req.r.PostForm, map[string]string{}}
	e, secret, err := req.webhooksOf(f.text("Tenant")).Create(req.ctx(), f.text("Name"), f.webhookSettings(), op)
	if err == nil {
		return req.showSecret(webhook{e}, secret)
	}

	if err := f.recordWebhookError(err); err != nil {
		return err
	}

	return req.showWebhooks(f)
}

// showSecret responds to the POST directly, so that the secret is never stored or put into a URL.
func (req *request) showSecret(w webhook, secret string) error {
	req.render(http.StatusOK, "webhooksecret", "Signing secret for "+w.Name, struct{ Secret, Path string }{secret, w.Path("")})
	return nil
}

func (f formData) webhookSettings() notifyq.WebhookSettings {
	topics := strings.Fields(strings.ReplaceAll(f.Get("Events"), ",", " "))
	return notifyq.WebhookSettings{URL: f.text("URL"), Events: append([]string{}, topics...)}
}

// recordWebhookError attaches a validation error to its field, and returns any other error.
func (f formData) recordWebhookError(err error) error {
	switch invalid, ok := errors.AsType[*notifyq.InvalidError](err); {
	case errors.Is(err, notifyq.ErrWebhooksNotConfigured):
		return errNoWebhookSetup
	case errors.Is(err, notifyq.ErrEndpointExists):
		f.Errors["Name"] = "is already in use."
	case ok && invalid.Field != "Reason":
		field, _, _ := strings.Cut(invalid.Field, "[")
		f.Errors[field] = invalid.Rule + "."
	default:
		return missing(err, errNoWebhook)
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
	return func(req *request) (err error) {
		w := &webhookRequest{request: req, endpoints: req.webhooksOf(req.r.URL.Query().Get("tenant"))}
		w.hook.WebhookEndpoint, err = w.endpoints.Get(req.ctx(), req.r.PathValue("name"))
		if err != nil {
			return missing(err, errNoWebhook)
		}

		w.fields = formData{url.Values{}, map[string]string{}}
		if req.r.Method != http.MethodPost {
			return serve(w)
		}

		w.op, err = req.operation()
		if err != nil {
			return err
		}

		w.fields.Values = req.r.PostForm
		if err := w.fields.recordWebhookError(serve(w)); err != nil {
			return err
		}
		if len(w.fields.Errors) == 0 {
			return nil
		}

		return showWebhook(w)
	}
}

// finish returns to the endpoint's page unless err is set.
func (w *webhookRequest) finish(err error, notice string) error {
	if err != nil {
		return err
	}
	return w.done(w.hook.Path(""), notice)
}

func showWebhook(w *webhookRequest) error {
	query := w.r.URL.Query()
	filter := notifyq.WebhookDeliveryFilter{State: notifyq.WebhookState(query.Get("state")), Cursor: query.Get("cursor")}
	deliveries, next, err := w.endpoints.Deliveries(w.ctx(), w.hook.ID, filter)
	if err != nil {
		return missing(err, errNoWebhook)
	}

	if !w.fields.Has("URL") {
		w.fields.Set("URL", w.hook.URL)
		w.fields.Set("Events", strings.Join(w.hook.Events, ", "))
	}

	w.render(w.fields.status(), "webhook", "Webhook endpoint "+w.hook.Name, struct {
		formData
		Endpoint   webhook
		Deliveries []notifyq.WebhookDelivery
		State      string
		Next       string
		NoJob      uuid.UUID
	}{w.fields, w.hook, deliveries, query.Get("state"), next, uuid.Nil})
	return nil
}

func updateWebhook(w *webhookRequest) error {
	settings := w.fields.webhookSettings()
	if settings.URL == "" {
		return &notifyq.InvalidError{Field: "URL", Rule: "is required"}
	}
	_, err := w.endpoints.Update(w.ctx(), w.hook.ID, settings, w.op)
	return w.finish(err, "webhook-updated")
}

func enableWebhook(w *webhookRequest) error {
	_, more, err := w.endpoints.Enable(w.ctx(), w.hook.ID, w.op)
	if more {
		return w.finish(err, "enabled-partly")
	}
	return w.finish(err, "enabled")
}

func disableWebhook(w *webhookRequest) error {
	_, err := w.endpoints.Disable(w.ctx(), w.hook.ID, w.op)
	return w.finish(err, "webhook-disabled")
}

func testWebhook(w *webhookRequest) error {
	_, err := w.endpoints.SendTest(w.ctx(), w.hook.ID, w.op)
	return w.finish(err, "webhook-tested")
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
		if err != nil || id == uuid.Nil {
			return errNoWebhook
		}
		filter = notifyq.WebhookDeliveryFilter{EventID: id}
	}

	switch replayed, next, err := w.endpoints.Replay(w.ctx(), w.hook.ID, filter, w.op); {
	case next != "":
		return w.finish(err, "replayed-partly")
	case replayed == 0:
		return w.finish(err, "replayed-none")
	default:
		return w.finish(err, "webhook-replayed")
	}
}

func deleteWebhook(w *webhookRequest) error {
	if err := w.endpoints.Delete(w.ctx(), w.hook.ID, w.op); err != nil {
		return err
	}
	return w.done("webhooks", "webhook-deleted")
}
