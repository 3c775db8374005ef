package store

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Objection is how long the workers whose calls succeed have to say so, before a doubt stops them too.
const Objection = 2 * time.Second

// Doubt is what is known of a channel's provider by all workers.
type Doubt struct {
	Raised  bool
	For     time.Duration // since it was
	ProbeIn time.Duration // until it may be tried; negative: since then
	Probes  int           // that were made of it
}

// A worker whose calls fail asks with this whether others are better off. If one has been since its first failure, only this
// worker fails, and there is no doubt.
var raiseDoubtSQL = register(`
insert into @channel_states as c (channel, doubted_at, probe_at)
values ($1, statement_timestamp(), statement_timestamp() + $2::bigint * interval '1 microsecond')
on conflict (channel) do update
   set doubted_at = excluded.doubted_at, probe_at = excluded.probe_at, probes = 0, probed_by = null
 where c.doubted_at is null
   and (c.served_at is null or excluded.doubted_at - c.served_at > $3::bigint * interval '1 microsecond')`)

var doubtSQL = register(`
select case when isfinite(c.doubted_at) then (extract(epoch from statement_timestamp() - c.doubted_at) * 1000000)::bigint else 0 end,
       case when isfinite(c.probe_at) then (extract(epoch from c.probe_at - statement_timestamp()) * 1000000)::bigint else 0 end, c.probes
  from @channel_states c
 where c.channel = $1 and c.doubted_at is not null`)

var endDoubtSQL = register(`
update @channel_states set doubted_at = null, probe_at = null, probed_by = null, served_at = statement_timestamp()
 where channel = $1 and doubted_at is not null`)

// Whoever moves probe_at on has the probe: one worker at a time, whatever becomes of it. No pause is as long as a minute: the clock was
// set back if there is one, or another server has taken over.
var takeProbeSQL = register(`
update @channel_states
   set probe_at = statement_timestamp() + $3::bigint * interval '1 microsecond', probes = probes + 1, probed_by = $2
 where channel = $1 and doubted_at is not null and (probe_at <= statement_timestamp() or probe_at > statement_timestamp() + interval '1 minute')
returning true`)

// A provider is tried with notifications from all over the queue, and with those first that have never failed: the others may be the ones
// that it refuses.
var anyDueSQL = register(`
select due.priority, due.next_attempt_at, due.id, statement_timestamp()
  from (select d.*
          from (values (3::smallint), (2::smallint), (1::smallint)) p(priority)
         cross join lateral (
             select q.priority, q.next_attempt_at, q.id, q.last_error
               from @notification_queue q
              where q.status = {pending} and q.channel = $1 and q.priority = p.priority
                and q.next_attempt_at <= statement_timestamp() and q.attempt_count < q.max_attempts
                and (q.expires_at is null or q.expires_at > statement_timestamp())
              order by q.next_attempt_at, q.id
              limit 300) d) due
 order by due.last_error is not null, random()
 limit 1`)

// RaiseDoubt tells the other workers that calls to a channel's provider have failed here for so long, and returns what they make
// of it. firstProbe is when it may be tried.
func (s *Store) RaiseDoubt(ctx context.Context, pool *pgxpool.Pool, channel string, failingFor, firstProbe time.Duration) (Doubt, error) {
	var d Doubt
	err := pinned(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(raiseDoubtSQL), channel, micros(firstProbe), micros(failingFor))
		s.queueDoubt(b, channel, &d)
	})
	return d, err
}

// Doubt reads it.
func (s *Store) Doubt(ctx context.Context, pool *pgxpool.Pool, channel string) (Doubt, error) {
	var d Doubt
	err := patientRead(ctx, pool, func(b *pgx.Batch) { s.queueDoubt(b, channel, &d) })
	return d, err
}

func (s *Store) queueDoubt(b *pgx.Batch, channel string, d *Doubt) {
	b.Queue(s.sql(doubtSQL), channel).Query(func(rows pgx.Rows) error {
		var since, until int64
		_, err := pgx.ForEachRow(rows, []any{&since, &until, &d.Probes}, func() error {
			d.Raised, d.For, d.ProbeIn = true, span(since), span(until)
			return nil
		})
		return err
	})
}

// EndDoubt tells that the provider has accepted something.
func (s *Store) EndDoubt(ctx context.Context, pool *pgxpool.Pool, channel string) error {
	return pinned(ctx, pool, func(b *pgx.Batch) { b.Queue(s.sql(endDoubtSQL), channel) })
}

// TakeProbe gives one worker the right to claim a notification of a channel in doubt, if it may be tried by now; next is when it may
// be tried again.
func (s *Store) TakeProbe(ctx context.Context, pool *pgxpool.Pool, channel, worker string, next time.Duration) (mine bool, err error) {
	err = pinned(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(takeProbeSQL), channel, worker, micros(next)).Query(func(rows pgx.Rows) error {
			_, err := pgx.ForEachRow(rows, []any{&mine}, func() error { return nil })
			return err
		})
	})
	return mine && err == nil, err
}

// AnyDue chooses one of a channel's due notifications, and returns the probe that claims it; ok is false if there is none.
func (s *Store) AnyDue(ctx context.Context, pool *pgxpool.Pool, channel string) (p Probe, ok bool, err error) {
	err = patientRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(anyDueSQL), channel).Query(func(rows pgx.Rows) error {
			_, err := pgx.ForEachRow(rows, []any{&p.Priority, moment{&p.Low.At}, (*[16]byte)(&p.Low.ID), &p.LowSince}, func() error { ok = true; return nil })
			return err
		})
	})
	p.Low.ID, p.Limit = before(p.Low.ID), 1
	return p, ok && err == nil, err
}

// before is the id that comes right before one, so that a claim which begins behind it finds that one.
func before(id uuid.UUID) uuid.UUID {
	for i := len(id) - 1; i >= 0; i-- {
		if id[i]--; id[i] != 0xff {
			break
		}
	}
	return id
}
