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
	// maxExplained limits the Explain queries per page of results.
	maxExplained = 10
)

// found holds search results.
type found struct {
	Query string // the search term
	ByKey bool
	Jobs  []foundJob
	Next  string // the cursor of the next page
	Paged bool   // true after the first page
}

type foundJob struct {
	notifyq.Job
	Why part[[]notifyq.Cause] // set only for unfinished jobs
}

// searchForm serves the empty form. Searches use POST to keep personal data out of URLs.
func (s *site) searchForm(req *request) error {
	req.render(http.StatusOK, "find", "Find a notification", nil)
	return nil
}

// find searches by job ID, idempotency key or recipient.
func (s *site) find(req *request) error {
	if err := req.form(); err != nil {
		return err
	}
	f := found{Query: strings.TrimSpace(req.r.PostForm.Get("q")), Paged: req.r.PostForm.Get("cursor") != ""}
	if f.Query == "" {
		return s.searchForm(req)
	}
	if id, err := uuid.Parse(f.Query); err == nil {
		if _, err := req.client.Get(req.ctx(), id); err == nil {
			return req.redirect("jobs/" + id.String())
		}
	}
	jobs, err := f.search(req)
	if err != nil {
		return err
	}
	if len(jobs) == 1 && !f.Paged && f.Next == "" {
		return req.redirect("jobs/" + jobs[0].ID.String())
	}
	f.Jobs = explainSome(req, jobs)
	req.w.Header().Set("Cache-Control", "private, max-age=0") // lets the Back button work without resubmitting
	req.render(http.StatusOK, "find", "Find a notification", f)
	return nil
}

// search tries the idempotency key first, because it matches at most one job per tenant.
func (f *found) search(req *request) ([]notifyq.Job, error) {
	if !f.Paged {
		jobs, err := req.client.ListByKey(req.ctx(), f.Query)
		if len(jobs) > 0 {
			f.ByKey = true
			return jobs[:min(len(jobs), perPage)], nil
		}
		if err != nil && !isInvalid(err) {
			return nil, err
		}
	}
	typed := f.Query
	page, err := f.list(req)
	for _, other := range address.Spellings(typed) {
		if f.Paged || err != nil || len(page.Jobs) > 0 {
			break
		}
		f.Query = other
		page, err = f.list(req)
	}
	if !f.Paged && (isInvalid(err) || err == nil && len(page.Jobs) == 0) { // fall back to a key prefix
		f.ByKey, f.Query = true, typed
		jobs, err := req.client.ListByKeyPrefix(req.ctx(), f.Query)
		if isInvalid(err) {
			return nil, nil
		}
		return jobs, err
	}
	f.Next = page.Next
	return page.Jobs, err
}

func (f *found) list(req *request) (notifyq.Page, error) {
	return req.client.List(req.ctx(), notifyq.ListParams{Recipient: f.Query, Limit: perPage, Cursor: req.r.PostForm.Get("cursor")})
}

// explainSome adds causes to the first maxExplained unfinished jobs.
func explainSome(req *request, jobs []notifyq.Job) []foundJob {
	all, g, asked := make([]foundJob, len(jobs)), newLoader(req.options.Logger), 0
	for i := range jobs {
		all[i].Job = jobs[i]
		if waits := jobs[i].Status == notifyq.StatusPending || jobs[i].Status == notifyq.StatusProcessing; !waits || asked == maxExplained {
			continue
		}
		asked++
		load(req.ctx(), g, &all[i].Why, func(ctx context.Context) ([]notifyq.Cause, error) {
			why, err := req.client.Explain(ctx, jobs[i].ID)
			return why.Causes, err
		})
	}
	_ = g.wait() // the causes are optional
	return all
}
