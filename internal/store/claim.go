package store

import (
	"bytes"
	"context"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
)

// Mark is a position in the order of due jobs.
type Mark struct {
	At time.Time // zero: the beginning
	ID uuid.UUID
}

// After tells whether m stands behind o.
func (m Mark) After(o Mark) bool {
	if !m.At.Equal(o.At) {
		return m.At.After(o.At)
	}
	return string(m.ID[:]) > string(o.ID[:])
}

// Lane asks for up to Limit due jobs of one channel, by its probes in their order.
type Lane struct {
	Channel string
	Limit   int
	Probes  []Probe
}

// Probe looks for up to Limit due jobs of one priority behind a mark.
type Probe struct {
	Priority int16
	Low      Mark
	LowSince time.Time // the Turn.At that Low is of; a mark that was left since then, or any if this is zero, goes before it
	Limit    int
}

// Claimant is who claims, under which token and for how long. One token is fence enough for all that a statement claims: no row
// is claimed twice by it.
type Claimant struct {
	Worker string
	Token  uuid.UUID
	Lease  time.Duration
}

// Claimed is one job that now belongs to the claiming worker.
type Claimed struct {
	ID                                       uuid.UUID
	Tenant, Channel, Recipient, RecipientKey string
	Payload                                  []byte
	TraceContext                             string
	Priority, AttemptCount, MaxAttempts      int16
	RedriveCount                             int32
	Park                                     bool
	Recovered                                bool // nobody knows whether its last attempt began
	MayBeDelivered                           bool // nobody knows what became of an earlier attempt
	Blamed                                   int  // attempts whose failure was the job's own while others were served; 0 before the sixth
	NextAttemptAt, FirstAttemptAt            time.Time
	ExpiresIn                                time.Duration // 0: never
	TriedFor                                 time.Duration // since the first attempt of this redrive generation began; 0 for that attempt
	Location                                 RowLocation
}

// RowLocation is where the queue's row stands (its ctid), until it is changed or the table rewritten: a hint that saves a descent of
// the index where it is still right. It is not Valid where the server has none: see Hints.
type RowLocation = pgtype.TID

