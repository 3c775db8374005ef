package console

import (
	"bytes"
	"context"
	"errors"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/brand"
	"github.com/notifyq/notifyq/internal/server/form"
)

const (
	// pageTimeout limits a request, and partTimeout limits one optional section of a page.
	pageTimeout = 8 * time.Second
	partTimeout = 2 * time.Second
	// maxFormBytes is the maximum form size in bytes.
	maxFormBytes = 64 << 10
)

// request is an HTTP request with its viewer.
type request struct {
	*site
	backend // scoped to the viewer's tenant

	w      http.ResponseWriter
	r      *http.Request
	viewer Viewer

	// warnings returns the warnings of this request's actions. It is nil if the viewer was refused.
	warnings func() string
	// failure is the error of the action whose page is shown again.
	failure *pageError
}

func (req *request) ctx() context.Context { return req.r.Context() }

// root returns the relative URL of the console's root.
func (req *request) root() string {
	depth := strings.Count(strings.TrimPrefix(req.r.URL.EscapedPath(), "/"), "/")
	if depth == 0 {
		return "./"
	}
	return strings.Repeat("../", depth)
}

// view is the data passed to every template.
type view struct {
	Title       string
	Name        string
	Portal      *brand.Brand // nil in the console
	Words       stateWords
	Root        string // relative URL of the console's root
	Section     string // the first segment of the path
	Navigation  []navGroup
	Viewer      Viewer
	SignOut     string
	Users       bool        // the viewer can open users' pages
	NeedsReason bool        // changes require a reason
	Result      form.Result // of the last action
	Failure     *pageError  // of the posted form
	posted      *url.URL    // nil unless the request is a POST
	Now         time.Time
	Submitted   url.Values // the posted form
	Data        any        // specific to the page

	tagger func() tagger // loads on first use
}

// WithReason returns the view for a form that always requires a reason.
func (v view) WithReason() view {
	v.NeedsReason = true
	return v
}

// Posted reports whether the page answers a POST. Its URL is then the form's, so the script cannot refresh it.
func (v view) Posted() bool { return v.posted != nil }

// Failed reports whether the form with the given action was posted and has failed.
func (v view) Failed(action string) bool {
	if v.Failure == nil {
		return false
	}

	target, err := url.Parse("/" + action)
	if err != nil {
		return false
	}
	return target.Path == v.posted.Path && target.Query().Encode() == v.posted.Query().Encode()
}

// render writes a page. Page names appear in the console.page_broken log event, so they must not change.
func (req *request) render(status int, page, title string, data any) {
	section, _, _ := strings.Cut(strings.TrimPrefix(req.r.URL.Path, "/"), "/")
	shown := view{
		Title:       title,
		Name:        req.options.Name,
		Portal:      req.brand,
		Words:       deliveryWords,
		Root:        req.root(),
		Section:     section,
		Viewer:      req.viewer,
		SignOut:     req.options.SignOut,
		NeedsReason: req.options.RequireReason,
		Result:      req.result(),
		Failure:     req.failure,
		Now:         time.Now(),
		Data:        data,
		Submitted:   req.r.PostForm,
		Users:       req.directory() != nil,
		Navigation:  req.navigation(),
		tagger:      sync.OnceValue(req.loadTagger),
	}

	if req.r.Method == http.MethodPost {
		shown.posted = req.r.URL
	}
	if req.failure != nil {
		status = req.failure.status
	}

	var body bytes.Buffer
	if err := req.pages[page]().Execute(&body, shown); err != nil {
		req.options.Logger.Error("console.page_broken", "page", page, "error", err)
		http.Error(req.w, "The page could not be rendered. See the service logs for details.", http.StatusInternalServerError)
		return
	}

	req.w.Header().Set("Content-Type", "text/html; charset=utf-8")
	req.w.WriteHeader(status)

	if req.r.Method != http.MethodHead {
		_, _ = body.WriteTo(req.w)
	}
}

func (req *request) loadTagger() tagger {
	return loadOne(req.ctx(), req.parts, req.client.RecipientTagger)
}

// result returns the result of the action that redirected to this request, with the request's own warnings.
func (req *request) result() form.Result {
	if req.warnings == nil {
		return form.Result{}
	}

	result := form.TakeResult(req.w, req.r)
	if own := req.warnings(); !strings.Contains(result.Warning, own) {
		result.Warning = strings.TrimSpace(result.Warning + " " + own)
	}
	return result
}

// done ends an action that changed something. The given page shows the message once.
func (req *request) done(page, message string) error {
	form.Redirect(req.w, req.r, req.root()+page, form.Result{Text: message, Warning: req.warnings()})
	return nil
}

// unchanged is like done, for an action that changed nothing. Its message does not look like a success.
func (req *request) unchanged(page, message string) error {
	form.Redirect(req.w, req.r, req.root()+page, form.Result{Text: message, Warning: req.warnings(), Unchanged: true})
	return nil
}

// formAction returns the handler of a form on the given page. If act fails, the page is shown again with the error and the entries.
func formAction(page, act func(*request) error) func(*request) error {
	return requireOperator(withPage(page, act))
}

// withPage is like formAction, for a form that read-only viewers may submit too.
func withPage(page, act func(*request) error) func(*request) error {
	return func(req *request) error {
		err := act(req)
		if err == nil || errors.Is(err, context.Canceled) {
			return err
		}

		req.shared.invalidate() // the cause may be another process's change
		req.failure = req.explain(err)
		if page(req) != nil {
			return req.failure
		}
		return nil
	}
}

// redirect redirects to a console page. http.Redirect would make the URL absolute and lose the mount prefix.
func (req *request) redirect(to string) error {
	req.w.Header().Set("Location", req.root()+to)
	req.w.WriteHeader(http.StatusSeeOther)
	return nil
}

// form parses the request's form.
func (req *request) form() error {
	req.r.Body = http.MaxBytesReader(req.w, req.r.Body, maxFormBytes)
	if err := req.r.ParseForm(); err != nil {
		return &pageError{
			status: http.StatusBadRequest,
			title:  "Invalid form data",
			Do:     "Go back and submit the form again.",
		}
	}
	return req.trimTenants(req.r.PostForm)
}

// operation returns the actor and the submitted reason for a change.
func (req *request) operation() (notifyq.Operation, error) {
	if err := req.form(); err != nil {
		return notifyq.Operation{}, err
	}

	op := notifyq.Operation{Actor: req.viewer.Actor, Reason: strings.TrimSpace(req.r.PostForm.Get("reason"))}
	if op.Reason == "" && req.options.RequireReason {
		return op, errNoReason
	}
	return op, nil
}
