package console

import (
	"net/http"
	"time"

	"github.com/notifyq/notifyq"
)

var errNotCounted = &pageError{
	status: http.StatusBadRequest,
	title:  "The jobs were not counted",
	Do:     "Filter the activity list by Pending, then select “Cancel all”.",
}

// cancelPage asks for confirmation, or reports the result.
type cancelPage struct {
	*filter
	Result notifyq.Cancelled
	Done   bool
}

// Matched formats the number of jobs that the dry run counted.
func (p cancelPage) Matched() string {
	if p.Result.Next != "" {
		return "at least " + countNoun(p.Result.Count, "job")
	}
	return p.affected()
}

func (p cancelPage) affected() string {
	if p.Result.InboxItems == 0 {
		return countNoun(p.Result.Count, "job")
	}
	return countNoun(p.Result.Count, "job") + " and " + countNoun(p.Result.InboxItems, "scheduled inbox item")
}

// Counted returns the time of the count. Jobs created after it are not cancelled.
func (p cancelPage) Counted() string { return p.Result.Until.Format(time.RFC3339Nano) }

// previewCancel serves the preview that precedes a bulk cancellation.
func (s *site) previewCancel(req *request) error {
	jobFilter, err := req.readFilter()
	if err != nil {
		return err
	}
	if len(jobFilter.Errors) > 0 {
		return req.redirect(jobFilter.URL("activity"))
	}

	page := cancelPage{filter: jobFilter}
	page.Result, err = req.client.CancelMany(req.ctx(), notifyq.CancelParams{Filter: jobFilter.Params, DryRun: true})
	if err != nil {
		return err
	}

	req.render(http.StatusOK, "cancel", "Cancel "+page.Matched()+"?", page)
	return nil
}

// cancelMany cancels the jobs that the preview counted. The form carries the failure group, because the error of the
// job that identified it may have changed.
func (s *site) cancelMany(req *request) error {
	op, err := req.operation()
	if err != nil {
		return err
	}

	jobFilter := parseFilter(req.r.URL.Query())
	form := req.r.PostForm
	jobFilter.Params.Error = form.Get("group")
	jobFilter.Params.Cursor = form.Get("cursor")

	jobFilter.Params.Until, err = time.Parse(time.RFC3339Nano, form.Get("counted"))
	if err != nil {
		return errNotCounted
	}

	lacksGroup := jobFilter.Has("like") && jobFilter.Params.Error == ""
	if len(jobFilter.Errors) > 0 || lacksGroup {
		return errNotCounted
	}

	page := cancelPage{filter: jobFilter, Done: true}
	page.Result, err = req.client.CancelMany(req.ctx(), notifyq.CancelParams{Filter: jobFilter.Params, Operation: op})
	if err != nil {
		return err
	}

	s.shared.invalidate()
	req.render(http.StatusOK, "cancel", page.affected()+" cancelled", page)
	return nil
}
