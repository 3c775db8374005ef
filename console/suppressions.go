package console

import (
	"errors"
	"net/http"
	"net/url"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
)

var errNoSuppression = &pageError{
	status: http.StatusNotFound,
	title:  "Suppression not found",
	Do:     "It may have expired or already been removed.",
}

// suppressionsPage is the list or the form for a new entry.
type suppressionsPage struct {
	formData
	Entries []notifyq.Suppression
	Next    url.Values // the form that requests the next page
}

// Reasons returns the options of the reason menu.
func (suppressionsPage) Reasons() []notifyq.SuppressionReason {
	return []notifyq.SuppressionReason{
		notifyq.SuppressionBounce,
		notifyq.SuppressionComplaint,
		notifyq.SuppressionInvalid,
		notifyq.SuppressionManual,
		notifyq.SuppressionStop,
		notifyq.SuppressionUnsubscribe,
	}
}

// showInvalid attaches a validation error to its field. It returns any other error unchanged.
func (p suppressionsPage) showInvalid(err error) error {
	if invalid, ok := errors.AsType[*notifyq.InvalidError](err); ok && p.Has(invalid.Field) && invalid.Field != "Cursor" {
		p.Errors[invalid.Field] = invalid.Rule
		return nil
	}
	return err
}

// serveSuppressions serves the list. Its filter is posted, to keep addresses out of URLs.
func (s *site) serveSuppressions(req *request) error {
	form, err := req.formData()
	if err != nil {
		return err
	}

	filter := notifyq.SuppressionFilter{
		Address:  form.text("Address"),
		Channel:  notifyq.Channel(form.text("Channel")),
		Category: form.text("Category"),
		Tenant:   form.Get("Tenant"),
		Reason:   notifyq.SuppressionReason(form.Get("Kind")),
	}

	page := suppressionsPage{formData: form}
	entries, next, err := req.client.Suppressions().List(req.ctx(), filter, 0, form.Get("Cursor"))
	if err := page.showInvalid(err); err != nil {
		return err
	}

	page.Entries = entries
	if next != "" {
		page.Next = form.Values
		page.Next.Set("Cursor", next)
	}

	req.render(form.status(), "suppressions", "Suppressions", page)
	return nil
}

func (s *site) suppressionForm(req *request) error {
	defaults := url.Values{"Channel": {string(notifyq.ChannelEmail)}, "Kind": {string(notifyq.SuppressionManual)}}
	return req.showSuppressionForm(suppressionsPage{formData: formData{Values: defaults}})
}

func (req *request) showSuppressionForm(page suppressionsPage) error {
	req.render(page.status(), "suppress", "Suppress an address", page)
	return nil
}

func (s *site) addSuppression(req *request) error {
	form, err := req.formData()
	if err != nil {
		return err
	}

	entry := notifyq.Suppression{
		Address:    form.text("Address"),
		Channel:    notifyq.Channel(form.text("Channel")),
		Category:   form.text("Category"),
		Tenant:     form.Get("Tenant"),
		AllTenants: req.viewer.Tenant == nil && form.Get("Tenant") == "",
		Reason:     notifyq.SuppressionReason(form.Get("Kind")),
	}

	page := suppressionsPage{formData: form}
	op := form.operation(req)
	if len(form.Errors) > 0 {
		return req.showSuppressionForm(page)
	}

	if _, err := req.client.Suppressions().Add(req.ctx(), entry, op); err != nil {
		if err := page.showInvalid(err); err != nil {
			return err
		}
		return req.showSuppressionForm(page)
	}

	return req.done("suppressions", "Address suppressed.")
}

func (s *site) removeSuppression(req *request) error {
	id, err := uuid.Parse(req.r.PathValue("id"))
	if err != nil {
		return errNoSuppression
	}

	op, err := req.operation()
	if err != nil {
		return err
	}

	removed, err := req.client.Suppressions().Remove(req.ctx(), notifyq.SuppressionFilter{ID: id}, op)
	if err != nil {
		return err
	}
	if removed == 0 {
		return errNoSuppression
	}

	return req.done("suppressions", "Suppression removed.")
}
