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
	role           = "notifyq" // what the binaries connect as: no superuser, for whom connections are kept
	rolePassword   = "loopback-only"
	maxConnections = "200" // ten workers take six each
)

// server is PostgreSQL: the primary, and with failovers its standby.
type server struct {
	db    *devdb.Server
	port  atomic.Uint32 // of db, for admin
	admin *pgxpool.Pool // past every proxy
	mu    sync.Mutex    // one disturbance at a time: a frozen backend would hold up a stop

	standby  *devdb.Server // for which all commits wait, or nil
	standbys int           // that there were so far
	former   *devdb.Server // a primary that was replaced and may still run, or nil
}

func startServer(ctx context.Context) (*server, error) {
	db, err := devdb.Start(ctx, devdb.Config{
		Fast: true,
		// A commit that was answered survives an immediate stop.
		Settings: map[string]string{
			"synchronous_commit": "on", "max_connections": maxConnections, "log_min_messages": "warning",
			"wal_retrieve_retry_interval": "100ms", // a standby is back as soon as its primary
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
	for _, db := range []*devdb.Server{s.former, s.standby, s.db} { // whoever follows goes first
		if db != nil {
			_ = db.Stop()
		}
	}
}

// address is where the primary listens.
func (s *server) address() string { return addressOf(s.db) }

func addressOf(db *devdb.Server) string {
	u, _ := url.Parse(db.URL())
	return u.Host
}

// urlAt is the binaries' way to the database by an address.
func urlAt(address string) string {
	host, port, _ := net.SplitHostPort(address)
	u := url.URL{
		Scheme: "postgres", User: url.UserPassword(role, rolePassword), Host: net.JoinHostPort(host, port), Path: "/postgres",
		RawQuery: "sslmode=disable&connect_timeout=5",
	}
	return u.String()
}

// backends are the processes of the server that work for the binaries, the oldest first.
func (s *server) backends(ctx context.Context) ([]int, error) {
	rows, err := s.admin.Query(ctx, `
		select pid from pg_stat_activity where usename = $1 and backend_type = 'client backend' order by backend_start, pid`, role)
	if err != nil {
		return nil, err
	}
	return pgx.CollectRows(rows, pgx.RowTo[int])
}

// signal sends one to as many backends as a fault says, and returns them.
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

// up waits until the server takes connections, and forgets those that it has ended.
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
