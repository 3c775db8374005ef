package store

import (
	"context"
	"encoding/json"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/base/registration"
)

// The roles of a Process.
const (
	RoleAPI    = "API"
	RoleRelay  = "relay"
	RoleWorker = "worker"
)

// Process is a running process with the settings that it registered.
type Process struct {
	ID       uuid.UUID // unique to each run
	Role     string
	Name     string
	Settings []registration.Setting // nil if this release cannot read them
}

// ProcessInterval is how often an API or a standalone relay renews its row. processTTL is how long the row then counts.
const (
	ProcessInterval = 10 * time.Second
	processTTL      = `interval '30 seconds'`
)

func settingsJSON(settings []registration.Setting) pgtype.Text {
	encoded, _ := json.Marshal(settings) // encoding strings cannot fail
	return pgtype.Text{String: string(encoded), Valid: settings != nil}
}

var writeProcessSQL = register(`
insert into @processes (id, role, name, settings) values ($1::uuid, $2::text, $3::text, $4::text::jsonb)
on conflict (id) do update set seen_at = excluded.seen_at`)

// Killed processes' rows go soon after they stop counting, so that a crash loop cannot grow the table. It needs no index.
var pruneProcessesSQL = register(`
with old as materialized (
    select p.id from @processes p where p.seen_at < statement_timestamp() - 2 * ` + processTTL + ` limit 100 for update skip locked
)
delete from @processes p using old where p.id = any(array[old.id])`)

var removeProcessSQL = register(`delete from @processes where id = $1`)

// WriteProcess inserts or renews the row of an API or a relay. It also deletes old rows of processes that were killed.
func (s *Store) WriteProcess(ctx context.Context, pool *pgxpool.Pool, p *Process) error {
	return pipeline(ctx, pool, beginSQL, freePlansPrelude, func(b *pgx.Batch) {
		b.Queue(s.sql(writeProcessSQL), pgUUID(p.ID), p.Role, p.Name, settingsJSON(p.Settings))
		b.Queue(s.sql(pruneProcessesSQL))
	})
}

// RemoveProcess deletes the row of a process that has stopped.
func (s *Store) RemoveProcess(ctx context.Context, pool *pgxpool.Pool, id uuid.UUID) error {
	return pipeline(ctx, pool, beginSQL, freePlansPrelude, func(b *pgx.Batch) {
		b.Queue(s.sql(removeProcessSQL), pgUUID(id))
	})
}

var processesSQL = register(`
with` + observedSQL + `
select '` + RoleWorker + `' as role, w.name, w.settings::text from observed w where w.alive and not w.draining
 union all
select p.role, p.name, p.settings::text from @processes p where p.seen_at > statement_timestamp() - ` + processTTL + `
 order by role, name
 limit $1`)

// Processes returns the running processes by role and name. It omits draining workers, which claim nothing more.
func (s *Store) Processes(ctx context.Context, pool *pgxpool.Pool) ([]Process, error) {
	var all []Process
	err := pipeline(ctx, pool, beginReadSQL, prelude{}, func(b *pgx.Batch) {
		queueForEachRow(b, s.sql(processesSQL), []any{2 * MaxWorkers}, func(row pgx.CollectableRow) error {
			var p Process
			var settings pgtype.Text
			if err := row.Scan(&p.Role, &p.Name, &settings); err != nil {
				return err
			}

			if json.Unmarshal([]byte(settings.String), &p.Settings) != nil { // null, or the format of a later release
				p.Settings = nil
			}

			all = append(all, p)
			return nil
		})
	})
	return all, err
}
