package console

import (
	"net/http"
	"time"

	"github.com/notifyq/notifyq"
)

// newRedrive serves the bulk redrive form, prefilled from the same parameters as the activity list.
func (s *site) newRedrive(req *request) error {
	f, err := req.filter()
	if err != nil {
		return err
	}

	form := f.RedriveForm()
	if !f.Has("channel") {
		form.Set("Channel", string(f.groupChannel))
	}

	showNewRedrive(req, formData{Values: form}, nil)
	return nil
}

// countRedrive serves the preview that precedes a bulk redrive.
func (s *site) countRedrive(req *request) error {
	f, err := req.formData()
	if err != nil {
		return err
	}
	return offerRedrive(req, f, f.redrive())
}

func (s *site) startRedrive(req *request) error {
	f, err := req.formData()
	if err != nil {
		return err
	}

	p := f.redrive()
	p.Operation = f.operation(req)
	if len(f.Errors) > 0 {
		return offerRedrive(req, f, p)
	}

	started, err := req.client.StartRedrive(req.ctx(), p)
	if err != nil {
		if err := f.recordInvalid(err); err != nil {
			return err
		}
		return offerRedrive(req, f, p)
	}

	return req.done("redrives/"+started.ID.String(), "started")
}

// redrive converts the form to redrive parameters.
func (f formData) redrive() notifyq.StartRedriveParams {
	return notifyq.StartRedriveParams{
		Status:        notifyq.Status(f.text("Status")),
		Channel:       notifyq.Channel(f.text("Channel")),
		Error:         f.Get("Error"),
		Since:         f.time("Since"),
		Until:         f.time("Until"),
		PerSecond:     f.rate(),
		Tenant:        f.Get("Tenant"),
		ErrorContains: errorPattern(f.text("ErrorContains")),
		CreatedSince:  f.time("CreatedSince"),
		CreatedUntil:  f.time("CreatedUntil"),
	}
}

// offerRedrive counts the matching jobs if the filters are valid.
func offerRedrive(req *request, f formData, p notifyq.StartRedriveParams) error {
	onlyReasonInvalid := len(f.Errors) == 1 && f.Errors["Reason"] != ""
	if len(f.Errors) > 0 && !onlyReasonInvalid {
		showNewRedrive(req, f, nil)
		return nil
	}

	p.DryRun = true
	p.Operation = notifyq.Operation{}
	counted, err := req.client.StartRedrive(req.ctx(), p)
	if err != nil {
		if err := f.recordInvalid(err); err != nil {
			return err
		}
		showNewRedrive(req, f, nil)
		return nil
	}

	showNewRedrive(req, f, &redrive{counted})
	return nil
}

// newRedrivePage is the template data for the bulk redrive form.
type newRedrivePage struct {
	formData
	Counted *redrive
	Problem string // the channel's current problem, if any
	Now     string
}

// showNewRedrive renders the form, with a preview if counted is not nil.
func showNewRedrive(req *request, f formData, counted *redrive) {
	status := http.StatusOK
	title := "New bulk redrive"
	if counted != nil {
		title = "Redrive " + counted.Chosen() + "?"
	}
	if len(f.Errors) > 0 {
		status = http.StatusBadRequest
		title = "Correct the highlighted fields"
	}

	page := newRedrivePage{
		formData: f,
		Counted:  counted,
		Problem:  req.channelProblem(notifyq.Channel(f.text("Channel"))),
		Now:      time.Now().UTC().Format(readable),
	}
	req.render(status, "newredrive", title, page)
}
