package store

import (
	"bytes"
	"context"
	"crypto/rand"
	"encoding/hex"
	"encoding/json"
	"slices"
	"strconv"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
)

// NewJob is one notification to insert, checked by the caller.
type NewJob struct {
	Tenant, Key, Recipient, RecipientKey, Channel string
	Fingerprint, Payload                          []byte
	TraceContext                                  string
	Priority, MaxAttempts                         int16
	Park                                          bool
	SendAt                                        time.Time // zero: now plus Delay
	Delay                                         time.Duration
	ExpiresAt                                     time.Time
	// AttemptsLeftOut and ParkLeftOut say that the request did not name MaxAttempts and Park, so that they are the client's.
	AttemptsLeftOut, ParkLeftOut bool
}

// Fault is what only the database's clock can find wrong with a new job.
type Fault int16

// The faults; 0 is none.
const (
	FaultHorizon Fault = 1
	FaultExpiry  Fault = 2
)

// Inserted says what became of one new job. Without an id it was not stored: ReadBack tells why.
type Inserted struct {
	ID                                    uuid.UUID
	CreatedAt, ScheduledAt, NextAttemptAt time.Time
	HandedOff                             bool // stored as claimed; see Handoff
}

// What only the database's clock can find wrong with a job. The horizon is in hours, since a day of an interval is 23 or 25
// of them where the session's time zone changes its clock.
const faultOf = `case when i.due_at > statement_timestamp() + interval '8760 hours' then {beyond_horizon}
                      when i.expires_at <= greatest(i.due_at, statement_timestamp()) then {expired_before_due} else 0 end`

// An id is a UUIDv7 of the statement's time by the database's clock: 48 bits of milliseconds, 12 bits of the rest of
// the millisecond, then, made here, 14 bits of position in the batch and 48 random bits. gen_random_uuid() would cost a
// tenth of a job's budget and scatter new rows over the whole index.
//
// A conflict inserts nothing and waits for the other insert to end, without failing the statement, so a caller's
// READ COMMITTED transaction stays usable. Rows come sorted by key, so that two batches wait for each other in one
// direction only. ON CONFLICT costs about a tenth of the insert.
//
// What is handed off is stored as the claim would leave it. {handed_off} tells which: those without a time of their own, and none of a
// paused channel. Without a Handoff it is false, and the planner drops what depends on it. {committing} sets what the commit of our own
// transaction needs, for which a statement more would cost a tenth of a small one.
const insertTemplate = `
with clock as materialized (
    select lpad(to_hex(t.us / 1000), 12, '0') || to_hex(28672 + (t.us % 1000) * 4096 / 1000) as prefix
      from (select (extract(epoch from statement_timestamp()) * 1000000)::bigint as us) t
), fresh as (
    insert into @notifications as n (id, scheduled_at, created_at, {columns})
    select (c.prefix || i.tail)::uuid, i.due_at, statement_timestamp(), {columns}
      from clock c
     cross join (
         select i.*, coalesce(i.send_at, statement_timestamp() + i.delay_us * interval '1 microsecond') as due_at
           from (select unnest($5::text[]) as tail, unnest($6::timestamptz[]) as send_at, unnest($7::bigint[]) as delay_us,
                        {unnested}) i
         offset 0) i
     where {fault} = 0
    on conflict (tenant, idempotency_key) do nothing
    returning n.id, n.tenant, n.channel, n.priority, n.scheduled_at, n.expires_at, n.max_attempts, n.on_ambiguous, n.created_at
), open_channels as materialized (
    select t.channel from unnest($1::text[]) as t(channel)
     where not exists (select from @channel_states c where c.channel = t.channel and c.paused_at is not null)
), queued as (
    insert into @notification_queue (id, tenant, channel, priority, next_attempt_at, expires_at, max_attempts, on_ambiguous,
                                     updated_at, status, attempt_count, claim_token, locked_by, locked_at, leased_until,
                                     first_attempt_at)
    select id, tenant, channel, priority, greatest(scheduled_at, created_at), expires_at, max_attempts, on_ambiguous,
           created_at, handed_off, handed_off, case handed_off when 1 then $2::uuid end, case handed_off when 1 then $3::text end,
           case handed_off when 1 then created_at end,
           case handed_off when 1 then created_at + $4::bigint * interval '1 microsecond' end, case handed_off when 1 then created_at end
      from (select f.*, {handed_off}::int::smallint as handed_off from fresh f offset 0) f
)
select statement_timestamp(), array_agg(id), array_agg(id) filter (where {handed_off}), {committing} from fresh f`

