// Package devdb provides a PostgreSQL server for demos, -dev and tests.
//
// Start uses the first available option: the existing server at Config.URL; a private loopback cluster, started from
// installed binaries in a temporary directory; each of Config.Fallbacks, such as a container; or a private cluster from
// binaries that it downloads once. These environment variables control the download:
//
//	NOTIFYQ_POSTGRES_MIRROR    a Maven repository to use instead of Maven Central
//	NOTIFYQ_POSTGRES_CACHE     the directory for the binaries, instead of notifyq/postgresql in the cache directory
//	NOTIFYQ_POSTGRES_DOWNLOAD  "always" ignores installed binaries and Config.Fallbacks
//
// Stop shuts down the server that Start created and deletes its data. If this process is killed, the next Start in any
// process removes the directory. On Linux the server exits with this process; elsewhere it exits within a minute of
// that removal.
package devdb

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"os"
	"strings"
	"sync"
)

// ErrNotOurs is returned by Shutdown, Crash, Start and Restart for a server that was not started from local binaries.
var ErrNotOurs = errors.New("devdb: only a server started from local binaries can be stopped and restarted")

// Config selects the source of the database. The zero value is a private cluster from installed or downloaded
// binaries.
type Config struct {
	// URL optionally names an existing server, which is used unchanged.
	URL string

	// Fast trades crash safety for speed: fsync, synchronous_commit and full_page_writes are
	// off. An immediate stop may then lose the last commits, too, unless Settings turns synchronous_commit on again.
	// The result of initdb is cached in the user's cache directory, under notifyq/initdb. If installed binaries
	// fail, nothing is downloaded, so that the failure is not hidden. For tests only.
	Fast bool

	// Settings are server settings such as max_connections. They override those of Fast.
	Settings map[string]string

	// Fallbacks are tried in their order when no local binaries work.
	Fallbacks []Fallback

	// Dir is the parent of the cluster's temporary directory; empty means the system default. It must be accessible to
	// the user that the server runs as.
	Dir string

	// Log records what was started. Nil disables logging.
	Log *slog.Logger

	// binaries overrides the search for binaries, so that tests can simulate having none.
	binaries func(context.Context) []string

	// download overrides the download in tests.
	download func(context.Context) (string, error)

	// cache overrides the user's cache directory in tests.
	cache string

	// pgCtl makes tests start the server as on Windows.
	pgCtl bool
}

// Fallback is an alternative source of a database.
type Fallback struct {
	// Name identifies the fallback in errors.
	Name string

	// Start returns a superuser connection URL and a function that stops the server.
	Start func(context.Context) (url string, stop func() error, err error)
}

func (f Fallback) start(ctx context.Context, cfg Config) (*Server, error) {
	url, stop, err := f.Start(ctx)
	if err != nil {
		return nil, err
	}
	cfg.Log.InfoContext(ctx, "started a temporary PostgreSQL server", "from", f.Name)
	return &Server{url: url, stop: stop}, nil
}

// Server is a PostgreSQL that is ready for connections. Its methods may be called concurrently.
type Server struct {
	url     string
	cluster *cluster // nil if it did not come from local binaries

	once    sync.Once
	stop    func() error
	stopErr error
}

// Start returns a ready server, or an error that lists what was tried. Cancelling ctx aborts startup but does not stop a
// server that has started.
func Start(ctx context.Context, cfg Config) (*Server, error) {
	if cfg.URL != "" {
		return &Server{url: cfg.URL, stop: func() error { return nil }}, nil
	}

	cfg, err := cfg.withDefaults()
	if err != nil {
		return nil, err
	}

	removeStale(cfg.Dir, cfg.Log)
	var tried attempts
	installed := cfg.binaries(ctx)
	if s := startLocal(ctx, cfg, installed, &tried); s != nil {
		return s, nil
	}

	for _, f := range cfg.Fallbacks {
		if ctx.Err() != nil {
			break
		}

		s, err := f.start(ctx, cfg)
		if err == nil {
			return s, nil
		}
		tried.add(f.Name, err)
	}

	mayDownload := len(installed) == 0 || !cfg.Fast
	if mayDownload && ctx.Err() == nil {
		s, err := startDownloaded(ctx, cfg)
		if err == nil {
			return s, nil
		}
		tried.add("download", err)
	}

	if err := ctx.Err(); err != nil {
		tried.add("start", err)
	}

	return nil, tried.error()
}

