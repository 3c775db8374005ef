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

// addStandby makes a standby from the primary, and returns when all commits wait for it. Its copy of the settings is from before, so that
// it takes commits alone once it is promoted.
func (s *server) addStandby(ctx context.Context) (err error) {
	s.standbys++
	name := fmt.Sprintf("standby_%d", s.standbys)
	if s.standby, err = s.db.Standby(ctx, name); err != nil {
		return err
	}
	for _, sql := range []string{`alter system set synchronous_standby_names to ` + name, `select pg_reload_conf()`} {
		if err := s.insist(ctx, sql); err != nil {
			return err
		}
	}
	return s.seeWait(ctx)
}

// seeWait returns when a commit was seen to wait for the standby. What the server shows as its setting may not hold yet.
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

// writer is what the connections of write are called.
const writer = "faults: writer"

// write commits something, past every proxy.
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

// promote makes the standby the primary, and the primary the former one.
func (s *server) promote(ctx context.Context) error {
	if err := on(ctx, s.standby, `select pg_promote()`); err != nil {
		return fmt.Errorf("promote: %w", err)
	}
	s.former, s.db, s.standby = s.db, s.standby, nil
	_, port, _ := net.SplitHostPort(s.address())
	var number uint32
	if _, err := fmt.Sscan(port, &number); err != nil {
		return err
	}
	s.port.Store(number)
	return s.up(ctx)
}

// errSplit is the worst that a harness could do: it would find lost what the programs were right to believe in.
var errSplit = errors.New("the former primary accepted a commit")

// mistrust writes to the former primary, which has no standby any more, until that is gone: this must never be answered.
func (s *server) mistrust(ctx context.Context) (gone func() error) {
	former, answered := s.former, make(chan error, 1)
	go func() { answered <- write(context.WithoutCancel(ctx), former) }()
	return func() error {
		err := former.Stop()
		if <-answered == nil {
			err = errors.Join(err, errSplit)
		}
		return err
	}
}

// demote starts the primary again as one that follows its standby, as a former primary does. The standby has all that it had.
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
