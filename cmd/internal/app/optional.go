package app

import (
	"encoding/json"
	"fmt"
	"log/slog"
	"os"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/cmd/internal/provider"
	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/templates"
	"github.com/notifyq/notifyq/users"
)

// This file connects the optional packages users and templates to a node.

// newUsers returns nil without USERS.
func (n *Node) newUsers() (*users.Client, error) {
	s := n.cfg.Settings
	if !s.Users {
		return nil, nil
	}

	return users.New(n.pool, n.client, users.Config{
		URL:        s.PublicURL,
		Origins:    s.UsersOrigins,
		ShowKeys:   s.UsersShowKeys,
		Templates:  n.templates,
		Retention:  time.Duration(s.UsersRetentionDays) * day,
		SenderName: s.SenderName,
		TokenKeys:  s.UsersTokenKeys,
	})
}

// attachHooks adds the hooks of users and templates to a worker.
func (n *Node) attachHooks(cfg *notifyq.WorkerConfig) {
	switch {
	case n.users != nil:
		n.users.Attach(cfg) // it also renders templates
	case n.templates != nil:
		cfg.Prepare = n.templates.Prepare
	}
}

// loadTemplates returns nil without TEMPLATES_DIR. In development, it follows changes and accepts broken files.
func loadTemplates(s settings.Settings, development bool, log *slog.Logger) (*templates.Set, error) {
	dir := s.TemplatesDir
	if dir == "" {
		return nil, nil
	}

	if !isDir(dir) {
		return nil, fmt.Errorf("TEMPLATES_DIR: %s is not a readable directory", dir)
	}

	cfg := s.Templates()
	cfg.Reload = development
	core.Of(&cfg).AcceptsBroken = development
	cfg.Logger = log
	set, err := templates.New(cfg)
	if err != nil {
		return nil, fmt.Errorf("TEMPLATES_DIR: %w", err)
	}
	return set, nil
}

// TemplateMistakes describes the files that -dev could not load.
func (n *Node) TemplateMistakes() []string {
	if n.templates == nil {
		return nil
	}
	return core.Of(n.templates).Mistakes()
}

func isDir(path string) bool {
	info, err := os.Stat(path)
	return err == nil && info.IsDir()
}

// withChecks adds the providers' validators to cfg, and makes them see rendered payloads.
func (n *Node) withChecks(cfg notifyq.ClientConfig) notifyq.ClientConfig {
	cfg = provider.WithChecks(n.cfg.Settings.ForValidation(), cfg)
	if n.templates != nil {
		n.templates.Attach(&cfg)
		return cfg
	}

	// Without templates, refuse a payload that names one, unless the job's channel is not configured here.
	served := map[notifyq.Channel]bool{}
	for channel := range cfg.Payloads {
		served[channel] = true
	}

	core.Of(&cfg).Render = func(job notifyq.Notification, _ func(json.RawMessage) error, _ func(string)) (json.RawMessage, error) {
		if !store.EntryFor(served, job.Channel, job.User) {
			return job.Payload, nil
		}
		return nil, &notifyq.InvalidError{Field: "Payload", Rule: "names a template, but the API has no TEMPLATES_DIR"}
	}
	return cfg
}