const insertCommits = `num_nonnulls(` + committingSQL + `)`

var (
	insertSQL          = registerInsert("false", "null")
	insertCommittedSQL = registerInsert("false", insertCommits)
	insertHandedOffSQL = registerInsert(dueNow, insertCommits)
)

func registerInsert(handedOff, committing string) statement {
	return register(insertTemplate, append(newJobColumns.parts(8), "{fault}", faultOf, "{handed_off}", handedOff, "{committing}", committing)...)
}

const dueNow = `(f.channel = any(array(select channel from open_channels)) and f.scheduled_at = f.created_at)`

// Insert stores new jobs in a caller's transaction and answers job i at answerIndexes[i], which is below 2^14. jobs must be sorted
// by (tenant, key); ids of one batch are in the order of the answers.
func (s *Store) Insert(ctx context.Context, q Querier, jobs []NewJob, answerIndexes []int) ([]Inserted, error) {
	var out []Inserted
	err := query(ctx, q, s.sql(insertSQL), insertArgs(jobs, answerIndexes, Handoff{}), func(rows pgx.Rows) (err error) {
		out, err = collectInserted(rows, jobs, answerIndexes)
		return err
	})
	return out, err
}

// InsertCommitted is Insert in a transaction of its own, in one round trip, for handoff. lockWait, unless it is 0, bounds the wait for
// a key that another transaction has inserted and not committed.
func (s *Store) InsertCommitted(ctx context.Context, pool *pgxpool.Pool, jobs []NewJob, answerIndexes []int, handoff Handoff, lockWait time.Duration) ([]Inserted, error) {
	var out []Inserted
	err := pipeline(ctx, pool, beginSQL, prelude{}, func(b *pgx.Batch) {
		if lockWait > 0 {
			b.Queue(lockTimeoutSQL, strconv.FormatInt(lockWait.Milliseconds(), 10))
		}
		sql := s.sql(insertCommittedSQL)
		if len(handoff.Channels) > 0 {
			sql = s.sql(insertHandedOffSQL)
		}
		b.Queue(sql, insertArgs(jobs, answerIndexes, handoff)...).Query(func(rows pgx.Rows) (err error) {
			out, err = collectInserted(rows, jobs, answerIndexes)
			return err
		})
	})
	return out, err
}

// newJobColumns are the columns of notifications that are stored as the request has them. A new one is a line here.
var newJobColumns = columns[NewJob]{
	{"tenant", "text", of(func(j *NewJob) pgtype.Text { return text(j.Tenant) })},
	{"idempotency_key", "text", of(func(j *NewJob) pgtype.Text { return text(j.Key) })},
	{"request_fingerprint", "bytea", fingerprints},
	{"recipient", "text", of(func(j *NewJob) pgtype.Text { return text(j.Recipient) })},
	{"recipient_key", "text", of(func(j *NewJob) pgtype.Text { return text(j.RecipientKey) })},
	{"channel", "text", of(func(j *NewJob) pgtype.Text { return text(j.Channel) })},
	{"payload", "json", payloads},
	{"priority", "smallint", of(func(j *NewJob) pgtype.Int2 { return int2(j.Priority) })},
	{"expires_at", "timestamptz", of(func(j *NewJob) pgtype.Timestamptz { return optionalTime(j.ExpiresAt) })},
	{"max_attempts", "smallint", of(func(j *NewJob) pgtype.Int2 { return int2(j.MaxAttempts) })},
	{"on_ambiguous", "smallint", of(func(j *NewJob) pgtype.Int2 { return int2(j.policy()) })},
	{"trace_context", "text", of(func(j *NewJob) pgtype.Text { return optional(j.TraceContext) })},
}

