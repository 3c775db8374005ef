package store

import (
	"context"
	"math"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Tally counts a channel's deliveries with one resulting status.
type Tally struct {
	Channel  string
	Status   int16
	Count    int64
	Late     int64 // total start delay in microseconds
	MostLate int64 // maximum start delay in microseconds
}

// Merge adds another tally for the same channel and status.
func (t *Tally) Merge(o *Tally) {
	t.Count, t.Late, t.MostLate = t.Count+o.Count, t.Late+o.Late, max(t.MostLate, o.MostLate)
}

var addOutcomesSQL = register(`
insert into @outcome_minutes as m (worker, outcome, channel, count, late_total, late_most)
select $1, t.outcome, t.channel, t.count, t.late * interval '1 microsecond', t.most * interval '1 microsecond'
  from unnest($2::smallint[], $3::text[], $4::int[], $5::bigint[], $6::bigint[]) as t(outcome, channel, count, late, most)
on conflict (minute, channel, outcome, worker) do update
   set count = m.count + excluded.count, late_total = m.late_total + excluded.late_total,
       late_most = greatest(m.late_most, excluded.late_most)`)

// AddOutcomes adds a worker's counts to the current minute. The write may have committed despite an error.
func (s *Store) AddOutcomes(ctx context.Context, pool *pgxpool.Pool, worker uuid.UUID, all []Tally) error {
	return pipeline(ctx, pool, beginSQL, forgetful, func(b *pgx.Batch) {
		b.Queue(s.sql(addOutcomesSQL), pgUUID(worker),
			column(all, func(t *Tally) pgtype.Int2 { return int2(t.Status) }),
			column(all, func(t *Tally) pgtype.Text { return text(t.Channel) }),
			column(all, func(t *Tally) pgtype.Int4 { return int4(int(min(t.Count, math.MaxInt32/2))) }),
			column(all, func(t *Tally) pgtype.Int8 { return int8(t.Late) }),
			column(all, func(t *Tally) pgtype.Int8 { return int8(t.MostLate) }))
	})
}

// Rows are read newest first, so the cap drops the oldest. Buckets have a fixed origin, so they align across queries.
var outcomesSQL = register(`
select date_bin($3::bigint * interval '1 microsecond', m.minute, {zero}), m.channel,
       coalesce(sum(m.count) filter (where m.outcome = {sent}), 0), coalesce(sum(m.count) filter (where m.outcome = {pending}), 0),
       coalesce(sum(m.count) filter (where m.outcome = {failed}), 0), coalesce(sum(m.count) filter (where m.outcome = {dead_lettered}), 0),
       (extract(epoch from sum(m.late_total)) * 1000000 / sum(m.count))::bigint, (extract(epoch from max(m.late_most)) * 1000000)::bigint
  from (select m.minute, m.channel, m.outcome, m.count, least(m.late_total, {ages}) as late_total, least(m.late_most, {ages}) as late_most
          from @outcome_minutes m
         where m.minute >= date_bin($3::bigint * interval '1 microsecond',
                                    coalesce($1::timestamptz, coalesce($2::timestamptz, statement_timestamp()) - interval '3 hours'), {zero})
           and m.minute < coalesce($2::timestamptz, statement_timestamp()) and ($4::text is null or m.channel = $4)
         order by m.minute desc
         limit $5) m
 group by 1, 2
 order by 1, 2`, "{zero}", stepsFrom, "{ages}", ages)

// Replacements for {zero}, the bucket origin, and {ages}, a finite upper bound on delays.
const (
	stepsFrom = `timestamptz '2000-01-01 00:00:00+00'`
	ages      = `interval '1000 years'`
)

// outcomesCap limits the rows read. It covers 100 workers, two channels and two outcomes for three days.
const outcomesCap = 2_000_000

// OutcomesStep holds a channel's delivery outcomes in one time bucket.
type OutcomesStep struct {
	At                                  time.Time
	Channel                             string
	Sent, Retried, Failed, DeadLettered int
	MeanLate, MostLate                  time.Duration
}

// Outcomes returns the non-empty buckets. until defaults to now, and since to three hours earlier. An empty channel
// means all channels.
func (s *Store) Outcomes(ctx context.Context, pool *pgxpool.Pool, since, until time.Time, step time.Duration, channel string) (steps []OutcomesStep, err error) {
	err = pinnedRead(ctx, pool, func(b *pgx.Batch) {
		args := []any{optionalTime(since), optionalTime(until), micros(step), optional(channel), outcomesCap}
		each(b, s.sql(outcomesSQL), args, func(row pgx.CollectableRow) error {
			var o OutcomesStep
			var mean, most int64
			err := row.Scan(moment{&o.At}, &o.Channel, &o.Sent, &o.Retried, &o.Failed, &o.DeadLettered, &mean, &most)
			o.MeanLate, o.MostLate = span(mean), span(most)
			steps = append(steps, o)
			return err
		})
	})
	return steps, err
}

var pruneOutcomesSQL = register(`
with old as materialized (
    select m.minute, m.channel, m.outcome, m.worker from @outcome_minutes m
     where m.minute < statement_timestamp() - interval '8 days'
     order by m.minute limit $1 for update skip locked
)
delete from @outcome_minutes m using old o
 where m.minute = any(array[o.minute]) and m.channel = any(array[o.channel]) and m.outcome = any(array[o.outcome])
   and m.worker = any(array[o.worker])`)

// PruneOutcomes deletes up to limit expired rows.
func (s *Store) PruneOutcomes(ctx context.Context, pool *pgxpool.Pool, limit int) (deleted int, err error) {
	return deleteUpTo(ctx, pool, s.sql(pruneOutcomesSQL), limit)
}
