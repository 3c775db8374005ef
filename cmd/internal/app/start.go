package app

import (
	"encoding/json"
	"net/http"
	"slices"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/dev/inbox"
	"github.com/notifyq/notifyq/internal/dev/start"
	"github.com/notifyq/notifyq/internal/starter"
	"github.com/notifyq/notifyq/templates"
)

// This file connects the start page of -dev to a node.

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

// newClientWithSamples returns a client that renders the samples with the starter, whenever TEMPLATES_DIR cannot render them.
// Other jobs must not get the starter: its layout would wrap digests of plain payloads, and a notice's extra would no longer be
// its whole payload.
func (n *Node) newClientWithSamples(cfg notifyq.ClientConfig) (*notifyq.Client, error) {
	set, err := templates.New(templates.Config{FS: starter.FS, Logger: n.log})
	if err != nil {
		return nil, err
	}

	var withStarter notifyq.ClientConfig
	set.Attach(&withStarter)
	starterStages := core.Of(&withStarter)

	stages := core.Of(&cfg)
	stages.SampleTemplates = func(category, user string) core.Templates {
		if start.IsSample(category, user) && !start.UsesOwn(n.templates) {
			return starterStages.Templates
		}
		return nil
	}

	render := stages.Render
	stages.Render = func(job notifyq.Notification, check func(json.RawMessage) error, warn func(string)) (json.RawMessage, error) {
		if stages.SampleTemplates(job.Category, "") != nil {
			return starterStages.Render(job, check, warn)
		}
		return render(job, check, warn)
	}

	return notifyq.NewClient(n.pool, cfg)
}

// devPages serves the start page and the preview.
func (n *Node) devPages(preview *inbox.Inbox) http.Handler {
	s := n.cfg.Settings
	noSamples := NoSamples(s, n.cfg.TemporaryDB)
	if noSamples == "" {
		preview.SampleUser = start.Reader
	}

	mux := http.NewServeMux()
	mux.Handle("/inbox", preview)
	mux.Handle("/{$}", &start.Page{
		BaseURL:   n.cfg.BaseURL,
		NoSamples: noSamples,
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
