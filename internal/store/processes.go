package store

import (
	"context"
	"encoding/json"
	"slices"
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

// A row that had stopped counting starts anew. After an outage, the first relay to return must not seem to have run alone.
var writeProcessSQL = register(`
insert into @processes as p (id, role, name, settings) values ($1::uuid, $2::text, $3::text, $4::text::jsonb)
on conflict (id) do update
   set seen_at = excluded.seen_at,
       settings = case when excluded.settings = p.settings then p.settings else excluded.settings end,
       started_at = case when excluded.seen_at - p.seen_at > ` + processTTL + ` then excluded.seen_at else p.started_at end`)

// Killed processes' rows go soon after they stop counting, so that a crash loop cannot grow the table. It needs no index.
var pruneProcessesSQL = register(`
with old as materialized (
    select p.id from @processes p where p.seen_at < statement_timestamp() - 2 * ` + processTTL + ` limit 100 for update skip locked
)
delete from @processes p using old where p.id = any(array[old.id])`)

var removeProcessSQL = register(`delete from @processes where id = $1`)

// A relay that stops leaves a row that has just stopped counting, so only RecentProcesses sees it. Its topics then do not seem
// abandoned while it restarts. Only ordered events need that.
var rememberRelaySQL = register(`
with stopped as materialized (
    select r.name, r.settings, statement_timestamp() - ` + processTTL + ` as seen_at
      from (select name, settings from @processes where id = $1 union all select name, settings from @workers where id = $1) r
     where jsonb_path_exists(r.settings, '$[*].relay')
       and (select e.order_key from @outbox_events e where e.order_key is not null and e.published_at is null
             order by e.order_key limit 1) is not null
)
insert into @processes (id, role, name, settings, seen_at)
select $2::uuid, '` + RoleRelay + `', name, settings, seen_at from stopped`)

// queueRememberRelay precedes the removal of a worker's or a process's row.
func (s *Store) queueRememberRelay(b *pgx.Batch, id uuid.UUID) {
	b.Queue(s.sql(pruneProcessesSQL))
	b.Queue(s.sql(rememberRelaySQL), pgUUID(id), pgUUID(uuid.New()))
}

// Workers note when one of them is killed. Once the last is gone, a relay has to, or that worker's topics would count as taken forever.
var markLastWorkersSQL = register(`
with` + observedSQL + `
update @workers w set gone_at = statement_timestamp()
  from observed o
 where o.id = w.id and o.seen_at = w.seen_at and w.gone_at is null and not exists (select from observed where alive)`)

func hasTopics(setting registration.Setting) bool {
	return setting.Relay != nil && setting.Relay.Topics != ""
}

// WriteProcess inserts or renews the row of an API or a relay. It also deletes old rows of processes that were killed.
func (s *Store) WriteProcess(ctx context.Context, pool *pgxpool.Pool, p *Process) error {
	return pipeline(ctx, pool, beginSQL, freePlansPrelude, func(b *pgx.Batch) {
		b.Queue(s.sql(writeProcessSQL), pgUUID(p.ID), p.Role, p.Name, settingsJSON(p.Settings))
		b.Queue(s.sql(pruneProcessesSQL))
		if slices.ContainsFunc(p.Settings, hasTopics) {
			b.Queue(s.sql(markLastWorkersSQL))
		}
	})
}

// RemoveProcess deletes the row of a process that has stopped.
func (s *Store) RemoveProcess(ctx context.Context, pool *pgxpool.Pool, id uuid.UUID) error {
	return pipeline(ctx, pool, beginSQL, freePlansPrelude, func(b *pgx.Batch) {
		s.queueRememberRelay(b, id)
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

			p.Settings = parseSettings(settings)
			all = append(all, p)
			return nil
		})
	})
	return all, err
}

// parseSettings returns nil for null, and for the format of a later release.
func parseSettings(encoded pgtype.Text) []registration.Setting {
	var settings []registration.Setting
	if json.Unmarshal([]byte(encoded.String), &settings) != nil {
		return nil
	}
	return settings
}

// RecentProcess stands for the workers and relays with the same Settings that may have run in the last 30 s.
type RecentProcess struct {
	Process
	RanThroughout bool // one of them is running, and has been for that long
}

var recentProcessesSQL = register(`
with`+observedSQL+`
select r.settings::text, bool_or(r.running and r.started_at <= statement_timestamp() - {ttl})
  from (select w.settings, coalesce(w.resumed_at, w.started_at) as started_at, w.alive and not w.draining as running from observed w
         where w.alive or w.gone_at is null or w.gone_at > statement_timestamp() - {ttl}
         union all
        select p.settings, p.started_at, p.seen_at > statement_timestamp() - {ttl} from @processes p
         where p.role = '`+RoleRelay+`' and p.seen_at > statement_timestamp() - 2 * {ttl}) r
 group by 1`, "{ttl}", processTTL)

// RecentProcesses includes processes that are draining, have just stopped, or were killed at an unknown time.
func (s *Store) RecentProcesses(ctx context.Context, pool *pgxpool.Pool) ([]RecentProcess, error) {
	var all []RecentProcess
	err := pipeline(ctx, pool, beginReadSQL, prelude{}, func(b *pgx.Batch) {
		b.Queue(s.sql(recentProcessesSQL)).Query(collectInto(&all, scanRecentProcess))
	})
	return all, err
}

func scanRecentProcess(row pgx.CollectableRow) (RecentProcess, error) {
	var p RecentProcess
	var settings pgtype.Text
	if err := row.Scan(&settings, &p.RanThroughout); err != nil {
		return RecentProcess{}, err
	}

	p.Settings = parseSettings(settings)
	return p, nil
}
