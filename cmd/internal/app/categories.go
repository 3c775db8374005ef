package app

import (
	"context"
	"errors"
	"log/slog"
	"sync/atomic"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/server/categoryjson"
	"github.com/notifyq/notifyq/templates"
)

const (
	// firstDeclareTimeout is short, because probes get no response during the first attempt.
	firstDeclareTimeout = 2 * time.Second
	declareTimeout      = time.Minute
	declareInterval     = time.Second
)

// declarer stores the entries of CATEGORIES_FILE. A nil declarer has nothing to do.
type declarer struct {
	file   *categoryjson.File
	client *notifyq.Client
	log    *slog.Logger

	stored    atomic.Bool
	lastError string // as logged
}

// newDeclarer reads and checks the file. Workers do not, because each may serve only some channels.
func (n *Node) newDeclarer() (*declarer, error) {
	s := n.cfg.Settings
	if !n.cfg.API || s.CategoriesFile == "" {
		return nil, nil
	}

	file, err := categoryjson.ReadFile(s.CategoriesFile, categoryServer(s, n.templates))
	if err != nil {
		return nil, err
	}
	return &declarer{file: file, client: n.client, log: n.log}, nil
}

func categoryServer(s settings.Settings, set *templates.Set) categoryjson.Server {
	return categoryjson.Server{
		Channels:  s.Channels,
		Templates: set,
		HasUsers:  s.Users,
		HasURL:    s.PublicURL != "",
	}
}

// checkCategoriesForDev checks the file early, because -dev listens and migrates before it creates its node.
func checkCategoriesForDev(s settings.Settings) error {
	if s.CategoriesFile == "" {
		return nil
	}

	set, err := loadTemplates(s, true, slog.New(slog.DiscardHandler))
	if err != nil {
		return err
	}

	server := categoryServer(s, set)
	server.HasURL = true // it defaults to the process's own address
	_, err = categoryjson.ReadFile(s.CategoriesFile, server)
	return err
}

// try stores the entries. It only logs an error that can pass, such as an outage or a missing migration.
func (d *declarer) try(ctx context.Context, timeout time.Duration) error {
	if d == nil {
		return nil
	}

	attemptCtx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()

	err := d.file.Store(attemptCtx, d.client)
	if err == nil {
		d.stored.Store(true)
		d.log.InfoContext(ctx, "categories.declared", "entries", len(d.file.Declarations))
		return nil
	}
	if _, ok := errors.AsType[*categoryjson.ConflictError](err); ok {
		return err
	}

	if text := safeErrorText(err); text != d.lastError && ctx.Err() == nil {
		d.lastError = text
		d.log.WarnContext(ctx, "categories.declare_failed", "error", text)
	}
	return nil
}

// retry calls try until the entries are stored, or ctx ends.
func (d *declarer) retry(ctx context.Context) error {
	for d != nil && !d.stored.Load() {
		timing.Sleep(ctx, declareInterval)
		if ctx.Err() != nil {
			return nil
		}

		if err := d.try(ctx, declareTimeout); err != nil {
			return err
		}
	}
	return nil
}
