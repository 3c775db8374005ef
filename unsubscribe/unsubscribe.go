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
	"github.com/notifyq/notifyq/internal/base/locale"
	"github.com/notifyq/notifyq/internal/policy/optout"
	"github.com/notifyq/notifyq/internal/server/httpserver"
	"github.com/notifyq/notifyq/internal/server/linkpage"
	"github.com/notifyq/notifyq/templates"
)

const (
	timeout = 5 * time.Second
	// maxConnections keeps link scanners from taking the whole pool after a large mailing.
	maxConnections = 3
)

// Options configures a [Handler]. The zero value is ready to use.
type Options struct {
	// Describe returns the text that follows "Unsubscribe from", such as "the weekly newsletter". If it is nil or returns
	// "", the page uses the category and channel, as in "marketing emails". The text is the same in every language.
	Describe func(notifyq.Subscription) string

	// Logger receives database errors. The default is slog.Default().
	Logger *slog.Logger

	// Templates supplies the tenant's brand, the default locale and the files messages.LOCALE.json, which change the page's words
	// or add languages. Without it, the page is in English, German, French or Spanish, as the browser prefers.
	Templates *templates.Set

	// SenderName returns the name of the application or tenant, which heads the page as plain text. It is called concurrently,
	// for each request with a valid link. If it is nil or returns "", the page shows the name of the brand, if any.
	SenderName func(ctx context.Context, tenant string) string
}

// Handler returns a handler that reads a token from the last path segment. GET and HEAD change nothing, because mail
// filters open links. POST unsubscribes, or resubscribes if the form has action=undo.
//
// A POST has at most 8 KiB. If a user's preference still stops the address after an undo, the page says so.
// The link of a tenant that has moved to another database gets 410.
//
// For a page of your own design, write a handler that calls Subscription, Unsubscribe and Resubscribe on
// [notifyq.Client.Suppressions]. Prepare hooks and custom providers receive the link as Delivery.UnsubscribeURL.
func Handler(client *notifyq.Client, o Options) http.Handler {
	o.Logger = cmp.Or(o.Logger, slog.Default())
	return &handler{
		suppressions: client.Suppressions(),
		options:      o,
		senders:      linkpage.Senders{Name: o.SenderName, Templates: o.Templates},
		connections:  semaphore.NewWeighted(maxConnections),
	}
}

type handler struct {
	suppressions notifyq.Suppressions
	options      Options
	senders      linkpage.Senders
	connections  *semaphore.Weighted
}

func (h *handler) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	var catalogue *locale.Catalogue
	var defaultLocale string
	if set := h.options.Templates; set != nil {
		catalogue, defaultLocale = locale.Of(set)
	}

	p := h.respond(w, r)
	p.Words = catalogue.Page("", r.Header.Get("Accept-Language"), defaultLocale)
	if p.status == http.StatusOK {
		p.Name = h.describe(p.subscription, p.Words)
		p.Sender = h.senders.For(r.Context(), p.subscription.Tenant, p.form)
	}

	p.write(w)
}

func (h *handler) respond(w http.ResponseWriter, r *http.Request) page {
	switch r.Method {
	case http.MethodGet, http.MethodHead:
		return h.applyAction(r, h.suppressions.Subscription, confirmPage, unsubscribedPage)
	case http.MethodPost:
		return h.handlePost(w, r)
	default:
		return errorPage(http.StatusMethodNotAllowed)
	}
}

func (h *handler) handlePost(w http.ResponseWriter, r *http.Request) page {
	body, err := httpserver.ReadSmallBody(w, r)
	if broken, ok := errors.AsType[*httpserver.BodyError](err); ok && broken.Status == http.StatusRequestEntityTooLarge {
		return errorPage(http.StatusRequestEntityTooLarge)
	}
	if err != nil {
		return errorPage(http.StatusBadRequest)
	}

	// Mail clients encode the one-click body in several ways, so every other body unsubscribes. Middleware may already
	// have consumed the form.
	form, _ := url.ParseQuery(string(body))
	if form.Get("action") == "" && r.PostForm != nil {
		form = r.PostForm
	}

	var p page
	if form.Get("action") == "undo" {
		p = h.applyAction(r, h.suppressions.Resubscribe, undonePage, keptPage)
	} else {
		p = h.applyAction(r, h.suppressions.Unsubscribe, confirmPage, unsubscribedPage)
	}

	p.form = form
	return p
}

// applyAction applies an action to the request's token, and returns the page for the resulting state.
func (h *handler) applyAction(
	r *http.Request,
	action func(context.Context, string) (notifyq.Subscription, error),
	subscribed, unsubscribed page,
) page {
	ctx, cancel := context.WithTimeout(r.Context(), timeout)
	defer cancel()

	if err := h.connections.Acquire(ctx, 1); err != nil {
		return errorPage(http.StatusServiceUnavailable)
	}
	defer h.connections.Release(1)

	token := strings.TrimRight(path.Base(r.URL.Path), ".,;:!)]> ") // links in plain text pick up punctuation
	s, err := action(ctx, token)
	if errors.Is(err, notifyq.ErrNotFound) {
		return errorPage(http.StatusNotFound)
	}
	if errors.Is(err, notifyq.ErrTenantMoved) {
		return errorPage(http.StatusGone)
	}
	if err != nil {
		if r.Context().Err() == nil {
			h.options.Logger.ErrorContext(ctx, "unsubscribe.failed", "error", err)
		}
		return errorPage(http.StatusServiceUnavailable)
	}

	if s.Unsubscribed {
		return unsubscribed.withSubscription(s)
	}

	return subscribed.withSubscription(s)
}

func (h *handler) describe(s notifyq.Subscription, words locale.Page) string {
	if h.options.Describe != nil {
		if text := h.options.Describe(s); text != "" {
			return text
		}
	}

	category := words.Text("category." + s.Category)
	if category == "" {
		category = strings.NewReplacer("_", " ", "-", " ", ".", " ").Replace(s.Category)
	}

	switch s.Channel {
	case notifyq.ChannelEmail:
		return words.Text("name.email", "category", category)
	case notifyq.ChannelSMS:
		return words.Text("name.sms", "category", category)
	default:
		return words.Text("name.other", "category", category)
	}
}

// Escape makes text safe to include in a notification that has unsubscribe links. Otherwise, a user who writes
// {{unsubscribe_url}} into an image's URL would receive each reader's link. It inserts an invisible character into the
// placeholder's name, and changes nothing else. Call it after any step that decodes text, such as rendering Markdown.
func Escape(text string) string { return optout.Escape(text) }
