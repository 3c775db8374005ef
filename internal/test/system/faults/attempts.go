//go:build linux

package main

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
)

// attempt is the database's record of an attempt that did not end in SENT.
type attempt struct {
	Number  int16
	Started time.Time
	Ended   time.Time
	Class   string
}

// attempts holds each job's failed attempts, including those before a redrive.
type attempts map[uuid.UUID][]attempt

func (s *system) failedAttempts(ctx context.Context) (attempts, error) {
	rows, err := s.server.admin.Query(ctx, `select id, number, started_at, ended_at, class from notifyq.notification_attempts`)
	if err != nil {
		return nil, err
	}

	all := attempts{}
	var id uuid.UUID
	var a attempt
	_, err = pgx.ForEachRow(rows, []any{&id, &a.Number, &a.Started, &a.Ended, &a.Class}, func() error {
		all[id] = append(all[id], a)
		return nil
	})
	return all, err
}

// of returns the record of a call. A redrive restarts the numbering, so this is the earliest attempt with the call's number that
// did not end before the call.
func (all attempts) of(id uuid.UUID, c call) (found attempt, ok bool) {
	for _, a := range all[id] {
		if a.Number == int16(c.attempt) && !a.Ended.Before(c.time()) && (!ok || a.Ended.Before(found.Ended)) {
			found = a
			ok = true
		}
	}
	return found, ok
}
