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

// SKIP LOCKED prevents deadlocks with recording: a row locked by recovery or by this worker is left for the next round.
// A skipped row is not a lost claim; only the token shows that. The result includes the job's expiry, which the
// worker's clocks cannot determine.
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

// Renew extends leases to d from now and returns the renewed claims.
func (s *Store) Renew(ctx context.Context, pool *pgxpool.Pool, claims Claims, d time.Duration) (Renewed, error) {
	return s.fenced(ctx, pool, s.sql(renewSQL), claims, micros(d))
}

// Assignment is a claim whose call is about to start.
type Assignment struct {
	ID, Token uuid.UUID
	Provider  string // empty if the channel has only one
	Scope     string // of its subqueue
}

var assignmentColumns = columns[Assignment]{
	{"id", "uuid", of(func(a *Assignment) pgtype.UUID { return pgUUID(a.ID) })},
	{"token", "uuid", of(func(a *Assignment) pgtype.UUID { return pgUUID(a.Token) })},
	{"provider", "text", of(func(a *Assignment) pgtype.Text { return optional(a.Provider) })},
	{"subqueue", "text", of(func(a *Assignment) pgtype.Text {
		return text(Routing{Provider: a.Provider, Pinned: true}.Subqueue(a.Scope))
	})},
}

var startSQL = register(`
with mine as materialized (
    select q.id, m.provider, m.subqueue, statement_timestamp() as now
      from unnest({arrays}) as m({columns})
     cross join lateral (
         select q.id from @notification_queue q where q.id = m.id and q.claim_token = m.token for update skip locked) q
)
update @notification_queue q
   set started_at = statement_timestamp(), leased_until = statement_timestamp() + $1::bigint * interval '1 microsecond',
       provider = coalesce(mine.provider, q.provider), subqueue = case when mine.provider is null then q.subqueue else mine.subqueue end
  from mine where q.id = any(array[mine.id])
returning q.id, q.claim_token, `+expiresAfterSQL, assignmentColumns.parts(2)...)

// Start writes started_at, pins each job to its provider and renews the lease by d.
func (s *Store) Start(ctx context.Context, pool *pgxpool.Pool, jobs []Assignment, d time.Duration) (Renewed, error) {
	return renewing(ctx, pool, s.sql(startSQL), assignmentColumns.args(jobs, micros(d)))
}

// Claims holds IDs and their claim tokens in parallel slices.
type Claims struct {
	IDs    []uuid.UUID
	Tokens []uuid.UUID
}

// Claim identifies one claim on a row. The ID is not enough: after an outage longer than the lease, a process may hold
// both an old and a new claim on the same row.
type Claim struct{ ID, Token uuid.UUID }

// Add appends one claim.
func (c *Claims) Add(id, token uuid.UUID) {
	c.IDs, c.Tokens = append(c.IDs, id), append(c.Tokens, token)
}

// Renewed holds the claims whose leases were extended.
type Renewed struct {
	Claims
	// ExpiresAfter is how long each job has until it expires: 0 if it never does, and negative if it has expired.
	ExpiresAfter []time.Duration
}

// Len is the number of claims.
func (c *Claims) Len() int { return len(c.IDs) }

// args returns the parameters in lock order, as statements without SKIP LOCKED require.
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

// fenced runs a renewal whose first two parameters are claims.
func (s *Store) fenced(ctx context.Context, pool *pgxpool.Pool, sql string, claims Claims, args ...any) (Renewed, error) {
	return renewing(ctx, pool, sql, append(claims.args(), args...))
}

// renewing runs a statement that returns the claims it has renewed.
func renewing(ctx context.Context, pool *pgxpool.Pool, sql string, args []any) (Renewed, error) {
	var done Renewed
	err := pinned(ctx, pool, func(b *pgx.Batch) {
		b.Queue(sql, args...).Query(func(rows pgx.Rows) error {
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
			if err := rows.Scan((*[16]byte)(&id)); err != nil { // uuid.UUID's Scan method would convert through text
				return err
			}
			*into = append(*into, id)
		}
		return rows.Err()
	}
}

// collectArray is like collectIDs for a statement that returns one array, which is cheaper per ID.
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
