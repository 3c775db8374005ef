//go:build linux

package main

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
)

// attempt is one that did not end in SENT, as the database has it.
type attempt struct {
	Number         int16
	Started, Ended time.Time
	Class          string
}

// attempts are those of each job, through all its generations.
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

// of is the record of a call. A job that was redriven counts from one again, so it is the first of the number that ended later.
func (all attempts) of(id uuid.UUID, c call) (found attempt, ok bool) {
	for _, a := range all[id] {
		if a.Number == int16(c.attempt) && !a.Ended.Before(c.time()) && (!ok || a.Ended.Before(found.Ended)) {
			found, ok = a, true
		}
	}
	return found, ok
}
