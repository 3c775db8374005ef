//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"net/url"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/dev/devdb"
)

const (
	role           = "notifyq" // the binaries' role; not a superuser, so it cannot use the reserved connections
	rolePassword   = "loopback-only"
	maxConnections = "200" // enough for ten workers
)

// server is the PostgreSQL primary and, in runs with failovers, its standby.
type server struct {
	db    *devdb.Server
	port  atomic.Uint32 // of db, for admin
	admin *pgxpool.Pool // bypasses the proxies
	mu    sync.Mutex    // serializes faults: a frozen backend would block a shutdown

	standby  *devdb.Server // the synchronous standby, or nil
	standbys int           // number of standbys created so far
	former   *devdb.Server // a primary that was replaced and may still run, or nil

	beforeRepair func() // optional; see sustain
}

// sustain lets a fault last for a duration, and then until beforeRepair returns.
func (s *server) sustain(ctx context.Context, duration time.Duration) {
	pause(ctx, duration)
	if s.beforeRepair != nil {
		s.beforeRepair()
	}
}

func startServer(ctx context.Context) (*server, error) {
	db, err := devdb.Start(ctx, devdb.Config{
		Fast: true,
		// An acknowledged commit must survive an immediate shutdown.
		Settings: map[string]string{
			"synchronous_commit":          "on",
			"max_connections":             maxConnections,
			"log_min_messages":            "warning",
			"wal_retrieve_retry_interval": "100ms", // a standby reconnects as soon as its primary is back
		},
	})
	if err != nil {
		return nil, err
	}

	cfg, err := pgxpool.ParseConfig(db.URL())
	if err != nil {
		return nil, errors.Join(err, db.Stop())
	}

	cfg.ConnConfig.RuntimeParams["application_name"] = "faults"
	cfg.MaxConns = 3 // as many as superuser_reserved_connections
	s := &server{db: db}
	s.port.Store(uint32(cfg.ConnConfig.Port))

	cfg.BeforeConnect = func(_ context.Context, c *pgx.ConnConfig) error {
		c.Port = uint16(s.port.Load())
		return nil
	}

	admin, err := pgxpool.NewWithConfig(ctx, cfg)
	if err != nil {
		return nil, errors.Join(err, db.Stop())
	}

	s.admin = admin
	_, err = admin.Exec(ctx, fmt.Sprintf(`create role %s login password '%s'`, role, rolePassword))
	if err == nil {
		_, err = admin.Exec(ctx, `grant create on database postgres to `+role)
	}
	if err != nil {
		s.close()
		return nil, err
	}
	return s, nil
}

func (s *server) close() {
	s.admin.Close()
	for _, db := range []*devdb.Server{s.former, s.standby, s.db} { // replicas before their upstream servers
		if db != nil {
			_ = db.Stop()
		}
	}
}

// address returns the primary's host and port.
func (s *server) address() string { return addressOf(s.db) }

func addressOf(db *devdb.Server) string {
	u, _ := url.Parse(db.URL())
	return u.Host
}

// urlAt returns the binaries' database URL for an address.
func urlAt(address string) string {
	host, port, _ := net.SplitHostPort(address)
	u := url.URL{
		Scheme:   "postgres",
		User:     url.UserPassword(role, rolePassword),
		Host:     net.JoinHostPort(host, port),
		Path:     "/postgres",
		RawQuery: "sslmode=disable&connect_timeout=5",
	}
	return u.String()
}

// backends returns the PIDs of the backends that serve the binaries, oldest first.
func (s *server) backends(ctx context.Context) ([]int, error) {
	rows, err := s.admin.Query(ctx, `
		select pid from pg_stat_activity where usename = $1 and backend_type = 'client backend' order by backend_start, pid`, role)
	if err != nil {
		return nil, err
	}
	return pgx.CollectRows(rows, pgx.RowTo[int])
}

// signal sends a signal to up to f.Count backends and returns their PIDs.
func (s *server) signal(ctx context.Context, signal syscall.Signal, f fault) ([]int, error) {
	pids, err := s.backends(ctx)
	if len(pids) == 0 {
		return nil, err
	}

	first := f.Who % len(pids)
	pids = append(pids[first:], pids[:first]...)
	pids = pids[:min(f.Count, len(pids))]
	signalAll(pids, signal)
	return pids, err
}

// up waits until the server accepts connections, and discards the admin pool's stale ones.
func (s *server) up(ctx context.Context) error {
	for {
		err := s.admin.Ping(ctx)
		if err == nil || ctx.Err() != nil {
			s.admin.Reset()
			return err
		}
		time.Sleep(20 * time.Millisecond)
	}
}
