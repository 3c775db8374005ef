package store

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
)

// An entry for all tenants is changed only by an erasure for all tenants.
const ofErasedAddressSQL = `s.address_hash = any($1::bigint[]) and ($2::text is null or s.tenant is not distinct from $2)`

var (
	eraseUndeliverableSQL = register(`delete from @suppressions s where ` + ofErasedAddressSQL + ` and s.reason in ('bounce', 'invalid')`)
	eraseOptOutsSQL       = register(`update @suppressions s set address = null, code = null, job_id = null where ` + ofErasedAddressSQL)

	eraseSuppressionEventsSQL = register(`
delete from @outbox_events e where e.recipient_key = any($1::text[]) and ($2::text is null or e.tenant = $2)`)
)

// EraseSuppressions deletes the bounces and suppression events of canonical addresses, and reduces their other entries to a
// hash.
func (s *Store) EraseSuppressions(ctx context.Context, q Querier, addresses []string, tenant *string) error {
	secret, err := s.ReadSecret(ctx, q)
	if err != nil || secret == (Secret{}) {
		return err
	}
	return s.eraseHashes(ctx, q, secret.hashes(addresses), tenant)
}

var suppressedByJobsSQL = register(`
select s.address_hash from @suppressions s where s.job_id = any($1::uuid[]) and s.reason = 'invalid'`)

// eraseSubscriptions erases the dead Web Push endpoints of jobs, which cannot be derived from their recipient.
func (s *Store) eraseSubscriptions(ctx context.Context, q Querier, jobs []pgtype.UUID, tenant *string) error {
	hashes, err := collect(ctx, q, s.sql(suppressedByJobsSQL), []any{jobs}, pgx.RowTo[int64])
	if err != nil || len(hashes) == 0 {
		return err
	}
	return s.eraseHashes(ctx, q, hashes, tenant)
}

func (s *Store) eraseHashes(ctx context.Context, q Querier, hashes []int64, tenant *string) error {
	for _, st := range []statement{eraseUndeliverableSQL, eraseOptOutsSQL} {
		if _, err := q.Exec(ctx, s.sql(st), hashes, tenant); err != nil {
			return err
		}
	}
	keys := column(hashes, suppressionEventKey)
	_, err := q.Exec(ctx, s.sql(eraseSuppressionEventsSQL), keys, tenant)
	if err == nil {
		_, err = q.Exec(ctx, s.sql(eraseDeliveriesSQL), keys, tenant)
	}
	return err
}

var pruneSuppressionsSQL = register(`
with expired as materialized (
    select s.id from @suppressions s where s.expires_at < statement_timestamp() - $1::bigint * interval '1 microsecond'
     order by s.expires_at limit $2 for update skip locked
)
delete from @suppressions s using expired where s.id = any(array[expired.id])
returning s.id`)

// PruneSuppressions deletes up to limit entries that expired more than keep ago.
func (s *Store) PruneSuppressions(ctx context.Context, pool *pgxpool.Pool, _ uuid.UUID, keep time.Duration, limit int) (Pruned, error) {
	var ids []uuid.UUID
	err := discarding(ctx, pool, func(b *pgx.Batch) { b.Queue(s.sql(pruneSuppressionsSQL), micros(keep), limit).Query(collectIDs(&ids)) })
	return Pruned{Read: len(ids), Deleted: len(ids)}, err
}
