// Package unsubscribe serves unsubscribe links: the one-click requests of mailbox providers (RFC 8058), and a
// confirmation page with an undo button.
//
// Mount [Handler] at the path of notifyq.WorkerConfig.UnsubscribeURL:
//
//	mux.Handle("/unsubscribe/", unsubscribe.Handler(client, unsubscribe.Options{}))
//
// The link is the only credential. Do not put the handler behind authentication, CSRF protection or a redirect.
package unsubscribe

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net/http"
	"net/url"
	"path"
	"strings"
	"time"

	"golang.org/x/sync/semaphore"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/policy/optout"
	"github.com/notifyq/notifyq/internal/server/httpserver"
)

const (
	timeout = 5 * time.Second
	// maxConnections keeps link scanners from taking the whole pool after a large mailing.
	maxConnections = 3
)

// Options configures a [Handler]. The zero value is ready to use.
type Options struct {
	// Describe returns the text that follows "Unsubscribe from", such as "the weekly newsletter". If it is nil or returns
	// "", the page uses the category and channel, as in "marketing emails".
	Describe func(notifyq.Subscription) string
	// Logger receives database errors. The default is slog.Default().
	Logger *slog.Logger
}

// Handler returns a handler that reads a token from the last path segment. GET and HEAD change nothing, because mail
// filters open links. POST unsubscribes, or resubscribes if the form has action=undo.
func Handler(client *notifyq.Client, o Options) http.Handler {
	o.Logger = cmp.Or(o.Logger, slog.Default())
	return &handler{client.Suppressions(), o, semaphore.NewWeighted(maxConnections)}
}

type handler struct {
	list        notifyq.Suppressions
	options     Options
	connections *semaphore.Weighted
}

func (h *handler) ServeHTTP(w http.ResponseWriter, r *http.Request) { h.respond(w, r).write(w) }

func (h *handler) respond(w http.ResponseWriter, r *http.Request) page {
	switch r.Method {
	case http.MethodGet, http.MethodHead:
		return h.run(r, h.list.Subscription, confirmPage)
	case http.MethodPost:
	default:
		return errorPage(http.StatusMethodNotAllowed)
	}
	body, err := httpserver.ReadSmallBody(w, r)
	if broken, ok := errors.AsType[*httpserver.BodyError](err); ok && broken.Status == http.StatusRequestEntityTooLarge {
		return errorPage(http.StatusRequestEntityTooLarge)
	} else if err != nil {
		return errorPage(http.StatusBadRequest)
	}
	// Mail clients encode the one-click body in several ways, so every other body unsubscribes. Middleware may already
	// have consumed the form.
	if form, _ := url.ParseQuery(string(body)); cmp.Or(form.Get("action"), r.PostForm.Get("action")) == "undo" {
		return h.run(r, h.list.Resubscribe, undonePage)
	}
	return h.run(r, h.list.Unsubscribe, confirmPage)
}

// run applies an action to the request's token. subscribed is the page for a recipient who is subscribed afterwards.
func (h *handler) run(r *http.Request, action func(context.Context, string) (notifyq.Subscription, error), subscribed func(string) page) page {
	ctx, cancel := context.WithTimeout(r.Context(), timeout)
	defer cancel()
	if h.connections.Acquire(ctx, 1) != nil {
		return errorPage(http.StatusServiceUnavailable)
	}
	defer h.connections.Release(1)
	s, err := action(ctx, strings.TrimRight(path.Base(r.URL.Path), ".,;:!)]> ")) // links in plain text pick up punctuation
	switch {
	case errors.Is(err, notifyq.ErrNotFound):
		return errorPage(http.StatusNotFound)
	case err != nil:
		if r.Context().Err() == nil {
			h.options.Logger.ErrorContext(ctx, "unsubscribe.failed", "error", err)
		}
		return errorPage(http.StatusServiceUnavailable)
	case s.Unsubscribed:
		return unsubscribedPage(h.describe(s))
	}
	return subscribed(h.describe(s))
}

func (h *handler) describe(s notifyq.Subscription) (text string) {
	if h.options.Describe != nil {
		text = h.options.Describe(s)
	}
	nouns := map[notifyq.Channel]string{notifyq.ChannelEmail: "emails", notifyq.ChannelSMS: "text messages"}
	category := strings.NewReplacer("_", " ", "-", " ", ".", " ").Replace(s.Category)
	return cmp.Or(text, category+" "+cmp.Or(nouns[s.Channel], "notifications"))
}

// Escape makes text safe to include in a notification that has unsubscribe links. Otherwise, a user who writes
// {{unsubscribe_url}} into an image's URL would receive each reader's link. It inserts an invisible character into the
// placeholder's name, and changes nothing else. Call it after any step that decodes text, such as rendering Markdown.
func Escape(text string) string { return optout.Escape(text) }