// Each probe walks notification_queue_due from its mark and stops at its limit; a lane stops probing when it has enough,
// so an idle channel costs three index descents. The row comparison with (next_attempt_at, id) is part of the index
// condition: without the mark a snapshot held by anybody makes each claim walk every entry that was consumed since (324 ms
// a claim at 519,000 of them). The literal status proves the partial index; the condition on the locked row is
// checked again on its newest version, so a job that was taken meanwhile is not taken twice.
//
// MATERIALIZED keeps the planner from running the LIMIT more than once, and OFFSET 0 from asking for each row whether its
// channel is paused, or left alone by all but the worker that tries it. The rows are found again where they were locked
// (ctid), all by one scan, which saves a descent of the index each; one that was changed between the snapshot and the lock
// is not found so, and left for the next claim from the beginning.
//
// A claim that took all it asked for, and so may have left some, marks where it ended. For a second the next ones go on from
// there, unless their own marks are newer: behind an older one lies all that other processes have claimed since.
//
// '= any(array[…])' is a lookup that no other join order can serve: see pinSQL. Rows come back in no order: the caller
// sorts.
const claimTemplate = `
with due as materialized (
    select l.channel, d.priority, d.next_attempt_at, d.id, d.location
      from (select l.channel, l.cap, l.number
              from unnest($1::text[], $2::int[]) with ordinality as l(channel, cap, number)
             where not exists (
                 select from @channel_states c
                  where c.channel = l.channel
                    and (c.paused_at is not null
                         or (c.doubted_at < statement_timestamp() - {objection} and c.probed_by is distinct from $9)))
            offset 0) l
     cross join lateral (
         select p.priority, d.next_attempt_at, d.id, d.location
           from (select p.priority, p.cap,
                        coalesce(m.next_attempt_at, p.low_at) as low_at, coalesce(m.id, p.low_id) as low_id
                   from unnest($3::int[], $4::smallint[], $5::timestamptz[], $6::uuid[], $7::int[], $11::timestamptz[])
                        as p(lane, priority, low_at, low_id, cap, low_since)
                   left join lateral (
                       select m.next_attempt_at, m.id
                         from @claim_marks m
                        where p.low_at > '-infinity' and m.channel = l.channel and m.priority = p.priority
                          and m.marked_at >= greatest(p.low_since, statement_timestamp() - interval '1 second')
                          and m.marked_at <= statement_timestamp()
                        order by m.marked_at desc
                        limit 1) m on true
                  where p.lane = l.number
                 offset 0) p
          cross join lateral (
              select q.next_attempt_at, q.id, {place} as location
                from @notification_queue q
               where q.status = {pending} and q.channel = l.channel and q.priority = p.priority
                 and (q.next_attempt_at, q.id) > (p.low_at, p.low_id) and q.next_attempt_at <= statement_timestamp()
                 and q.attempt_count < q.max_attempts
                 and (q.expires_at is null or q.expires_at > statement_timestamp())
               order by q.next_attempt_at, q.id
               limit p.cap
                 for update skip locked) d
          limit l.cap) d
), marked as (
    insert into @claim_marks (channel, priority, next_attempt_at, id)
    select d.channel, d.priority, d.next_attempt_at, d.id
      from unnest($1::text[], $2::int[]) as l(channel, cap)
     cross join lateral (select d.* from due d where d.channel = l.channel offset l.cap - 1) d
)
update @notification_queue q
   set status = {processing}, attempt_count = q.attempt_count + 1, claim_token = $8, locked_by = $9,
       locked_at = statement_timestamp(), leased_until = statement_timestamp() + $10::bigint * interval '1 microsecond',
       first_attempt_at = {first}, updated_at = statement_timestamp()
  from @notifications n
 where {found} and n.id = any(array[q.id])
returning q.id, n.tenant, n.channel, n.recipient, n.recipient_key, n.payload, n.priority, q.attempt_count, q.max_attempts,
          q.next_attempt_at, q.first_attempt_at, n.trace_context, {location},
          case when q.attempt_count > 1 or q.redrive_count > 0 or n.on_ambiguous > 0 or q.expires_at is not null
                    or q.last_error is not null or q.tried_since is not null
               then array[q.redrive_count, n.on_ambiguous,
                   case when isfinite(q.expires_at) then (extract(epoch from q.expires_at - q.locked_at) * 1000000)::bigint else 0 end,
                   case when isfinite(q.tried_since) then (extract(epoch from q.locked_at - q.tried_since) * 1000000)::bigint else 0 end,
                   coalesce(q.last_error = {lease_expired}, false)::integer,
                   case when q.attempt_count > 1 then (select count(*) from (select from @notification_attempts a
                        where a.id = q.id and a.redrive_count = q.redrive_count and a.class in ('ambiguous', 'timeout', 'panic', 'lease_expired')
                        limit 1) unclear) else 0 end,
                   case when q.attempt_count > 5 then (select count(*) from @notification_attempts a
                        where a.id = q.id and a.redrive_count = q.redrive_count and a.class = 'permanent') else 0 end]::bigint[] end`

var (
	claimSQL     = register(claimTemplate, withHints...)
	claimByIDSQL = register(claimTemplate, withoutHints...)
)

// What differs in claimSQL by whether the server takes hints. Citus refuses to choose between a column and the time
// in COALESCE; LEAST does the same unless the server's clock was set back.
var (
	withHints = []string{
		"{place}", `q.ctid`, "{location}", `q.ctid`, "{found}", `q.ctid = any(array(select location from due))`,
		"{first}", `coalesce(q.first_attempt_at, statement_timestamp())`,
	}
	withoutHints = []string{
		"{place}", `null`, "{location}", `null::tid`, "{found}", `q.id = any(array(select id from due))`,
		"{first}", `least(q.first_attempt_at, statement_timestamp())`,
	}
)

// seldom is the last column: what few jobs have. Each column costs every job some tenths of a microsecond, and a null next to nothing.
func (j *Claimed) seldom(facts []int64) {
	if len(facts) == 0 {
		return
	}
	j.RedriveCount, j.Park = int32(facts[0]), facts[1] == int64(ambiguousPark) //nolint:gosec // it was an integer
	j.ExpiresIn, j.TriedFor = span(facts[2]), span(facts[3])
	j.Recovered, j.MayBeDelivered, j.Blamed = facts[4] > 0, facts[5] > 0, int(facts[6])
}

// Claim takes due jobs for each lane.
func (s *Store) Claim(ctx context.Context, pool *pgxpool.Pool, by Claimant, lanes ...Lane) ([]Claimed, error) {
	return s.claim(ctx, pool, by, lanes, func(*pgx.Batch) {})
}

