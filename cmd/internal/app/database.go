package app

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/internal/base/secretfile"
	"github.com/notifyq/notifyq/internal/postgres/dbpool"
	"github.com/notifyq/notifyq/internal/postgres/dsn"
)

// closeTimeout limits how long an unresponsive server can delay exit.
const closeTimeout = time.Second

// databaseURL is a connection string and its origin.
type databaseURL struct {
	setting string
	text    string // as at startup
	file    string // empty unless the text can be read again
	schema  string
}

func primaryURL(s settings.Settings) databaseURL {
	return databaseURL{setting: "DATABASE_URL", text: s.DatabaseURL, file: s.DatabaseURLFile, schema: s.DatabaseSchema}
}

func replicaURL(s settings.Settings) databaseURL {
	return databaseURL{setting: "DATABASE_READ_URL", text: s.DatabaseReadURL, file: s.DatabaseReadURLFile, schema: s.DatabaseSchema}
}

// changeDetector returns a function that reports whether the file has changed since its last call, or nil without a file.
func (u databaseURL) changeDetector() func() bool {
	if u.file == "" {
		return nil
	}

	last := u.text
	return func() bool {
		text, err := secretfile.Read(u.file)
		if err != nil {
			return false // the next login logs it
		}
		if text == last {
			return false
		}

		last = text
		return true
	}
}

// openPool creates a pool without connecting. Its errors never include the URL.
func openPool(ctx context.Context, url databaseURL, size int, name string, log *slog.Logger) (*pgxpool.Pool, error) {
	cfg, err := dsn.Parse(url.text)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", url.setting, err)
	}

	// Workers, listeners, health checks and migrations copy this hook for their own connections.
	cfg.BeforeConnect = newCredentials(url, cfg.ConnConfig, log).apply

	cfg.MaxConns = int32(size)
	cfg.MinConns = min(cfg.MinConns, cfg.MaxConns)
	cfg.MinIdleConns = min(cfg.MinIdleConns, cfg.MaxConns)
	notifyq.TendPool(cfg)

	if cfg.ConnConfig.RuntimeParams["application_name"] == "" {
		cfg.ConnConfig.RuntimeParams["application_name"] = name // for pg_stat_activity
	}

	dbpool.FollowUser(cfg, url.changeDetector(), url.schema)

	pool, err := pgxpool.NewWithConfig(context.WithoutCancel(ctx), cfg)
	if err != nil {
		return nil, errors.New(url.setting + ": cannot create a connection pool")
	}
	return pool, nil
}

// closePools stops waiting after closeTimeout, because pgx waits up to 15 s for each unresponsive connection.
func closePools(pools ...*pgxpool.Pool) {
	var closing sync.WaitGroup
	for _, pool := range pools {
		closing.Go(pool.Close)
	}
	dbpool.Within(closeTimeout, closing.Wait)
}
