package app

import (
	"bytes"
	"context"
	"encoding/json"
	"io"
	"net/http"
	"path"
	"slices"
	"sync"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/cmd/internal/provider"
	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/internal/dev/inbox"
	"github.com/notifyq/notifyq/internal/dev/start"
	"github.com/notifyq/notifyq/internal/server/standalone"
	"github.com/notifyq/notifyq/internal/starter"
	"github.com/notifyq/notifyq/templates"
	"github.com/notifyq/notifyq/users"
)

// This file connects the start page of -dev to a node.
//
// The samples use the starter's templates, unless TEMPLATES_DIR can render them. The node's own clients must not have the
// starter: its layout would wrap digests of plain payloads, and a notice's extra would no longer be its whole payload. So a second
// API has the starter, and serves only the requests about samples.

// maxSampleBytes is the largest body that is searched for a sample's category.
const maxSampleBytes = 64 << 10

// NoSamples returns what the start page's samples need, or "" if they are available.
func NoSamples(s settings.Settings, temporaryDB bool) string {
	hasEmail := slices.Contains(s.Channels, notifyq.ChannelEmail)
	mocksEmail := slices.Equal(s.ProvidersOf(notifyq.ChannelEmail), []string{settings.ProviderMock})

	switch {
	case !temporaryDB:
		return "To send samples from this page, restart without DATABASE_URL. They need the temporary database."
	case !hasEmail || !mocksEmail:
		return "To send samples from this page, restart with the mock provider for the channel EMAIL."
	case !s.Users:
		return "To send samples from this page, restart with USERS=true."
	default:
		return ""
	}
}

func (n *Node) hasSamples() bool {
	return n.cfg.Inbox && NoSamples(n.cfg.Settings, n.cfg.TemporaryDB) == ""
}

// usesStarter reports whether the starter renders a category's messages. The answer follows changes in TEMPLATES_DIR.
func (n *Node) usesStarter(category string) bool {
	return start.IsSample(category) && !start.CanRender(n.templates)
}

var starterTemplates = sync.OnceValues(func() (*templates.Set, error) {
	return templates.New(templates.Config{FS: starter.FS})
})

// prepareSample is a Prepare hook that leaves all other jobs unchanged.
func (n *Node) prepareSample(ctx context.Context, d *notifyq.Delivery) error {
	if !n.usesStarter(d.Category) {
		return nil
	}

	set, err := starterTemplates()
	if err != nil {
		return err
	}
	return set.Prepare(ctx, d)
}

// devPages serves the start page and the preview.
func (n *Node) devPages(preview *inbox.Inbox) http.Handler {
	s := n.cfg.Settings
	mux := http.NewServeMux()
	mux.Handle("/inbox", preview)
	mux.Handle("/{$}", &start.Page{
		BaseURL:   n.cfg.BaseURL,
		NoSamples: NoSamples(s, n.cfg.TemporaryDB),
		Preview:   s.NamedBy(settings.ProviderMock) != "",
		Console:   s.Console,
		Docs:      s.Docs,
		Inbox:     preview,
		Client:    n.client,
		Users:     n.users,
		Templates: n.templates,
	})
	return mux
}

// routeSamples passes the requests that render a sample to the second API, and all others to api. cfg is api's configuration, so
// both have the same access rules.
func (n *Node) routeSamples(api http.Handler, cfg standalone.Config, preview *inbox.Inbox) http.Handler {
	starterAPI := sync.OnceValues(func() (http.Handler, error) { return n.newStarterAPI(cfg) })
	serve := func(w http.ResponseWriter, r *http.Request, category string) {
		if !n.usesStarter(category) {
			api.ServeHTTP(w, r)
			return
		}

		handler, err := starterAPI()
		if err != nil {
			http.Error(w, "cannot load the starter's templates: "+err.Error(), http.StatusInternalServerError)
			return
		}
		handler.ServeHTTP(w, r)
	}

	reveal := func(w http.ResponseWriter, r *http.Request) {
		delivery, _ := preview.Find(func(d notifyq.Delivery) bool { return d.Key.String() == r.PathValue("id") })
		serve(w, r, delivery.Category)
	}

	mux := http.NewServeMux()
	mux.HandleFunc("POST /notices", func(w http.ResponseWriter, r *http.Request) { serve(w, r, peekCategory(r)) })
	mux.HandleFunc("POST /notifications/{id}/reveal", reveal)
	mux.HandleFunc("POST /console/jobs/{id}/reveal", reveal)

	return http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		// The mux must not answer other requests itself, because the API has its own errors and never redirects.
		if _, pattern := mux.Handler(r); pattern == "" || path.Clean(r.URL.Path) != r.URL.Path {
			api.ServeHTTP(w, r)
			return
		}
		mux.ServeHTTP(w, r)
	})
}

// peekCategory returns a notice's category, or "". The body can be read again afterwards.
func peekCategory(r *http.Request) string {
	if r.ContentLength <= 0 || r.ContentLength > maxSampleBytes {
		return ""
	}

	body, _ := io.ReadAll(r.Body) // after an error, the API's own read fails too
	r.Body = io.NopCloser(io.MultiReader(bytes.NewReader(body), r.Body))

	var notice struct {
		Category string `json:"category"`
	}
	_ = json.Unmarshal(body, &notice) // the API reports invalid JSON
	return notice.Category
}

// newStarterAPI returns an API whose clients have the starter's templates.
func (n *Node) newStarterAPI(cfg standalone.Config) (http.Handler, error) {
	set, err := starterTemplates()
	if err != nil {
		return nil, err
	}

	clientConfig, err := n.clientConfig(nil)
	if err != nil {
		return nil, err
	}

	clientConfig = provider.WithChecks(n.cfg.Settings, clientConfig)
	set.Attach(&clientConfig)
	cfg.Client, err = notifyq.NewClient(n.pool, clientConfig)
	if err != nil {
		return nil, err
	}

	cfg.Users, err = users.New(n.pool, cfg.Client, n.usersConfig(set))
	if err != nil {
		return nil, err
	}
	return standalone.New(cfg)
}