func insertArgs(jobs []NewJob, answerIndexes []int, handoff Handoff) []any {
	token := pgUUID(handoff.Token)
	token.Valid = len(handoff.Channels) > 0
	return newJobColumns.args(jobs,
		append([]string{}, handoff.Channels...), token, handoff.Worker, micros(handoff.Lease),
		idTails(answerIndexes),
		column(jobs, func(j *NewJob) pgtype.Timestamptz { return optionalTime(j.SendAt) }),
		column(jobs, func(j *NewJob) pgtype.Int8 { return int8(micros(j.Delay)) }),
	)
}

// idTails are the ends of new ids.
func idTails(answerIndexes []int) any {
	random := make([]byte, 6*len(answerIndexes))
	_, _ = rand.Read(random) // never fails
	return column(answerIndexes, func(index *int) pgtype.Text {
		tail := idTail(*index, random[:6])
		random = random[6:]
		return text(tail)
	})
}

func fingerprints(jobs []NewJob) any {
	all := make([][]byte, len(jobs))
	for i := range jobs {
		all[i] = jobs[i].Fingerprint
	}
	return all
}

func payloads(jobs []NewJob) any {
	all := make([]json.RawMessage, len(jobs))
	for i := range jobs {
		all[i] = jobs[i].Payload
	}
	return all
}

// policy is how on_ambiguous is stored.
func (j *NewJob) policy() int16 {
	if j.Park {
		return ambiguousPark
	}
	return ambiguousRetry
}

// idTail is the last 64 bits of an id in hex: the variant, 14 bits of the answer's index, 48 random bits.
func idTail(index int, random []byte) string {
	var tail [8]byte
	tail[0], tail[1] = 0x80|byte(index>>8)&0x3f, byte(index)
	copy(tail[2:], random)
	return hex.EncodeToString(tail[:])
}

// answerIndex is the index in the id of a new job.
func answerIndex(id uuid.UUID) int { return int(id[8]&0x3f)<<8 | int(id[9]) }

func collectInserted(rows pgx.Rows, jobs []NewJob, answerIndexes []int) ([]Inserted, error) {
	var created time.Time
	var stored, handedOff pgtype.FlatArray[pgtype.UUID]
	if _, err := pgx.ForEachRow(rows, []any{&created, &stored, &handedOff, nil}, func() error { return nil }); err != nil {
		return nil, err
	}
	out := make([]Inserted, slices.Max(answerIndexes)+1)
	for _, id := range stored {
		out[answerIndex(id.Bytes)] = Inserted{ID: id.Bytes, CreatedAt: created}
	}
	for _, id := range handedOff {
		out[answerIndex(id.Bytes)].HandedOff = true
	}
	for i, index := range answerIndexes {
		if r := &out[index]; r.ID != uuid.Nil {
			r.ScheduledAt = jobs[i].dueAt(r.CreatedAt)
			r.NextAttemptAt = r.ScheduledAt
			if r.CreatedAt.After(r.ScheduledAt) {
				r.NextAttemptAt = r.CreatedAt
			}
		}
	}
	return out, nil
}

// dueAt is what insertSQL makes of the times of a job that was created at the given one.
func (j *NewJob) dueAt(created time.Time) time.Time {
	if j.SendAt.IsZero() {
		return created.Add(j.Delay.Truncate(time.Microsecond))
	}
	return j.SendAt
}

