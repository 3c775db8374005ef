package cli

import (
	"cmp"
	"context"
	"net/http"
	"slices"
	"strings"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/intake/address"
)

// filter is the body of POST /notifications/search. Using POST keeps recipients out of proxy logs.
type filter struct {
	Recipient      string `json:"recipient,omitempty"`
	Status         string `json:"status,omitempty"`
	Channel        string `json:"channel,omitempty"`
	IdempotencyKey string `json:"idempotencyKey,omitempty"`
	Limit          int    `json:"limit,omitempty"`
	Cursor         string `json:"cursor,omitempty"`
}

// maxPage is the largest limit that the API takes.
const maxPage = 1000

// search calls each for up to limit jobs (0 for all), newest first, until each returns false. It reports whether more
// jobs match. f.Limit sets the page size.
func (s *session) search(ctx context.Context, f filter, limit int, each func(*job) bool) (more bool, err error) {
	size := cmp.Or(f.Limit, maxPage)
	for left := limit; ; {
		f.Limit = size
		if limit > 0 {
			f.Limit = min(left, size)
		}
		var page struct {
			Items      []job
			NextCursor string
		}
		if _, err := s.post(ctx, "/notifications/search", f, &page); err != nil {
			return false, explainMissingRoute(err)
		}
		for i := range page.Items {
			if !each(&page.Items[i]) {
				return true, nil
			}
		}
		f.Cursor = page.NextCursor // a page may be short before the end
		left -= len(page.Items)
		if f.Cursor == "" || (limit > 0 && left <= 0) {
			return f.Cursor != "", nil
		}
	}
}

// found holds the latest job that matches a search term, and the other matches.
type found struct {
	job    *job
	by     filter // the filter that matched
	given  string // the search term, if only a different spelling matched
	others []job
	more   bool // others is incomplete
}

// maxOthers limits how many matches are counted.
const maxOthers = 100

// find returns the latest job with the given ID, recipient or idempotency key.
func (s *session) find(ctx context.Context, given string) (f found, err error) {
	given = strings.TrimSpace(given)
	what := "recipient or idempotency key"
	if isID(given) {
		f.job = &job{}
		_, err := s.get(ctx, "/notifications/"+given, f.job)
		if !hasStatus(err, http.StatusNotFound) { // it may be a key
			return f, err
		}
		what = "ID, " + what
	}
	searches := []filter{{Recipient: given}, {IdempotencyKey: given}}
	for _, other := range address.Spellings(given) {
		searches = append(searches, filter{Recipient: other})
	}
	for i := range searches {
		f.by = searches[i]
		var jobs []job
		f.more, err = s.search(ctx, f.by, maxOthers, func(j *job) bool {
			jobs = append(jobs, *j)
			return true
		})
		if err != nil && !hasStatus(err, http.StatusBadRequest) { // a 400 means that the term is invalid for this filter
			return f, err
		}
		if len(jobs) > 0 {
			slices.SortStableFunc(jobs, func(a, b job) int { return b.CreatedAt.Compare(a.CreatedAt) })
			f.job, f.others = &jobs[0], jobs[1:]
			if i > 1 {
				f.given = given
			}
			return f, nil
		}
	}
	return f, &hinted{&failure{exitNotFound, "NOT FOUND: no job has the " + what + " " + given}, []string{
		"Check the spelling. An idempotency key must match in full",
		"The application may not have scheduled the notification",
		"The job may have been deleted after its retention period",
		"Your API key may be limited to a different tenant",
	}}
}

// isID reports whether text has the format of a job ID.
func isID(text string) bool {
	_, err := uuid.Parse(text)
	return err == nil && len(text) == len(uuid.UUID{}.String()) // it would also take braces, urn:uuid: and bare digits
}

// spelling prints a note if the job matched a different spelling of the search term.
func (s *session) spelling(f *found) {
	if f.given != "" {
		s.println(foundUnder(f.by.Recipient, f.given))
	}
}

func foundUnder(recipient, given string) string {
	return "No jobs found for " + given + ". Showing " + recipient + " instead."
}

// one returns a command's single argument.
func one(args []string, what string) (string, error) {
	if whole, ok := shellQuote(strings.Join(args, " ")); ok && len(args) > 1 {
		return "", usageError("expected one %s. Quote a value that contains spaces: %s", what, whole)
	}
	if len(args) != 1 || strings.TrimSpace(args[0]) == "" {
		return "", usageError("expected one %s", what)
	}
	return args[0], nil
}
