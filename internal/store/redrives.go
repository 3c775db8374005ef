package store

import (
	"context"
	"errors"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Choice is what a redrive of any number takes.
type Choice struct {
	Bulk
	Channel string    // empty: any
	Before  time.Time // ended before; zero: any
	Kind    string    // of error; empty: any
	// KindOf makes the kind of a job's last error.
	KindOf func(lastError string) string
}

// Redrive is a row of redrives. Its choice has no recipient once it has ended.
type Redrive struct {
	Choice
	ID        uuid.UUID
	Owner     *string // the tenant whose client started it; nil: none
	PerSecond float64 // 0: all due at once
	State     string
	Failure   string
	Total     int
	More      bool // there were more than Total
	Done      int
	StartedAt time.Time
	EndedAt   time.Time
	By        By
	ChangedBy By

	passed uuid.UUID // the last job that was looked at
	missed bool      // somebody held one of those up to passed
	next   time.Time // when the next job is due, if there is a pace; zero: now
	room   int       // for how many jobs the pace leaves room now
}

// ErrorLength is how many characters of a job's last error a kind is made of: one more than it needs to see that there are more.
const ErrorLength = 301

// A paced redrive sends back what is due within aheadSQL, and goes on when half of that is over, so that the queue never holds more of it.
// What somebody held is looked at again after missedSQL.
const (
	aheadSQL  = `interval '10 seconds'`
	againSQL  = `interval '5 seconds'`
	missedSQL = `interval '1 second'`
)

// looksAStep is how often a step looks at as many entries as it may redrive, if it finds nothing.
const looksAStep = 10

const redriveColumns = `r.id, r.owner, r.status, r.tenant, coalesce(r.channel, ''), r.recipient_keys, r.recipient_channels, r.ended_since, r.ended_before,
       coalesce(r.error, ''), r.per_second, r.state, coalesce(r.failure, ''), r.total, r.more, r.done, r.started_at, r.ended_at, r.actor, r.reason,
       r.changed_by, r.changed_for, r.passed, r.missed, case when r.per_second > 0 then r.not_before end`

// As with jobs, the id is a time.
var startRedriveSQL = register(`
with new as (
    insert into @redrives (id, owner, status, tenant, channel, recipient_keys, recipient_channels, ended_since, ended_before, error, per_second,
                           total, more, actor, reason)
    values ((lpad(to_hex((extract(epoch from statement_timestamp()) * 1000)::bigint), 12, '0') || '7' || substr($1::text, 16, 3) || right($1::text, 18))::uuid, $2, $3, $4, $5, $6, $7, $8, $9, $10, $11, $12, $13, $14, $15)
    returning *
)
select ` + redriveColumns + ` from new r`)

// StartRedrive stores a redrive, which workers do.
func (s *Store) StartRedrive(ctx context.Context, q Querier, r *Redrive) (Redrive, error) {
	scope := r.scope() // status, tenant, keys, channels, since
	return readRedrive(q.QueryRow(ctx, s.sql(startRedriveSQL), uuid.NewString(), r.Owner, scope[0], scope[1], optional(r.Channel), scope[2], scope[3], scope[4],
		optionalTime(r.Before), optional(r.Kind), r.PerSecond, r.Total, r.More, r.By.Actor, r.By.Reason))
}

func readRedrive(row pgx.Row, more ...any) (r Redrive, err error) {
	var keys, channels []string
	err = row.Scan(append([]any{
		&r.ID, &r.Owner, &r.Status, &r.Tenant, &r.Channel, &keys, &channels,
		moment{&r.Since},
		moment{&r.Before},
		&r.Kind, &r.PerSecond, &r.State, &r.Failure,
		&r.Total, &r.More, &r.Done,
		moment{&r.StartedAt},
		moment{&r.EndedAt},
		&r.By.Actor, &r.By.Reason, &r.ChangedBy.Actor, &r.ChangedBy.Reason,
		&r.passed, &r.missed,
		moment{&r.next},
	}, more...)...)
	for i := range keys {
		r.RecipientKeys = append(r.RecipientKeys, RecipientKey{keys[i], channels[i]})
	}
	return r, err
}

var redriveByIDSQL = register(`
select ` + redriveColumns + ` from @redrives r where r.id = $1 and ($2::text is null or r.owner = $2)`)

var redrivesSQL = register(`
select ` + redriveColumns + `
  from @redrives r where $1::text is null or r.owner = $1 order by r.id desc limit 1000`)

// RedriveByID reads a redrive that a client of owner started, or any if that is nil. ok is false if there is none.
func (s *Store) RedriveByID(ctx context.Context, q Querier, id uuid.UUID, owner *string) (r Redrive, ok bool, err error) {
	found, err := collect(ctx, q, s.sql(redriveByIDSQL), []any{pgUUID(id), owner}, func(row pgx.CollectableRow) (Redrive, error) { return readRedrive(row) })
	if err != nil || len(found) == 0 {
		return r, false, err
	}
	return found[0], true, nil
}

// Redrives lists up to 1,000, the latest first.
func (s *Store) Redrives(ctx context.Context, pool *pgxpool.Pool, owner *string) (all []Redrive, err error) {
	err = pinnedRead(ctx, pool, func(b *pgx.Batch) {
		each(b, s.sql(redrivesSQL), []any{owner}, func(row pgx.CollectableRow) error {
			r, err := readRedrive(row)
			all = append(all, r)
			return err
		})
	})
	return all, err
}

var changeRedriveSQL = register(`
update @redrives r
   set state = $3, changed_at = statement_timestamp(), changed_by = $5, changed_for = $6, failure = null,
       ended_at = case when $3 = 'cancelled' then statement_timestamp() end,
       recipient_keys = case when $3 <> 'cancelled' then recipient_keys end, recipient_channels = case when $3 <> 'cancelled' then recipient_channels end
 where r.id = $1 and ($2::text is null or r.owner = $2) and r.state = any($4::text[])`)

// ChangeRedrive brings a redrive that is in one of the states from into another, and tells whether it did.
func (s *Store) ChangeRedrive(ctx context.Context, q Querier, id uuid.UUID, owner *string, from []string, to string, by By) (bool, error) {
	tag, err := q.Exec(ctx, s.sql(changeRedriveSQL), pgUUID(id), owner, to, from, by.Actor, by.Reason)
	return tag.RowsAffected() > 0, err
}

// An erased recipient has nothing left to redrive, and must not be named any more.
var forgetRedrivesSQL = register(`
update @redrives r
   set state = 'cancelled', changed_at = statement_timestamp(), changed_by = '', changed_for = 'erased', failure = null, ended_at = statement_timestamp(),
       recipient_keys = null, recipient_channels = null
 where r.ended_at is null and r.recipient_keys && $1::text[] and ($2::text is null or r.tenant = $2)`)

// Some entries of the index of failures after an id, and which of them a redrive chooses. See listSQL for OFFSET 0.
const findChosenSQL = bulkSQL + `, page as materialized (
    select x.id from {walk} limit $7
), found as materialized (
    select page.id, f.error
      from page
     cross join lateral (select case when $11 then left(o.last_error, $12::integer) end as error
                           from @notification_outcomes o join @notifications n on n.id = any(array[o.id])
                          where o.id = page.id and ($8::text is null or n.channel = $8) and ($9::timestamptz is null or o.finished_at < $9)
                            and ($10::timestamptz is null or o.finished_at <= $10) and` + redrivableSQL + ` offset 0) f
)
select (select count(*) from page), (select max(id::text)::uuid from page), coalesce(array_agg(f.id), '{}'), coalesce(array_agg(coalesce(f.error, '')), '{}')
  from found f`

// seen is what one look at an index has found: n entries up to last, and which of them were chosen, oldest first.
type seen struct {
	n      int
	last   uuid.UUID
	chosen []uuid.UUID
}

// chosen is the statement of a look at up to limit entries after an id, among what had ended by then, and its parameters.
func (s *Store) chosen(c *Choice, by time.Time, after uuid.UUID, limit int) (sql string, args []any) {
	w := endedAs(c.Tenant, "$2", "$1")
	walk := w.table + " x where " + w.newer("x", "$6") + " order by " + w.order("x")
	return s.expand(findChosenSQL, "{walk}", walk),
		append(c.scope(), pgUUID(after), limit, optional(c.Channel), optionalTime(c.Before), optionalTime(by), c.Kind != "", ErrorLength)
}

// look reads what chosen has found.
func (c *Choice) look(row pgx.Row) (found seen, err error) {
	var last pgtype.UUID
	var ids []pgtype.UUID
	var failures []string
	if err := row.Scan(&found.n, &last, &ids, &failures); err != nil {
		return found, err
	}
	found.last = last.Bytes
	for i, id := range ids {
		if c.Kind == "" || c.KindOf(failures[i]) == c.Kind {
			found.chosen = append(found.chosen, id.Bytes)
		}
	}
	return found, nil
}

// CountChosen counts what a redrive would choose, for so long at most; more tells that it did not come to the end.
func (s *Store) CountChosen(ctx context.Context, pool *pgxpool.Pool, c *Choice, within time.Duration) (total int, more bool, err error) {
	began, after := time.Now(), uuid.Nil
	for entries := searchPiece; time.Since(began) < within; {
		var found seen
		sql, args := s.chosen(c, time.Time{}, after, entries)
		err := pinnedRead(ctx, pool, func(b *pgx.Batch) {
			b.Queue(sql, args...).QueryRow(func(row pgx.Row) (err error) {
				found, err = c.look(row)
				return err
			})
		})
		switch {
		case TookTooLong(err) && entries > 1 && ctx.Err() == nil:
			entries = max(1, entries/10)
			continue
		case err != nil:
			return 0, false, err
		}
		if total += len(found.chosen); found.n < entries {
			return total, false, nil
		}
		after = found.last
	}
	return total, true, nil
}

// Nothing is written, and no transaction id taken. The index is empty while there is no redrive.
var runningRedrivesSQL = register(`
select r.id, coalesce((extract(epoch from r.not_before - ` + againSQL + ` - statement_timestamp()) * 1000000)::bigint, 0)
  from @redrives r where r.ended_at is null and r.state = 'running' order by r.started_at limit 100`)

// RunningRedrive is one that workers have to do, and how long its pace lets them wait.
type RunningRedrive struct {
	ID   uuid.UUID
	Wait time.Duration
}

// RunningRedrives lists them, the oldest first.
func (s *Store) RunningRedrives(ctx context.Context, pool *pgxpool.Pool) (running []RunningRedrive, err error) {
	err = patientRead(ctx, pool, func(b *pgx.Batch) {
		each(b, s.sql(runningRedrivesSQL), nil, func(row pgx.CollectableRow) error {
			var r RunningRedrive
			var wait int64
			err := row.Scan(&r.ID, &wait)
			r.Wait = span(wait)
			running = append(running, r)
			return err
		})
	})
	return running, err
}

// With SKIP LOCKED, so that workers never wait for each other.
var takeRedriveSQL = register(`
select ` + redriveColumns + `,
       case when r.per_second > 0 then greatest(1, least($2::integer, floor(r.per_second * extract(epoch from
           statement_timestamp() + ` + aheadSQL + ` - greatest(r.not_before, statement_timestamp()))))) else $2::integer end::integer
  from @redrives r
 where r.id = $1 and r.state = 'running' and (r.not_before is null or r.not_before <= statement_timestamp() + ` + againSQL + `)
   for update skip locked`)

// What had not ended by $8, which is the start, has failed again.
var stepRedriveSQL = register(`
with chosen as materialized (
    select o.id, o.tenant, o.redrive_count, o.first_attempt_at, o.last_error, ` + askedSQL + `
      from @notification_outcomes o
      join @notifications n on n.id = any(array[o.id])
     where o.id = any($6::uuid[]) and o.finished_at <= $8::timestamptz and` + redrivableSQL + `
     order by o.id
       for update of o, n skip locked
), paced as materialized (
    select c.*, greatest(statement_timestamp(), $9::timestamptz) + (row_number() over (order by c.id) - 1) * $7::bigint * interval '1 microsecond' as due
      from chosen c
` + sentBackSQL + `, operation as (
    insert into @operations (id, what, tenant, actor, reason, affected) overriding system value
    select {operation_id}, 'redrive_many', $2, $10, $11, count(*) from paced having count(*) > 0
)
select count(*), case when $7::bigint > 0 then max(due) + $7::bigint * interval '1 microsecond' end from paced`)

var noteRedriveSQL = register(`
update @redrives r
   set done = r.done + $2, total = greatest(r.total, r.done + $2), passed = $3, missed = $4,
       not_before = greatest($6, case when r.per_second > 0 then r.not_before end,
                             case when $5 then statement_timestamp() + ` + missedSQL + ` + ` + againSQL + ` end),
       state = case when $7 then 'done' else r.state end, ended_at = case when $7 then statement_timestamp() end, more = r.more and not $7,
       recipient_keys = case when not $7 then r.recipient_keys end, recipient_channels = case when not $7 then r.recipient_channels end
 where r.id = $1`)

// RedriveStep is what a step has done.
type RedriveStep struct {
	Redrive   Redrive // as it was before
	Taken     bool    // or else another worker has it, its pace has no room, or it runs no more
	Redriven  int
	Ended     bool
	LastTried uuid.UUID // of the jobs, also if the step failed
}

// StepRedrive sends up to limit jobs of a redrive back to the queue.
func (s *Store) StepRedrive(ctx context.Context, pool *pgxpool.Pool, id uuid.UUID, kindOf func(string) string, limit int) (step RedriveStep, err error) {
	err = InTx(ctx, pool, func(q Querier) (err error) {
		step = RedriveStep{}
		r := &step.Redrive
		var room int
		*r, err = readRedrive(q.QueryRow(ctx, s.sql(takeRedriveSQL), pgUUID(id), limit), &room)
		if errors.Is(err, pgx.ErrNoRows) {
			return nil
		}
		if err != nil {
			return err
		}
		step.Taken, r.room, r.KindOf = true, room, kindOf
		return s.stepRedrive(ctx, q, &step, limit)
	})
	return step, err
}

func (s *Store) stepRedrive(ctx context.Context, q Querier, step *RedriveStep, limit int) error {
	r := &step.Redrive
	found, err := s.nextChosen(ctx, q, r, limit)
	if err != nil {
		return err
	}
	passed, atEnd := found.last, found.n < limit
	if len(found.chosen) > r.room {
		found.chosen = found.chosen[:r.room]
		passed, atEnd = found.chosen[r.room-1], false
	}
	missed := r.missed
	var next pgtype.Timestamptz
	if n := len(found.chosen); n > 0 {
		step.LastTried = found.chosen[n-1]
		var every time.Duration
		if r.PerSecond > 0 {
			every = time.Duration(float64(time.Second) / r.PerSecond)
		}
		args := append(r.scope(), uuids(found.chosen), micros(every), optionalTime(r.StartedAt), optionalTime(r.next), r.By.Actor, r.By.Reason)
		if err := q.QueryRow(ctx, s.sql(stepRedriveSQL), args...).Scan(&step.Redriven, &next); err != nil {
			return err
		}
		missed = missed || step.Redriven < n
	}
	again := atEnd && missed
	if again {
		passed, missed = uuid.Nil, false
	}
	step.Ended = atEnd && !again
	_, err = q.Exec(ctx, s.sql(noteRedriveSQL), pgUUID(r.ID), step.Redriven, pgUUID(passed), missed, again, next, step.Ended)
	return err
}

// nextChosen looks at the next entries until it finds something, but not for long: the row of the redrive is locked.
func (s *Store) nextChosen(ctx context.Context, q Querier, r *Redrive, limit int) (found seen, err error) {
	found.last = r.passed
	for range looksAStep {
		sql, args := s.chosen(&r.Choice, r.StartedAt, found.last, limit)
		last := found.last
		if found, err = r.look(q.QueryRow(ctx, sql, args...)); err != nil {
			return found, err
		}
		if found.n == 0 {
			found.last = last
		}
		if len(found.chosen) > 0 || found.n < limit {
			break
		}
	}
	return found, nil
}

var failRedriveSQL = register(`
update @redrives r set state = 'failed', failure = $3, passed = $2 where r.id = $1 and r.state = 'running'`)

// FailRedrive stops a redrive at a job that can't be redriven. If it is resumed, it goes on behind that.
func (s *Store) FailRedrive(ctx context.Context, pool *pgxpool.Pool, id, job uuid.UUID, failure string) error {
	return InTx(ctx, pool, func(q Querier) error {
		_, err := q.Exec(ctx, s.sql(failRedriveSQL), pgUUID(id), pgUUID(job), failure)
		return err
	})
}
