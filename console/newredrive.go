package console

import (
	"net/http"
	"net/url"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/errorkind"
)

// newRedrive serves the bulk redrive form. The "like" parameter names a job whose channel and error prefill the form,
// which keeps error text out of the URL.
func (s *site) newRedrive(req *request) error {
	query := req.r.URL.Query()
	f := formData{Values: url.Values{"Status": query["status"], "Channel": query["channel"], "PerSecond": {defaultRate}}}
	if like := query.Get("like"); like != "" {
		id, err := uuid.Parse(like)
		if err != nil {
			return errNoJob
		}
		job, err := req.client.Get(req.ctx(), id)
		if err != nil {
			return err
		}
		kind := errorkind.Of(job.LastError)
		f.Set("Channel", string(job.Channel))
		f.Set("Kind", kind)
		f.Set("Error", kind)
	}
	showNewRedrive(req, f, nil)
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
		Status: notifyq.Status(f.text("Status")), Channel: notifyq.Channel(f.text("Channel")), Error: f.Get("Error"),
		Since: f.time("Since"), Until: f.time("Until"), PerSecond: f.rate(),
	}
}

// offerRedrive counts the matching jobs if the filters are valid.
func offerRedrive(req *request, f formData, p notifyq.StartRedriveParams) error {
	if wrong := len(f.Errors); wrong > 1 || wrong == 1 && f.Errors["Reason"] == "" {
		showNewRedrive(req, f, nil)
		return nil
	}
	p.DryRun, p.Operation = true, notifyq.Operation{}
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
	status, title := http.StatusOK, "New bulk redrive"
	if counted != nil {
		title = "Redrive " + counted.Chosen() + "?"
	}
	if len(f.Errors) > 0 {
		status, title = http.StatusBadRequest, "Correct the highlighted fields"
	}
	req.render(status, "newredrive", title, struct {
		formData
		Choice  []string // fields to carry over to the confirmation form
		Counted *redrive
		Problem string // the channel's current problem, if any
		Now     string
	}{
		f,
		[]string{"Status", "Channel", "Kind", "Error", "Since", "Until", "PerSecond"},
		counted, req.channelProblem(notifyq.Channel(f.text("Channel"))),
		time.Now().UTC().Format(readable),
	})
}
