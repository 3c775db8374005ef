package console

import (
	"net/http"
	"net/url"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/errorkind"
)

// newRedrive asks what is to go back to the queue. The address may name a notification, and those like it are meant: no error stands in it.
func (s *site) newRedrive(v *visit) error {
	query := v.r.URL.Query()
	f := filled{Values: url.Values{"Status": query["status"], "Channel": query["channel"], "PerSecond": {usualPace}}}
	if like := query.Get("like"); like != "" {
		id, err := uuid.Parse(like)
		if err != nil {
			return errNoJob
		}
		job, err := v.client.Get(v.ctx(), id)
		if err != nil {
			return err
		}
		kind := errorkind.Of(job.LastError)
		f.Set("Channel", string(job.Channel))
		f.Set("Kind", kind)
		f.Set("Error", kind)
	}
	showNewRedrive(v, f, nil)
	return nil
}

// countRedrive tells how many notifications are chosen, and only then offers to redrive them.
func (s *site) countRedrive(v *visit) error {
	f, err := v.filled()
	if err != nil {
		return err
	}
	return offerRedrive(v, f, f.redrive())
}

func (s *site) startRedrive(v *visit) error {
	f, err := v.filled()
	if err != nil {
		return err
	}
	p := f.redrive()
	p.Operation = f.operation(v)
	if len(f.Wrong) == 0 {
		r, err := v.client.StartRedrive(v.ctx(), p)
		if err == nil {
			return v.done("redrives/"+r.ID.String(), "started")
		}
		if err := f.refused(err); err != nil {
			return err
		}
	}
	return offerRedrive(v, f, p)
}

// redrive is what was chosen.
func (f filled) redrive() notifyq.StartRedriveParams {
	return notifyq.StartRedriveParams{
		Status: notifyq.Status(f.text("Status")), Channel: notifyq.Channel(f.text("Channel")), Error: f.Get("Error"),
		Since: f.time("Since"), Until: f.time("Until"), PerSecond: f.pace(),
	}
}

// offerRedrive counts, unless there is something wrong with the choice.
func offerRedrive(v *visit, f filled, p notifyq.StartRedriveParams) error {
	if wrong := len(f.Wrong); wrong > 1 || wrong == 1 && f.Wrong["Reason"] == "" {
		showNewRedrive(v, f, nil)
		return nil
	}
	p.DryRun, p.Operation = true, notifyq.Operation{}
	counted, err := v.client.StartRedrive(v.ctx(), p)
	switch refused := f.refused(err); {
	case refused != nil:
		return refused
	case err != nil:
		showNewRedrive(v, f, nil)
	default:
		showNewRedrive(v, f, &redrive{counted})
	}
	return nil
}

// showNewRedrive shows the form, and what was counted if it was.
func showNewRedrive(v *visit, f filled, counted *redrive) {
	status, title := http.StatusOK, "Send many again"
	if counted != nil {
		title = "Send " + counted.Chosen() + " again?"
	}
	if len(f.Wrong) > 0 {
		status, title = http.StatusBadRequest, "Mend what is marked"
	}
	v.show(status, "newredrive", title, struct {
		filled
		Choice  []string // the fields of it
		Counted *redrive
		Trouble string // that the channel has
		Now     string
	}{
		f,
		[]string{"Status", "Channel", "Kind", "Error", "Since", "Until", "PerSecond"},
		counted, v.trouble(notifyq.Channel(f.text("Channel"))),
		time.Now().UTC().Format(readable),
	})
}
