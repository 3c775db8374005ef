package console

import (
	"net/http"
	"time"

	"github.com/notifyq/notifyq"
)

// newRedrive serves the bulk redrive form, prefilled from the same parameters as the activity list.
func (s *site) newRedrive(req *request) error {
	jobFilter, err := req.readFilter()
	if err != nil {
		return err
	}

	form := jobFilter.RedriveForm()
	if !jobFilter.Has("channel") {
		form.Set("Channel", string(jobFilter.groupChannel))
	}

	showNewRedrive(req, formData{Values: form}, nil)
	return nil
}

// countRedrive serves the preview that precedes a bulk redrive.
func (s *site) countRedrive(req *request) error {
	form, err := req.formData()
	if err != nil {
		return err
	}
	return previewRedrive(req, form, form.redriveParams())
}

func (s *site) startRedrive(req *request) error {
	form, err := req.formData()
	if err != nil {
		return err
	}

	params := form.redriveParams()
	params.Operation = form.operation(req)
	if len(form.Errors) > 0 {
		return previewRedrive(req, form, params)
	}

	started, err := req.client.StartRedrive(req.ctx(), params)
	if err != nil {
		if err := form.recordInvalid(err); err != nil {
			return err
		}
		return previewRedrive(req, form, params)
	}

	return req.done("redrives/"+started.ID.String(), "Redrive started.")
}

// redriveParams converts the form to redrive parameters.
func (f formData) redriveParams() notifyq.StartRedriveParams {
	return notifyq.StartRedriveParams{
		Status:        notifyq.Status(f.text("Status")),
		Channel:       notifyq.Channel(f.text("Channel")),
		Error:         f.Get("Error"),
		Since:         f.parseTime("Since"),
		Until:         f.parseTime("Until"),
		PerSecond:     f.parseRate(),
		Tenant:        f.Get("Tenant"),
		ErrorContains: errorPattern(f.text("ErrorContains")),
		CreatedSince:  f.parseTime("CreatedSince"),
		CreatedUntil:  f.parseTime("CreatedUntil"),
	}
}

// previewRedrive counts the matching jobs if the filters are valid.
func previewRedrive(req *request, form formData, params notifyq.StartRedriveParams) error {
	onlyReasonInvalid := len(form.Errors) == 1 && form.Errors["Reason"] != ""
	if len(form.Errors) > 0 && !onlyReasonInvalid {
		showNewRedrive(req, form, nil)
		return nil
	}

	params.DryRun = true
	params.Operation = notifyq.Operation{}
	counted, err := req.client.StartRedrive(req.ctx(), params)
	if err != nil {
		if err := form.recordInvalid(err); err != nil {
			return err
		}
		showNewRedrive(req, form, nil)
		return nil
	}

	showNewRedrive(req, form, &redrive{counted})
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
func showNewRedrive(req *request, form formData, counted *redrive) {
	status := http.StatusOK
	title := "New bulk redrive"
	if counted != nil {
		title = "Redrive " + counted.Chosen() + "?"
	}
	if len(form.Errors) > 0 {
		status = http.StatusBadRequest
		title = "Correct the highlighted fields"
	}

	page := newRedrivePage{
		formData: form,
		Counted:  counted,
		Problem:  req.channelProblem(notifyq.Channel(form.text("Channel"))),
		Now:      time.Now().UTC().Format(timeLayout),
	}
	req.render(status, "newredrive", title, page)
}
