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
