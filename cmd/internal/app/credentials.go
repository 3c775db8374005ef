package app

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"sync"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/notifyq/notifyq/internal/base/secretfile"
	"github.com/notifyq/notifyq/internal/postgres/dsn"
)

// credentials gives each new database connection the current user and password, so that they can rotate without a restart.
//
// It takes nothing else from the connection string. A new host or database would mix two databases in one pool, and a truncated
// string could drop sslmode. pgx itself reloads client certificates.
type credentials struct {
	url      databaseURL
	log      *slog.Logger
	servers  []string
	database string

	mu       sync.Mutex // held while reading, so that an older read cannot replace a newer one
	user     string
	password string
	problem  string // the last one logged; empty after a good read
}

func newCredentials(url databaseURL, initial *pgx.ConnConfig, log *slog.Logger) *credentials {
	return &credentials{
		url:      url,
		log:      log,
		servers:  serversOf(initial),
		database: databaseOf(initial),
		user:     initial.User,
		password: initial.Password,
	}
}

// apply is a pool's BeforeConnect hook. It never fails, because the last good credentials may still work.
func (c *credentials) apply(ctx context.Context, cfg *pgx.ConnConfig) error {
	c.mu.Lock()
	defer c.mu.Unlock()

	c.refresh(ctx)
	cfg.User = c.user
	cfg.Password = c.password
	return nil
}

func (c *credentials) refresh(ctx context.Context) {
	current, err := c.read()
	if err != nil {
		if err.Error() != c.problem {
			c.problem = err.Error()
			c.log.WarnContext(ctx, "database.credentials_kept", "setting", c.url.setting, "reason", c.problem)
		}
		return
	}

	changed := current.User != c.user || current.Password != c.password
	if changed || c.problem != "" {
		c.log.InfoContext(ctx, "database.credentials_loaded", "setting", c.url.setting)
	}

	c.user = current.User
	c.password = current.Password
	c.problem = ""
}

// read parses the connection string again, which also reads its passfile and service file. Its errors quote nothing.
func (c *credentials) read() (*pgx.ConnConfig, error) {
	text := c.url.text
	if c.url.file != "" {
		var err error
		text, err = secretfile.Read(c.url.file)
		if err != nil {
			return nil, err
		}
	}

	parsed, err := dsn.Parse(text)
	if err != nil {
		// The error may name a parameter, which in a damaged string could be part of the password.
		return nil, errors.New("the connection string is invalid, or names an unreadable file")
	}

	cfg := parsed.ConnConfig
	if !slices.Equal(serversOf(cfg), c.servers) || databaseOf(cfg) != c.database {
		return nil, errors.New("the host, port or database has changed, which requires a restart")
	}
	if cfg.Password == "" && c.password != "" {
		return nil, errors.New("the password is missing")
	}
	return cfg, nil
}

// serversOf returns the sorted addresses. pgx lists a server twice if it may try it with and without TLS.
func serversOf(cfg *pgx.ConnConfig) []string {
	_, first := pgconn.NetworkAddress(cfg.Host, cfg.Port)
	servers := []string{first}
	for _, fallback := range cfg.Fallbacks {
		_, address := pgconn.NetworkAddress(fallback.Host, fallback.Port)
		servers = append(servers, address)
	}

	slices.Sort(servers)
	return slices.Compact(servers)
}

// databaseOf applies PostgreSQL's default, with which another user also means another database.
func databaseOf(cfg *pgx.ConnConfig) string { return cmp.Or(cfg.Database, cfg.User) }
