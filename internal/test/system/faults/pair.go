//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq/internal/dev/devdb"
)

// addStandby creates a standby and returns once all commits wait for it. The standby copies the settings before replication
// becomes synchronous, so it can commit on its own after promotion.
func (s *server) addStandby(ctx context.Context) (err error) {
	s.standbys++
	name := fmt.Sprintf("standby_%d", s.standbys)
	s.standby, err = s.db.Standby(ctx, name)
	if err != nil {
		return err
	}

	for _, sql := range []string{`alter system set synchronous_standby_names to ` + name, `select pg_reload_conf()`} {
		if err := s.insist(ctx, sql); err != nil {
			return err
		}
	}

	return s.seeWait(ctx)
}

// seeWait returns once it has observed a commit waiting for the standby. The setting can be visible before it takes effect.
func (s *server) seeWait(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, startPatience)
	defer cancel()

	for ctx.Err() == nil {
		var sender int
		if s.admin.QueryRow(ctx, `select pid from pg_stat_replication where sync_state = 'sync'`).Scan(&sender) != nil {
			pause(ctx, 20*time.Millisecond)
			continue
		}

		signalAll([]int{sender}, syscall.SIGSTOP)
		done := make(chan error, 1)
		go func() { done <- write(ctx, s.db) }()
		waits := false

		for !waits && len(done) == 0 && ctx.Err() == nil {
			_ = s.admin.QueryRow(ctx, `
				select exists (select from pg_stat_activity where application_name = $1 and wait_event = 'SyncRep')`, writer).Scan(&waits)
		}

		signalAll([]int{sender}, syscall.SIGCONT)
		if err := <-done; waits {
			return err
		}
	}

	return fmt.Errorf("commits do not wait for the standby: %w", ctx.Err())
}

// writer is the application_name of write's connections.
const writer = "faults: writer"

// write commits a transaction, bypassing the proxies.
func write(ctx context.Context, db *devdb.Server) error {
	return on(ctx, db, `comment on schema public is 'written'`)
}

// on runs a statement on a server that need not be the primary.
func on(ctx context.Context, db *devdb.Server, sql string) error {
	cfg, err := pgx.ParseConfig(db.URL())
	if err != nil {
		return err
	}

	cfg.RuntimeParams["application_name"] = writer
	conn, err := pgx.ConnectConfig(ctx, cfg)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(context.WithoutCancel(ctx)) }()

	_, err = conn.Exec(ctx, sql)
	return err
}

// promote makes the standby the primary, and keeps the old primary in s.former.
func (s *server) promote(ctx context.Context) error {
	if err := on(ctx, s.standby, `select pg_promote()`); err != nil {
		return fmt.Errorf("promote: %w", err)
	}

	s.former = s.db
	s.db = s.standby
	s.standby = nil
	_, port, _ := net.SplitHostPort(s.address())

	var number uint32
	if _, err := fmt.Sscan(port, &number); err != nil {
		return err
	}

	s.port.Store(number)
	return s.up(ctx)
}

// errSplit reports a split brain caused by the harness. The ledger would blame the processes for losing acknowledged commits.
var errSplit = errors.New("the former primary accepted a commit")

// mistrust starts a write on the former primary, which no longer has a standby. gone stops that server, and
// returns errSplit if the write succeeded.
func (s *server) mistrust(ctx context.Context) (gone func() error) {
	former := s.former
	answered := make(chan error, 1)
	go func() { answered <- write(context.WithoutCancel(ctx), former) }()

	return func() error {
		err := former.Stop()
		if <-answered == nil {
			err = errors.Join(err, errSplit)
		}
		return err
	}
}

// demote restarts the primary as a replica of its standby, as after a failover. The standby has all of the primary's commits.
func (s *server) demote(ctx context.Context) error {
	var data string
	if err := s.admin.QueryRow(ctx, `show data_directory`).Scan(&data); err != nil {
		return err
	}

	next, err := pgx.ParseConfig(s.standby.URL())
	if err != nil {
		return err
	}

	err = s.insist(ctx, fmt.Sprintf(`alter system set primary_conninfo to 'host=%s port=%d user=%s password=%s'`,
		next.Host, next.Port, next.User, next.Password))
	if err != nil {
		return err
	}

	return s.restart(ctx, func() error {
		return errors.Join(s.db.Shutdown(), os.WriteFile(filepath.Join(data, "standby.signal"), nil, 0o600))
	}, 0)
}
