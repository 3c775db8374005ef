package console

import (
	"errors"
	"net/http"
	"net/url"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
)

var errNoSuppression = &pageError{http.StatusNotFound, "Suppression not found", "It may have expired or already been removed."}

// suppressionsPage is the list or the form for a new entry.
type suppressionsPage struct {
	formData
	Entries []notifyq.Suppression
	Next    url.Values // the form that requests the next page
}

// Reasons returns the options of the reason menu.
func (suppressionsPage) Reasons() []notifyq.SuppressionReason {
	return []notifyq.SuppressionReason{
		notifyq.SuppressionBounce, notifyq.SuppressionComplaint, notifyq.SuppressionInvalid, notifyq.SuppressionManual,
		notifyq.SuppressionStop, notifyq.SuppressionUnsubscribe,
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

// suppressions serves the list. Its filter is posted, to keep addresses out of URLs.
func (s *site) suppressions(req *request) error {
	f, err := req.formData()
	if err != nil {
		return err
	}

	entries, next, err := req.client.Suppressions().List(req.ctx(), notifyq.SuppressionFilter{
		Address:  f.text("Address"),
		Channel:  notifyq.Channel(f.text("Channel")),
		Category: f.text("Category"),
		Tenant:   f.Get("Tenant"),
		Reason:   notifyq.SuppressionReason(f.Get("Kind")),
	}, 0, f.Get("Cursor"))

	page := suppressionsPage{formData: f, Entries: entries}
	if err := page.showInvalid(err); err != nil {
		return err
	}

	if next != "" {
		page.Next = f.Values
		page.Next.Set("Cursor", next)
	}

	req.render(f.status(), "suppressions", "Suppressions", page)
	return nil
}

func (s *site) suppressionForm(req *request) error {
	defaults := url.Values{"Channel": {string(notifyq.ChannelEmail)}, "Kind": {string(notifyq.SuppressionManual)}}
	req.render(http.StatusOK, "suppress", "Suppress an address", suppressionsPage{formData: formData{Values: defaults}})
	return nil
}

func (s *site) addSuppression(req *request) error {
	f, err := req.formData()
	if err != nil {
		return err
	}

	entry := notifyq.Suppression{
		Address:    f.text("Address"),
		Channel:    notifyq.Channel(f.text("Channel")),
		Category:   f.text("Category"),
		Tenant:     f.Get("Tenant"),
		AllTenants: req.viewer.Tenant == nil && f.Get("Tenant") == "",
		Reason:     notifyq.SuppressionReason(f.Get("Kind")),
	}

	page, op := suppressionsPage{formData: f}, f.operation(req)
	if len(f.Errors) == 0 {
		_, err = req.client.Suppressions().Add(req.ctx(), entry, op)
		if err == nil {
			return req.done("suppressions", "suppressed")
		}
	}

	if err := page.showInvalid(err); err != nil {
		return err
	}

	req.render(f.status(), "suppress", "Suppress an address", page)
	return nil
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

	switch removed, err := req.client.Suppressions().Remove(req.ctx(), notifyq.SuppressionFilter{ID: id}, op); {
	case err != nil:
		return err
	case removed == 0:
		return errNoSuppression
	}

	return req.done("suppressions", "unsuppressed")
}