func (cfg Config) withDefaults() (Config, error) {
	if cfg.Log == nil {
		cfg.Log = slog.New(slog.DiscardHandler)
	}
	if cfg.download == nil {
		cfg.download = downloadBinaries
	}

	if cfg.binaries != nil {
		return cfg, nil
	}

	switch os.Getenv(downloadVariable) {
	case "":
		cfg.binaries = localBinaries
	case "always":
		cfg.binaries = func(context.Context) []string { return nil }
		cfg.Fallbacks = nil
	default:
		return cfg, errors.New("devdb: " + downloadVariable + ` must be empty or "always"`)
	}
	return cfg, nil
}

func startDownloaded(ctx context.Context, cfg Config) (*Server, error) {
	bin, err := cfg.download(ctx)
	if err != nil {
		return nil, err
	}

	s, err := startCluster(ctx, bin, cfg)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", bin, err)
	}
	return s, nil
}

func startLocal(ctx context.Context, cfg Config, folders []string, tried *attempts) *Server {
	if len(folders) == 0 && os.Getenv(downloadVariable) == "" {
		tried.add("local binaries", errors.New("initdb and postgres not found on PATH, in "+
			strings.Join(binaryGlobs(), " or ")+", or in pg_config --bindir"))
	}

	for _, bin := range folders {
		if ctx.Err() != nil {
			return nil
		}

		s, err := startCluster(ctx, bin, cfg)
		if err == nil {
			return s
		}
		tried.add(bin, err)
	}

	return nil
}

func startCluster(ctx context.Context, bin string, cfg Config) (*Server, error) {
	c, err := newCluster(ctx, bin, cfg)
	if err != nil {
		return nil, err
	}
	cfg.Log.InfoContext(ctx, "started a temporary PostgreSQL server", "from", bin, "port", c.port)
	return &Server{url: c.url(), cluster: c, stop: c.remove}, nil
}

// URL is a superuser's connection string. It holds the password.
func (s *Server) URL() string { return s.url }

// Stop stops the server and removes its data. Later calls return the first call's result.
func (s *Server) Stop() error {
	s.once.Do(func() { s.stopErr = s.stop() })
	return s.stopErr
}

// Shutdown stops the server cleanly, closing its connections, and keeps committed data for Start. It does nothing if the
// server is down.
func (s *Server) Shutdown() error {
	if s.cluster == nil {
		return ErrNotOurs
	}
	return s.cluster.halt(fastShutdown)
}

// Crash stops the server as if it had been killed, so Start must run crash recovery. It does nothing if the server is
// down.
func (s *Server) Crash() error {
	if s.cluster == nil {
		return ErrNotOurs
	}
	return s.cluster.halt(immediateShutdown)
}

// Start restarts a stopped server on the same port with the same data. It does nothing if the server is running.
func (s *Server) Start(ctx context.Context) error {
	if s.cluster == nil {
		return ErrNotOurs
	}
	return s.cluster.start(ctx)
}

// Restart is Shutdown and Start.
func (s *Server) Restart(ctx context.Context) error {
	if err := s.Shutdown(); err != nil {
		return err
	}
	return s.Start(ctx)
}

// attempts collects the error of each failed attempt.
type attempts []error

func (a *attempts) add(what string, err error) { *a = append(*a, fmt.Errorf("%s: %w", what, err)) }

func (a *attempts) error() error {
	return fmt.Errorf("devdb: no PostgreSQL server is available; provide a database URL or install PostgreSQL. Tried:\n%w",
		errors.Join(*a...))
}
