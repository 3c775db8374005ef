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
	if len(f.Errors) == 0 {
		r, err := req.client.StartRedrive(req.ctx(), p)
		if err == nil {
			return req.done("redrives/"+r.ID.String(), "started")
		}

		if err := f.recordInvalid(err); err != nil {
			return err
		}
	}

	return offerRedrive(req, f, p)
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
	if wrong := len(f.Errors); wrong > 1 || (wrong == 1 && f.Errors["Reason"] == "") {
		showNewRedrive(req, f, nil)
		return nil
	}

	p.DryRun = true
	p.Operation = notifyq.Operation{}
	counted, err := req.client.StartRedrive(req.ctx(), p)
	switch refused := f.recordInvalid(err); {
	case refused != nil:
		return refused
	case err != nil:
		showNewRedrive(req, f, nil)
	default:
		showNewRedrive(req, f, &redrive{counted})
	}

	return nil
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

	req.render(status, "newredrive", title, struct {
		formData
		Counted *redrive
		Problem string // the channel's current problem, if any
		Now     string
	}{
		f,
		counted, req.channelProblem(notifyq.Channel(f.text("Channel"))),
		time.Now().UTC().Format(readable),
	})
}
