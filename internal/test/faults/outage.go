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

// restart ends the server in one way or another, and starts it again after a time.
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

// killBackend kills one, after which the server ends all the others, ours among them, and recovers.
func (s *server) killBackend(ctx context.Context, f fault) error {
	ours, err := s.admin.Acquire(ctx)
	if err != nil {
		return err
	}
	defer ours.Release()
	f.Count = 1
	killed, err := s.signal(ctx, syscall.SIGKILL, f)
	for len(killed) > 0 && ours.Ping(ctx) == nil {
		time.Sleep(time.Millisecond)
	}
	return errors.Join(err, s.up(ctx))
}

// failOver is what clients see of one: their connections end, and where they connect again is a standby, which can't write yet.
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
	pause(ctx, duration)
	return s.insist(ctx, `select pg_promote()`)
}

// fill lets every insert fail as it does when there is no room for one more page, while what is there can be changed. It takes no
// right to mount anything, and is the same everywhere: a volume that is really full is in volume_test.go.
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
	pause(ctx, duration)
	for _, table := range tables {
		err = errors.Join(err, s.insist(ctx, "drop trigger if exists no_room on notifyq."+table))
	}
	return err
}

// insist runs a statement of the harness's own until it has worked: it may meet locks of processes that are frozen.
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

// throttle makes the server slow. Its backends stop wherever they are, so that whoever waits for their locks is slow, too.
func (s *server) throttle(ctx context.Context, duration time.Duration) error {
	for end := time.Now().Add(duration); time.Now().Before(end) && ctx.Err() == nil; {
		pids, err := s.backends(ctx) // while all run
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
		_ = syscall.Kill(pid, signal) // it may be gone
	}
}

// exceed ends some connections when there are none left to be had.
func (s *server) exceed(ctx context.Context, f fault) error {
	if err := s.insist(ctx, `alter role `+role+` connection limit 0`); err != nil {
		return err
	}
	_, err := s.signal(ctx, syscall.SIGTERM, f)
	pause(ctx, f.For)
	return errors.Join(err, s.insist(ctx, `alter role `+role+` connection limit -1`))
}