// A new statement, since one that reads beside the insert has the insert's snapshot and would not see the row that won. It is followed by a
// write, for what is found: see witnessSQL.
var readBackSQL = register(`
with taken as materialized (
    select n.id, n.tenant, n.idempotency_key, n.request_fingerprint, n.recipient, n.max_attempts, n.on_ambiguous
      from unnest($1::text[], $2::text[]) as i(tenant, idempotency_key)
      join @notifications n on n.tenant = i.tenant and n.idempotency_key = i.idempotency_key
)
select i.position - 1, n.id, n.request_fingerprint, n.recipient, n.max_attempts, n.on_ambiguous = {park}, {fault},
       (select `+witnessSQL+` is null from taken limit 1)
  from (select i.*, coalesce(i.send_at, statement_timestamp() + i.delay_us * interval '1 microsecond') as due_at
          from unnest($1::text[], $2::text[], $3::timestamptz[], $4::bigint[], $5::timestamptz[]) with ordinality
               as i(tenant, idempotency_key, send_at, delay_us, expires_at, position)
        offset 0) i
  left join taken n on n.tenant = i.tenant and n.idempotency_key = i.idempotency_key`, "{fault}", faultOf)

// ExistingJob is the job that a key belongs to already. MaxAttempts and Park are those of its request with the defaults of the client
// that made it, and stay that whatever becomes of the job's budget.
type ExistingJob struct {
	ID          uuid.UUID // none: the key is free
	Fingerprint []byte
	Recipient   string
	MaxAttempts int16
	Park        bool
	Fault       Fault // of the new job, by the database's clock
}

// Same tells whether the job was made by the request with this fingerprint. An erased job has none left; what matters of it is that
// it is not sent again, so it answers every request under its key.
func (e ExistingJob) Same(fingerprint []byte) bool {
	return len(e.Fingerprint) == 0 || bytes.Equal(e.Fingerprint, fingerprint)
}

// ReadBack finds out why jobs were not inserted: which job has the key of each, and what is wrong with the new one. Where there is
// neither, the existing job was removed meanwhile. On a pool it returns when what it found has outlasted what every commit has to.
func (s *Store) ReadBack(ctx context.Context, q Querier, jobs []NewJob) ([]ExistingJob, error) {
	existing := make([]ExistingJob, len(jobs))
	read := func(rows pgx.Rows) error {
		var index int
		var id pgtype.UUID
		var e ExistingJob
		var recipient pgtype.Text
		var maxAttempts pgtype.Int2
		var park pgtype.Bool
		_, err := pgx.ForEachRow(rows, []any{&index, &id, &e.Fingerprint, &recipient, &maxAttempts, &park, &e.Fault, nil}, func() error {
			e.ID, e.Recipient, e.MaxAttempts, e.Park = id.Bytes, recipient.String, maxAttempts.Int16, park.Bool
			existing[index] = e
			return nil
		})
		return err
	}
	pool, own := q.(*pgxpool.Pool)
	if !own {
		return existing, query(ctx, q, s.sql(readBackSQL), readBackArgs(jobs), read)
	}
	err := pipeline(ctx, pool, beginSQL, unpinned, func(b *pgx.Batch) { b.Queue(s.sql(readBackSQL), readBackArgs(jobs)...).Query(read) })
	return existing, err
}

// Witness writes into a transaction that has only read; see witnessSQL.
func (*Store) Witness(ctx context.Context, q Querier) error {
	_, err := q.Exec(ctx, `select `+witnessSQL)
	return err
}

func readBackArgs(jobs []NewJob) []any {
	return []any{
		column(jobs, func(j *NewJob) pgtype.Text { return text(j.Tenant) }),
		column(jobs, func(j *NewJob) pgtype.Text { return text(j.Key) }),
		column(jobs, func(j *NewJob) pgtype.Timestamptz { return optionalTime(j.SendAt) }),
		column(jobs, func(j *NewJob) pgtype.Int8 { return int8(micros(j.Delay)) }),
		column(jobs, func(j *NewJob) pgtype.Timestamptz { return optionalTime(j.ExpiresAt) }),
	}
}