// Turn is when a claim's turn came by the database's clock, and how long the claim had waited for it.
type Turn struct {
	At      time.Time
	Waited  time.Duration
	Doubted []string // the channels whose providers are in doubt
}

// ClaimInTurn is Claim after the others that are being made of the same channels, and not beside them. With IsBusy, they
// took too long.
func (s *Store) ClaimInTurn(
	ctx context.Context, pool *pgxpool.Pool, by Claimant, lanes ...Lane,
) (jobs []Claimed, turn Turn, err error) {
	jobs, err = s.claim(ctx, pool, by, lanes, func(b *pgx.Batch) { s.queueTurns(ctx, b, lanes, &turn) })
	return jobs, turn, err
}

func (s *Store) claim(ctx context.Context, pool *pgxpool.Pool, by Claimant, lanes []Lane, first func(b *pgx.Batch)) ([]Claimed, error) {
	total := 0
	for _, l := range lanes {
		total += l.Limit
	}
	sql, err := s.claimText(ctx, pool)
	if err != nil {
		return nil, err
	}
	var jobs []Claimed
	err = pinned(ctx, pool, func(b *pgx.Batch) {
		first(b)
		b.Queue(sql, claimArgs(by, lanes)...).Query(func(rows pgx.Rows) (err error) {
			jobs, err = collectClaimed(rows, total)
			return err
		})
	})
	return jobs, err
}

func claimArgs(by Claimant, lanes []Lane) []any {
	var laneNumbers []int
	var probes []Probe
	for i, l := range lanes {
		for _, p := range l.Probes {
			laneNumbers, probes = append(laneNumbers, i+1), append(probes, p)
		}
	}
	return []any{
		column(lanes, func(l *Lane) pgtype.Text { return text(l.Channel) }),
		column(lanes, func(l *Lane) pgtype.Int4 { return int4(l.Limit) }),
		column(laneNumbers, func(number *int) pgtype.Int4 { return int4(*number) }),
		column(probes, func(p *Probe) pgtype.Int2 { return int2(p.Priority) }),
		column(probes, func(p *Probe) pgtype.Timestamptz { return lowAt(p.Low) }),
		column(probes, func(p *Probe) pgtype.UUID { return pgUUID(p.Low.ID) }),
		column(probes, func(p *Probe) pgtype.Int4 { return int4(p.Limit) }),
		pgUUID(by.Token), by.Worker, micros(by.Lease),
		column(probes, func(p *Probe) pgtype.Timestamptz { return optionalTime(p.LowSince) }),
	}
}

func collectClaimed(rows pgx.Rows, limit int) ([]Claimed, error) {
	defer rows.Close()
	var jobs []Claimed
	for rows.Next() {
		if jobs == nil {
			jobs = make([]Claimed, 0, limit)
		}
		jobs = append(jobs, Claimed{})
		j := &jobs[len(jobs)-1]
		var facts []int64
		var trace pgtype.Text
		if err := rows.Scan((*[16]byte)(&j.ID), &j.Tenant, &j.Channel, &j.Recipient, &j.RecipientKey, &j.Payload, &j.Priority,
			&j.AttemptCount, &j.MaxAttempts, moment{&j.NextAttemptAt}, moment{&j.FirstAttemptAt}, &trace, &j.Location, &facts); err != nil {
			return nil, err
		}
		j.TraceContext = trace.String
		j.seldom(facts)
	}
	return jobs, rows.Err()
}

// Rows are taken with SKIP LOCKED: a row that recovery or another statement of this worker holds is left for the next
// round rather than waited for, so renewing can't deadlock with recording. A skipped row is not a lost one; losing shows
// by the token. The answer also tells whether the job has expired, which a worker's own clocks can't.
var renewSQL = register(`
with mine as materialized (
    select q.id, statement_timestamp() as now
      from unnest($1::uuid[], $2::uuid[]) as m(id, token)
     cross join lateral (
         select q.id from @notification_queue q where q.id = m.id and q.claim_token = m.token for update skip locked) q
)
update @notification_queue q
   set leased_until = statement_timestamp() + $3::bigint * interval '1 microsecond'
  from mine where q.id = any(array[mine.id])
returning q.id, q.claim_token, ` + expiresAfterSQL)

// expiresAfterSQL is Renewed.ExpiresAfter in microseconds.
const expiresAfterSQL = `case when q.expires_at <= mine.now then -1
            when isfinite(q.expires_at) then (extract(epoch from q.expires_at - mine.now) * 1000000)::bigint else 0 end`

