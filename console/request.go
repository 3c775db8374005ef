package console

import (
	"bytes"
	"context"
	"encoding/base64"
	"net/http"
	"net/url"
	"strings"
	"sync"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/server/scheme"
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
}

func (req *request) ctx() context.Context { return req.r.Context() }

// root returns the relative URL of the console's root.
func (req *request) root() string {
	depth := strings.Count(strings.TrimPrefix(req.r.URL.Path, "/"), "/")
	if depth == 0 {
		return "./"
	}
	return strings.Repeat("../", depth)
}

// view is the data passed to every template.
type view struct {
	Title       string
	Name        string
	Root        string // relative URL of the console's root
	Section     string // the first segment of the path
	Navigation  []navGroup
	Viewer      Viewer
	SignOut     string
	Users       bool // the viewer can open users' pages
	NeedsReason bool // changes require a reason
	Notice      string
	Warning     string // the last action probably missed its target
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

// render writes a page. Page names appear in the console.page_broken log event, so they must not change.
func (req *request) render(status int, page, title string, data any) {
	section, _, _ := strings.Cut(strings.TrimPrefix(req.r.URL.Path, "/"), "/")
	shown := view{
		Title:       title,
		Name:        req.options.Name,
		Root:        req.root(),
		Section:     section,
		Viewer:      req.viewer,
		SignOut:     req.options.SignOut,
		NeedsReason: req.options.RequireReason,
		Notice:      notices[req.r.URL.Query().Get("done")],
		Now:         time.Now(),
		Data:        data,
		Submitted:   req.r.PostForm,
		Warning:     req.warning(),
		Users:       req.directory() != nil,
		Navigation:  req.navigation(),
		tagger:      sync.OnceValue(req.loadTagger),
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

// notices holds the confirmation messages. URLs carry only the key, so a crafted link cannot inject text.
var notices = map[string]string{
	"paused":            "Channel paused. Jobs that are already processing will finish.",
	"resumed":           "Channel resumed.",
	"cancelled":         "Job cancelled.",
	"redriven":          "Job redriven.",
	"due":               "The job is now due.",
	"started":           "Redrive started.",
	"redrive-paused":    "Redrive paused.",
	"redrive-resumed":   "Redrive resumed.",
	"redrive-cancelled": "Redrive cancelled. Jobs that were already requeued stay in the queue.",
	"group-paused":      "Group paused. Attempts that have already started will finish.",
	"group-resumed":     "Group resumed.",
	"group-held":        "The group stays paused, because an operator paused it in all tenants.",
	"group-finished":    "Nothing was cancelled, because the group has no unfinished jobs.",
	"group-cancelled":   "Group cancelled. Attempts that have already started will finish, but will not be retried.",
	"limits-saved":      "Limits saved.",
	"tenant-paused":     "Tenant paused. Attempts that have already started will finish.",
	"tenant-resumed":    "Tenant resumed.",
	"user-erased":       "User erased.",
	"suppressed":        "Address suppressed.",
	"unsuppressed":      "Suppression removed.",
	"enabled":           "Endpoint enabled. Its parked events were redriven.",
	"enabled-partly":    "Endpoint enabled. 10,000 parked events were redriven; any others are listed below.",
	"webhook-updated":   "Endpoint updated.",
	"webhook-disabled":  "Endpoint disabled.",
	"webhook-deleted":   "Endpoint deleted.",
	"webhook-tested":    "Test event queued.",
	"webhook-replayed":  "The deliveries will be resent.",
	"replayed-partly":   "1,000 deliveries will be resent. More are still parked.",
	"replayed-none":     "Nothing was resent, because no delivery is parked or the selected one is being sent.",
	"event-discarded":   "Event discarded.",
	"event-redriven":    "Event redriven.",
	"events-redriven":   "Events redriven (up to 1,000 at a time).",
}

// warningCookie carries a warning across the redirect that follows an action. In the URL, a crafted link could set the text.
const warningCookie = "notifyq_warning"

func (req *request) setWarningCookie(text string, maxAge int) {
	http.SetCookie(req.w, &http.Cookie{
		Name:     warningCookie,
		Value:    base64.RawURLEncoding.EncodeToString([]byte(text)),
		Path:     "/",
		MaxAge:   maxAge,
		HttpOnly: true,
		Secure:   scheme.IsHTTPS(req.r),
		SameSite: http.SameSiteStrictMode,
	})
}

// keepWarnings shows this request's warnings on the page to which it redirects.
func (req *request) keepWarnings() {
	if text := req.warnings(); text != "" {
		const maxAgeSeconds = 60
		req.setWarningCookie(text, maxAgeSeconds)
	}
}

// warning returns the warnings of this request, or else those of the action that redirected to it.
func (req *request) warning() string {
	if req.warnings == nil {
		return ""
	}

	if own := req.warnings(); own != "" {
		return own
	}
	if !req.r.URL.Query().Has("done") {
		return ""
	}

	cookie, err := req.r.Cookie(warningCookie)
	if err != nil {
		return ""
	}

	req.setWarningCookie("", -1)

	// A damaged cookie only shortens the warning, so the error is ignored.
	text, _ := base64.RawURLEncoding.DecodeString(cookie.Value)
	return string(text)
}

// redirectWithNotice redirects to a page that shows the given notice.
func (req *request) redirectWithNotice(to, notice string) error {
	req.keepWarnings()

	sign := "?"
	if strings.Contains(to, "?") {
		sign = "&"
	}

	return req.redirect(to + sign + "done=" + notice)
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
	return nil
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
