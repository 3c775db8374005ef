package console

import (
	"context"
	"net/http"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/server/person"
)

// searchPage holds search results.
type searchPage struct {
	Query     string // the search term
	Jobs      jobRows
	Users     []userRow
	Entries   part[[]notifyq.Suppression] // of the term as an address
	Next      string                      // the cursor of the next page
	Paged     bool                        // newer jobs may match
	ScannedTo time.Time                   // set if the scan stopped before the page was full
}

// searchForm serves the empty form. Searches use POST to keep personal data out of URLs.
func (s *site) searchForm(req *request) error {
	req.render(http.StatusOK, "find", "Find a job", nil)
	return nil
}

// serveSearch searches by job ID, idempotency key, recipient, user or provider ID.
func (s *site) serveSearch(req *request) error {
	if err := req.form(); err != nil {
		return err
	}

	form := req.r.PostForm
	cursor := form.Get("cursor")
	results := searchPage{Query: strings.TrimSpace(form.Get("q")), Paged: isLaterPage(form)}
	if results.Query == "" {
		return s.searchForm(req)
	}

	page, err := req.listJobs(req.ctx(), notifyq.ListParams{Search: results.Query, Cursor: cursor}, cursor != "")
	invalidTerm := isInvalid(err) && cursor == "" // it matches no job
	if err != nil && !invalidTerm {
		return err
	}

	if cursor == "" {
		results.Users, _, err = req.findUsers(nil, person.ListParams{Search: results.Query})
		if err != nil {
			return err
		}
	}

	if cursor == "" {
		results.Entries = loadOne(req.ctx(), req.parts, func(ctx context.Context) ([]notifyq.Suppression, error) {
			entries, _, err := req.client.Suppressions().List(ctx, notifyq.SuppressionFilter{Address: results.Query}, 0, "")
			if isInvalid(err) { // the term is no address
				return nil, nil
			}
			return entries, err
		})
	}

	// Go straight to the only user or job that matches. A user's page shows her entries itself.
	if len(results.Users) == 1 && results.Users[0].ownsAll(page.Jobs) {
		return req.redirect(results.Users[0].URL())
	}
	singleJob := len(page.Jobs) == 1 && cursor == "" && page.Next == ""
	if singleJob && results.Users == nil && len(results.Entries.Value) == 0 {
		return req.redirect("jobs/" + page.Jobs[0].ID.String())
	}

	results.Jobs = req.rowsOf(page.Jobs)
	results.Next = page.Next
	results.ScannedTo = page.ScannedTo
	req.allowBack()
	req.render(http.StatusOK, "find", "Find a job", results)
	return nil
}

// allowBack lets the Back button show a posted search again. Browsers ignore Clear-Site-Data over plain HTTP, so the cached page
// also depends on the cookies, which change when the viewer signs out.
func (req *request) allowBack() {
	req.w.Header().Set("Cache-Control", "private, max-age=0")
	req.w.Header().Add("Vary", "Cookie, Authorization")
}
