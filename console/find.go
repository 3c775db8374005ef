package console

import (
	"context"
	"net/http"
	"strings"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/intake/address"
)

const (
	// perPage is how many notifications a page lists.
	perPage = 25
	// explained is how many of them tell why they wait: each takes a look at the queue.
	explained = 10
)

// found is what a search found.
type found struct {
	Asked string // as it was typed
	ByKey bool
	Jobs  []foundJob
	Next  string // the cursor of the next page
	Paged bool   // this is not the first
}

type foundJob struct {
	notifyq.Job
	Why part[[]notifyq.Cause] // it is not done yet
}

// askFind has the form alone: what is looked for is personal, so it is in no address.
func (s *site) askFind(v *visit) error {
	v.show(http.StatusOK, "find", "Find a notification", nil)
	return nil
}

// find takes a recipient, an idempotency key or an id, whichever it is.
func (s *site) find(v *visit) error {
	if err := v.form(); err != nil {
		return err
	}
	f := found{Asked: strings.TrimSpace(v.r.PostForm.Get("q")), Paged: v.r.PostForm.Get("cursor") != ""}
	if f.Asked == "" {
		return s.askFind(v)
	}
	if id, err := uuid.Parse(f.Asked); err == nil {
		if _, err := v.client.Get(v.ctx(), id); err == nil {
			return v.lead("jobs/" + id.String())
		}
	}
	jobs, err := f.look(v)
	if err != nil {
		return err
	}
	if len(jobs) == 1 && !f.Paged && f.Next == "" {
		return v.lead("jobs/" + jobs[0].ID.String())
	}
	f.Jobs = explainSome(v, jobs)
	v.w.Header().Set("Cache-Control", "private, max-age=0") // who goes back to it would be asked to send the form again
	v.show(http.StatusOK, "find", "Find a notification", f)
	return nil
}

// look asks for the key first: it belongs to one notification, or to one of each tenant.
func (f *found) look(v *visit) ([]notifyq.Job, error) {
	if !f.Paged {
		jobs, err := v.client.ListByKey(v.ctx(), f.Asked)
		if len(jobs) > 0 {
			f.ByKey = true
			return jobs[:min(len(jobs), perPage)], nil
		}
		if err != nil && !isInvalid(err) {
			return nil, err
		}
	}
	typed := f.Asked
	page, err := f.list(v)
	for _, other := range address.Spellings(typed) {
		if f.Paged || err != nil || len(page.Jobs) > 0 {
			break
		}
		f.Asked = other
		page, err = f.list(v)
	}
	if !f.Paged && (isInvalid(err) || err == nil && len(page.Jobs) == 0) { // or it is the beginning of a key
		f.ByKey, f.Asked = true, typed
		jobs, err := v.client.ListByKeyPrefix(v.ctx(), f.Asked)
		if isInvalid(err) {
			return nil, nil
		}
		return jobs, err
	}
	f.Next = page.Next
	return page.Jobs, err
}

func (f *found) list(v *visit) (notifyq.Page, error) {
	return v.client.List(v.ctx(), notifyq.ListParams{Recipient: f.Asked, Limit: perPage, Cursor: v.r.PostForm.Get("cursor")})
}

// explainSome tells of the first that wait why they do.
func explainSome(v *visit, jobs []notifyq.Job) []foundJob {
	all, g, asked := make([]foundJob, len(jobs)), newGathering(v.options.Logger), 0
	for i := range jobs {
		all[i].Job = jobs[i]
		if waits := jobs[i].Status == notifyq.StatusPending || jobs[i].Status == notifyq.StatusProcessing; !waits || asked == explained {
			continue
		}
		asked++
		gather(v.ctx(), g, &all[i].Why, func(ctx context.Context) ([]notifyq.Cause, error) {
			why, err := v.client.Explain(ctx, jobs[i].ID)
			return why.Causes, err
		})
	}
	_ = g.wait() // the list stands without
	return all
}
