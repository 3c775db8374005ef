package unsubscribe

import (
	_ "embed"
	"html/template"
	"net/http"
	"sync"

	"github.com/notifyq/notifyq/internal/policy/optout"
)

//go:embed page.html
var pageSource string

var pageTemplate = sync.OnceValue(func() *template.Template { return template.Must(template.New("").Parse(pageSource)) })

type page struct {
	status      int
	Title, Text string
	Action      string // the button: "unsubscribe", "undo" or none
	Nonce       string
}

func confirmPage(subject string) page {
	return page{status: http.StatusOK, Title: "Unsubscribe from " + subject + "?", Text: "You can undo this afterwards.", Action: "unsubscribe"}
}

func unsubscribedPage(subject string) page {
	return page{status: http.StatusOK, Title: "You are unsubscribed", Text: "You will no longer receive " + subject + ".", Action: "undo"}
}

func undonePage(subject string) page {
	return page{status: http.StatusOK, Title: "You are subscribed again", Text: "We cancelled your request to stop " + subject + ".", Action: "unsubscribe"}
}

func errorPage(status int) page {
	switch status {
	case http.StatusNotFound:
		return page{status: status, Title: "This link is not valid", Text: "Check that you copied the whole link, or use the link in another message."}
	case http.StatusServiceUnavailable:
		return page{status: status, Title: "We could not complete your request", Text: "Please reload this page in a few minutes."}
	}
	return page{status: status, Title: "We could not read your request", Text: "Please open the link in your message again."}
}

func (p page) write(w http.ResponseWriter) {
	w.Header().Set("Allow", "GET, HEAD, POST")
	p.Nonce = optout.WritePageHeader(w, p.status)
	_ = pageTemplate().Execute(w, p) // fails only if the client has disconnected
}
