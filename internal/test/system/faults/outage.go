//go:build linux

package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"
)

// restart stops the server with end, and starts it again after a delay.
func (s *server) restart(ctx context.Context, end func() error, away time.Duration) error {
	if err := end(); err != nil {
		return err
	}

	pause(ctx, away)
	if err := s.db.Start(context.WithoutCancel(ctx)); err != nil {
		return err
	}

	return s.up(ctx)
}

// kill sends SIGKILL to the postmaster and its children, and starts the server again after a delay.
func (s *server) kill(ctx context.Context, away time.Duration) error {
	var pids []int
	err := s.admin.QueryRow(ctx, `
		select split_part(pg_read_file('postmaster.pid'), e'\n', 1)::int || array(select pid from pg_stat_activity)`).Scan(&pids)
	if err != nil {
		return err
	}
	signalAll(pids, syscall.SIGKILL)

	// PostgreSQL refuses to start until any backend that began after the query has exited too.
	for range 10 {
		if err = s.restart(ctx, s.db.Crash, away); err == nil {
			break
		}
	}
	return err
}

// killBackend kills one backend. The server then terminates all others, including ours, and runs crash recovery.
func (s *server) killBackend(ctx context.Context, f fault) error {
	ours, err := s.admin.Acquire(ctx)
	if err != nil {
		return err
	}
	defer ours.Release()

	f.Count = 1
	killed, err := s.signal(ctx, syscall.SIGKILL, f)
	for last := time.Now(); len(killed) > 0 && ours.Ping(ctx) == nil; time.Sleep(time.Millisecond) {
		if time.Since(last) > time.Second { // that backend may have been exiting, which causes no recovery
			killed, _ = s.signal(ctx, syscall.SIGKILL, f) // the server may be recovering by now
			last = time.Now()
		}
	}

	return errors.Join(err, s.up(ctx))
}

// failOver simulates a failover as clients see it: their connections close, and they reconnect to a standby
// that is still read-only.
func (s *server) failOver(ctx context.Context, duration time.Duration) error {
	var data string
	if err := s.admin.QueryRow(ctx, `show data_directory`).Scan(&data); err != nil {
		return err
	}

	demote := func() error {
		return errors.Join(s.db.Shutdown(), os.WriteFile(filepath.Join(data, "standby.signal"), nil, 0o600))
	}

	if err := s.restart(ctx, demote, 0); err != nil {
		return err
	}

	s.sustain(ctx, duration)
	return s.insist(ctx, `select pg_promote()`)
}

// fill makes every insert fail with disk_full, while updates still work. It needs no mount privileges and behaves the same
// everywhere. See volume_test.go for a volume that is really full.
func (s *server) fill(ctx context.Context, duration time.Duration) error {
	err := s.insist(ctx, `
		create or replace function public.no_room() returns trigger language plpgsql as
		$$begin raise 'could not extend file: No space left on device' using errcode = 'disk_full'; end$$`)
	if err != nil {
		return err
	}

	rows, err := s.admin.Query(ctx, `select relname from pg_class where relnamespace = 'notifyq'::regnamespace and relkind = 'r'`)
	if err != nil {
		return err
	}

	tables, err := pgx.CollectRows(rows, pgx.RowTo[string])
	for _, table := range tables {
		on := fmt.Sprintf("no_room before insert on notifyq.%s for each row execute function public.no_room()", table)
		err = errors.Join(err, s.insist(ctx, "create or replace trigger "+on))
	}

	s.sustain(ctx, duration)
	for _, table := range tables {
		err = errors.Join(err, s.insist(ctx, "drop trigger if exists no_room on notifyq."+table))
	}
	return err
}

// insist retries one of the harness's statements until it succeeds, because frozen processes may hold conflicting locks.
func (s *server) insist(ctx context.Context, sql string) error {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), startPatience)
	defer cancel()

	for {
		_, err := s.admin.Exec(ctx, sql)
		if err == nil || ctx.Err() != nil {
			return err
		}
		pause(ctx, 20*time.Millisecond)
	}
}

// A slow server's backends run for a fifth of the time.
const (
	slowRun  = 10 * time.Millisecond
	slowStop = 40 * time.Millisecond
)

// throttle slows the server by repeatedly suspending its backends. They stop at arbitrary points, so lock
// waiters are delayed too.
func (s *server) throttle(ctx context.Context, duration time.Duration) error {
	for end := time.Now().Add(duration); time.Now().Before(end) && ctx.Err() == nil; {
		pids, err := s.backends(ctx) // while none is suspended
		if err != nil {
			return err
		}

		for range 10 {
			signalAll(pids, syscall.SIGSTOP)
			time.Sleep(slowStop)
			signalAll(pids, syscall.SIGCONT)
			time.Sleep(slowRun)
		}
	}

	return nil
}

func signalAll(pids []int, signal syscall.Signal) {
	for _, pid := range pids {
		_ = syscall.Kill(pid, signal) // it may have exited
	}
}

// exceed terminates some connections while the connection limit rejects new ones.
func (s *server) exceed(ctx context.Context, f fault) error {
	if err := s.insist(ctx, `alter role `+role+` connection limit 0`); err != nil {
		return err
	}
	_, err := s.signal(ctx, syscall.SIGTERM, f)
	s.sustain(ctx, f.For)
	return errors.Join(err, s.insist(ctx, `alter role `+role+` connection limit -1`))
}
