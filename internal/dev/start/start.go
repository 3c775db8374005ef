// Package start serves the start page of -dev mode.
//
// The handler only reads. The page's buttons call the HTTP API from the browser, so the API's own rules for keys, origins and
// hosts protect every write.
package start

import (
	"bytes"
	"context"
	"crypto/rand"
	_ "embed"
	"errors"
	"html/template"
	"net/http"
	"sync"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/dev/inbox"
	"github.com/notifyq/notifyq/internal/server/mailpreview"
	"github.com/notifyq/notifyq/templates"
	"github.com/notifyq/notifyq/users"
)

//go:embed page.html
var pageSource string

var pageTemplate = sync.OnceValue(func() *template.Template {
	return template.Must(template.New("start").Parse(pageSource + inbox.Design))
})

// Page is the handler of the start page.
type Page struct {
	// BaseURL is the server's address in the curl commands.
	BaseURL string

	// NoSamples says what the samples need. If it is set, the page has only links.
	NoSamples string

	// These select the links.
	Preview bool
	Console bool
	Docs    bool

	Inbox     *inbox.Inbox
	Client    *notifyq.Client
	Users     *users.Client  // nil without USERS
	Templates *templates.Set // nil without TEMPLATES_DIR
}

// view is the data of page.html.
type view struct {
	*Page
	Nonce        string
	NeedsKey     bool
	OwnTemplates bool
	Mistakes     []string // of the templates that do not load
	Plan         plan
	Code         code

	// These are empty until the samples' user exists.
	Token          string
	PreferencesURL string

	// Each is nil until the mock provider has accepted such a mail.
	Mention, Digest, Bounce *sent
}

// sent is a sample's mail and job.
type sent struct {
	Mail mailpreview.Mail
	Job  notifyq.Job
}

// ServeHTTP serves the page without authenticating the caller.
func (p *Page) ServeHTTP(w http.ResponseWriter, r *http.Request) {
	v := view{Page: p, Nonce: rand.Text(), NeedsKey: r.Header.Get("Authorization") != ""}
	inbox.SetHeaders(w.Header(), v.Nonce)
	if p.Templates != nil {
		v.Mistakes = core.Of(p.Templates).Mistakes()
	}

	if p.NoSamples == "" {
		if err := v.loadSamples(r.Context()); err != nil {
			http.Error(w, "The samples cannot be read from the database.", http.StatusServiceUnavailable)
			return
		}
	}

	var body bytes.Buffer
	if err := pageTemplate().Execute(&body, v); err != nil {
		http.Error(w, "cannot render the start page: "+err.Error(), http.StatusInternalServerError)
		return
	}

	w.Header().Set("Content-Type", "text/html; charset=utf-8")
	_, _ = body.WriteTo(w)
}

// loadSamples adds what earlier clicks have left, so that a reload keeps it.
func (v *view) loadSamples(ctx context.Context) error {
	v.Plan = newPlan()
	v.OwnTemplates = UsesOwn(v.Templates)

	var err error
	if v.Mention, err = v.latest(ctx, mentionCategory, Reader); err != nil {
		return err
	}
	if v.Digest, err = v.latest(ctx, digestCategory, Reader); err != nil {
		return err
	}
	if v.Bounce, err = v.latest(ctx, mentionCategory, bouncer); err != nil {
		return err
	}

	if v.Mention != nil {
		// The key is unused, so the code sends another mention. It changes only when one has arrived.
		id := v.Mention.Job.ID.String()
		v.Code = newCode(v.BaseURL, "mention-"+id[len(id)-8:], v.NeedsKey)
	}

	return v.loadReader(ctx)
}

// latest returns the newest mail of a category and user, or nil.
func (p *Page) latest(ctx context.Context, category, user string) (*sent, error) {
	delivery, found := p.Inbox.Find(func(d notifyq.Delivery) bool {
		return d.Tenant == "" && d.Channel == notifyq.ChannelEmail && d.Category == category && d.User == user
	})
	if !found {
		return nil, nil
	}

	job, err := p.Client.Get(ctx, delivery.Key)
	if errors.Is(err, notifyq.ErrNotFound) { // it was purged
		return nil, nil
	}
	if err != nil {
		return nil, err
	}

	mail, _ := mailpreview.Parse(delivery.Payload) // the preview explains an invalid mail
	return &sent{Mail: mail, Job: job}, nil
}

func (v *view) loadReader(ctx context.Context) error {
	_, err := v.Users.Get(ctx, Reader)
	if errors.Is(err, notifyq.ErrNotFound) {
		return nil
	}
	if err != nil {
		return err
	}

	if v.Token, err = v.Users.Token(ctx, Reader, time.Hour); err != nil {
		return err
	}

	v.PreferencesURL, err = v.Users.PreferencesURL(ctx, Reader)
	return err
}
