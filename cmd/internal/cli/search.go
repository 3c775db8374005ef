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

// filter is what POST /notifications/search takes. There a recipient stands in no log of a proxy.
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

// search hands over jobs, newest first, until there is none, or the limit is reached, or each returns false. A limit of 0 is none.
// It reports whether there are more. The filter's own limit is that of a page.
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
			return false, needs(err)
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

// found is the job that somebody means, and others that he may mean.
type found struct {
	job    *job
	by     filter // of the others
	given  string // what was typed, if the job has another spelling of it
	others []job
	more   bool // others than these
}

// maxOthers is how many others are looked at, to say how many there are.
const maxOthers = 100

// find takes what a customer gave: an id, an address or an idempotency key. Of several jobs it is the latest.
func (s *session) find(ctx context.Context, given string) (f found, err error) {
	given = strings.TrimSpace(given)
	what := "recipient or idempotency key"
	if isID(given) {
		f.job = &job{}
		_, err := s.get(ctx, "/notifications/"+given, f.job)
		if !hasStatus(err, http.StatusNotFound) { // it may be a key
			return f, err
		}
		what = "id, " + what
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
		if err != nil && !hasStatus(err, http.StatusBadRequest) { // too long for a key, say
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
		"It is spelt otherwise. An idempotency key has to be whole",
		"Nobody scheduled it: ask the service",
		"It ended so long ago that it was removed",
		"Your API key is bound to one tenant, and the job is another's",
	}}
}

// isID tells what is an id of a job, or may be one.
func isID(text string) bool {
	_, err := uuid.Parse(text)
	return err == nil && len(text) == len(uuid.UUID{}.String()) // it would also take braces, urn:uuid: and bare digits
}

// spelling says that a job was found which has not quite what was typed.
func (s *session) spelling(f *found) {
	if f.given != "" {
		s.say(foundUnder(f.by.Recipient, f.given))
	}
}

func foundUnder(recipient, given string) string {
	return "Found under " + recipient + ": there is none under " + given + "."
}

// one is the only argument of a command.
func one(args []string, what string) (string, error) {
	if whole, ok := word(strings.Join(args, " ")); ok && len(args) > 1 {
		return "", misused("give one %s. If that is one, put it in quotes: %s", what, whole)
	}
	if len(args) != 1 || strings.TrimSpace(args[0]) == "" {
		return "", misused("give one %s", what)
	}
	return args[0], nil
}
