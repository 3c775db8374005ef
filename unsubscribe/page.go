package unsubscribe

import (
	_ "embed"
	"html/template"
	"net/http"
	"sync"

	"github.com/notifyq/notifyq/internal/base/locale"
	"github.com/notifyq/notifyq/internal/operate/suppressions"
	"github.com/notifyq/notifyq/internal/server/linkpage"
)

//go:embed page.html
var pageSource string

var pageTemplate = sync.OnceValue(func() *template.Template { return linkpage.Parse(pageSource) })

// page names its title and text by their keys in the catalogue.
type page struct {
	status int
	link   suppressions.LinkState
	Title  string
	Text   string
	Action string // the button, if there is one
	OptOut string // the value of linkpage.OptOutField
	Name   string // of the subscription
	Reason string // why it is blocked
	Sender linkpage.Sender
	Words  locale.Page
	Nonce  string
}

// statePage shows what is stored. undone means that the reader has just pressed Undo.
func statePage(link suppressions.LinkState, undone bool) page {
	p := page{status: http.StatusOK, link: link, Action: linkpage.Unsubscribe}
	switch {
	case link.Unsubscribed:
		p.Title = "page.unsubscribed.title"
		p.Text = "page.unsubscribed.text"
		p.Action = linkpage.Undo
		p.OptOut = linkpage.OptOutValue(link.Category, link.OptedOutAt)
	case undone:
		p.Title = "page.subscribed.title"
		p.Text = "page.undone.text"
	default:
		p.Title = "page.confirm.title"
		p.Text = "page.confirm.text"
	}
	return p
}

// stalePage has no button, because the second click of a double click would reverse the opt-out that it has kept.
func stalePage(link suppressions.LinkState) page {
	p := page{link: link, Title: "page.unsubscribed.title", Text: "page.stale.undo"}
	if link.Blocked != "" {
		p = blockedPage(link)
	}

	p.status = http.StatusConflict
	return p
}

func keptPage(link suppressions.LinkState) page {
	return page{status: http.StatusOK, link: link, Title: "page.unsubscribed.title", Text: "page.kept.text"}
}

func requiredPage(link suppressions.LinkState) page {
	return page{status: http.StatusOK, link: link, Title: "page.required.title", Text: "page.required.text"}
}

func blockedPage(link suppressions.LinkState) page {
	return page{status: http.StatusOK, link: link, Title: "page.blocked.title", Text: "page.blocked.text"}
}

func errorPage(status int) page {
	switch status {
	case http.StatusNotFound, http.StatusGone:
		return page{status: status, Title: "error.link.title", Text: "error.link.text"}
	case http.StatusInternalServerError, http.StatusServiceUnavailable:
		return page{status: status, Title: "error.server.title", Text: "error.server.text"}
	}
	return page{status: status, Title: "error.request.title", Text: "error.request.text"}
}

// withRetry offers the form that has failed again, with what it first showed.
func (p page) withRetry(submitted linkpage.Form) page {
	p.Text = "error.server.form"
	p.Action = linkpage.Unsubscribe
	if submitted.Action() == linkpage.Undo {
		p.Action = linkpage.Undo
		p.OptOut = submitted.Get(linkpage.OptOutField)
	}
	return p
}

func (p page) write(w http.ResponseWriter) {
	w.Header().Set("Allow", "GET, HEAD, POST")
	p.Nonce = linkpage.WriteHeader(w, p.status, p.Sender)
	_ = pageTemplate().Execute(w, p) // fails only if the client has disconnected
}