// Renew prolongs leases by d from now and returns the claims for which that worked.
func (s *Store) Renew(ctx context.Context, pool *pgxpool.Pool, claims Claims, d time.Duration) (Renewed, error) {
	return s.fenced(ctx, pool, s.sql(renewSQL), claims, micros(d))
}

// The mark that a call is about to be made, for jobs that must not be repeated when their outcome is unknown.
var startSQL = register(`
with mine as materialized (
    select q.id, statement_timestamp() as now
      from unnest($1::uuid[], $2::uuid[]) as m(id, token)
     cross join lateral (
         select q.id from @notification_queue q where q.id = m.id and q.claim_token = m.token for update skip locked) q
)
update @notification_queue q
   set started_at = statement_timestamp(), leased_until = statement_timestamp() + $3::bigint * interval '1 microsecond'
  from mine where q.id = any(array[mine.id])
returning q.id, q.claim_token, ` + expiresAfterSQL)

// Start writes started_at and renews the lease by d.
func (s *Store) Start(ctx context.Context, pool *pgxpool.Pool, claims Claims, d time.Duration) (Renewed, error) {
	return s.fenced(ctx, pool, s.sql(startSQL), claims, micros(d))
}

// Claims are jobs with the tokens they are held by, in parallel.
type Claims struct {
	IDs    []uuid.UUID
	Tokens []uuid.UUID
}

// Claim is a row as its holder knows it. The id alone would not do: after an outage longer than its lease, a process may
// hold an old and a new claim of one row.
type Claim struct{ ID, Token uuid.UUID }

// Add appends one claim.
func (c *Claims) Add(id, token uuid.UUID) {
	c.IDs, c.Tokens = append(c.IDs, id), append(c.Tokens, token)
}

// Renewed are claims that go on.
type Renewed struct {
	Claims
	// ExpiresAfter is how long each job has until it expires: 0 if it never does, and negative if it has expired.
	ExpiresAfter []time.Duration
}

// Len is the number of claims.
func (c *Claims) Len() int { return len(c.IDs) }

// args are the parameters, in the order in which a statement without SKIP LOCKED may take its locks.
func (c *Claims) args() []any {
	all := make([]Claim, len(c.IDs))
	for i := range all {
		all[i] = Claim{ID: c.IDs[i], Token: c.Tokens[i]}
	}
	slices.SortFunc(all, func(a, b Claim) int { return bytes.Compare(a.ID[:], b.ID[:]) })
	return []any{
		column(all, func(c *Claim) pgtype.UUID { return pgUUID(c.ID) }),
		column(all, func(c *Claim) pgtype.UUID { return pgUUID(c.Token) }),
	}
}

// fenced runs a statement whose first two parameters are claims and which returns those it changed.
func (s *Store) fenced(ctx context.Context, pool *pgxpool.Pool, sql string, claims Claims, args ...any) (Renewed, error) {
	var done Renewed
	err := pinned(ctx, pool, func(b *pgx.Batch) {
		b.Queue(sql, append(claims.args(), args...)...).Query(func(rows pgx.Rows) error {
			var id, token pgtype.UUID
			var expiresAfter int64
			_, err := pgx.ForEachRow(rows, []any{&id, &token, &expiresAfter}, func() error {
				done.Add(id.Bytes, token.Bytes)
				done.ExpiresAfter = append(done.ExpiresAfter, span(expiresAfter))
				return nil
			})
			return err
		})
	})
	return done, err
}

func collectIDs(into *[]uuid.UUID) func(rows pgx.Rows) error {
	return func(rows pgx.Rows) error {
		defer rows.Close()
		for rows.Next() {
			var id uuid.UUID
			if err := rows.Scan((*[16]byte)(&id)); err != nil { // by its Scan method it would go through text
				return err
			}
			*into = append(*into, id)
		}
		return rows.Err()
	}
}

// collectArray is collectIDs for a statement that returns all in one row, which costs less for each.
func collectArray(into *[]uuid.UUID) func(rows pgx.Rows) error {
	return func(rows pgx.Rows) error {
		var ids pgtype.FlatArray[pgtype.UUID]
		_, err := pgx.ForEachRow(rows, []any{&ids}, func() error {
			for _, id := range ids {
				*into = append(*into, id.Bytes)
			}
			return nil
		})
		return err
	}
}
