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

// FailureRow is a failed job with its last error, or its reason if it has no error.
type FailureRow struct {
	ID      uuid.UUID
	Status  int16
	Channel string
	Error   string // ErrorLength characters at most
	EndedAt time.Time

	// FallbackEndedAt is zero unless the job has a fallback that has finished.
	FallbackEndedAt time.Time

	Ambiguous  bool // the job may have been delivered
	Redrivable bool // a redrive by Error would requeue it

	// Covered means that the failure is not its request's outcome. If the job is Paired with a fallback or a primary, the
	// state of that job can make it true too.
	Covered bool
	Paired  bool

	NotAllowed bool // it has notifyqtype.ReasonNotAllowed
	OwnAccount bool // see Job.OnOwnAccount
}

// fallbackEndedSQL is when the fallback of job n ended, or NULL.
const fallbackEndedSQL = `case when n.fallback_id is not null then (select f.finished_at from @notification_outcomes f where f.id = n.fallback_id) end`

// hasFallbacksSQL is false if no job has a fallback. Their keys have a prefix; see addFallbacksSQL. ORDER BY selects the index.
const hasFallbacksSQL = `(select true from @notifications k where k.idempotency_key >= 'fallback:' and k.idempotency_key < 'fallback;'
         order by k.idempotency_key limit 1)`

// Only its notification says whether a failure before $5 has a fallback. That lookup takes four of a failure's five pages, so it
// is skipped unless fallbacks are in use.
var latestFailuresTemplate = `
select o.id, o.status, n.channel, left(coalesce(case when o.reason <> 'expired' then o.last_error end, o.reason, ''), $4::integer), o.finished_at,
       o.reason in ('ambiguous', 'lease_expired'), o.last_error is not null and ` + canRequeueSQL + `,
       ` + irrelevantFailureSQL + ` or ` + supersededSQL + `, num_nonnulls(n.fallback_id, n.fallback_for) > 0,
       ` + fallbackEndedSQL + `,
       o.reason is not distinct from 'not_allowed', ` + onOwnAccountSQL("o") + `
  from (select x.* from {latest} limit $3) o
  join @notifications n on n.id = any(array[o.id]) and ($1::text is null or greatest(n.tenant) = $1)
 where ($5::timestamptz is null or o.finished_at > $5 or ` + hasFallbacksSQL + `)
   and ($5 is null or greatest(o.finished_at, ` + fallbackEndedSQL + `) > $5)`

var (
	latestFailuresSQL         = register(latestFailuresTemplate, "{latest}", outcomeScan(nil, "", "$2").latest("x"))
	latestFailuresOfTenantSQL = register(latestFailuresTemplate, "{latest}", outcomeScan(new("any"), "$1", "$2").latest("x"))

	// It skips up to nine failures of tenants' own accounts for each row that it may return.
	operatorFailuresSQL = register(latestFailuresTemplate, "{latest}",
		`(select x.* from `+outcomeScan(nil, "", "$2").latest("x")+` limit 10 * $3::bigint) x where not `+onOwnAccountSQL("x"))
)

// LatestFailures returns up to limit jobs with the highest IDs in the given statuses. A nil tenant means all tenants.
// It returns fewer if statement_timeout is too short.
func (s *Store) LatestFailures(
	ctx context.Context, pool *pgxpool.Pool, tenant *string, statuses []int16, limit int,
) ([]FailureRow, error) {
	return s.readFailures(ctx, pool, failuresStatement(tenant), tenant, statuses, limit, time.Time{})
}

// FailuresFor is like LatestFailures, but keeps only the jobs that ended after a time, or whose fallbacks did. If tenant is nil, it
// omits the failures of tenants' own accounts.
func (s *Store) FailuresFor(
	ctx context.Context, pool *pgxpool.Pool, tenant *string, statuses []int16, limit int, after time.Time,
) ([]FailureRow, error) {
	if tenant == nil {
		return s.readFailures(ctx, pool, operatorFailuresSQL, nil, statuses, limit, after)
	}
	return s.readFailures(ctx, pool, latestFailuresOfTenantSQL, tenant, statuses, limit, after)
}

func (s *Store) readFailures(
	ctx context.Context, pool *pgxpool.Pool, st statement, tenant *string, statuses []int16, limit int, after time.Time,
) ([]FailureRow, error) {
	var all []FailureRow
	add := func(row pgx.CollectableRow) error {
		failure, err := scanFailure(row)
		if err != nil {
			return err
		}

		all = append(all, failure)
		return nil
	}

	for {
		all = all[:0]
		err := poolRead(ctx, pool, func(b *pgx.Batch) {
			for _, status := range statuses {
				queueForEachRow(b, s.sql(st), []any{tenant, status, limit, ErrorLength, optionalTime(after)}, add)
			}
		})
		if mayRetrySmaller(ctx, err, limit) {
			limit = max(1, limit/pageShrinkFactor)
			continue
		}
		if err != nil {
			return nil, err
		}

		slices.SortFunc(all, func(a, b FailureRow) int { return bytes.Compare(b.ID[:], a.ID[:]) })
		return all[:min(limit, len(all))], nil
	}
}

func scanFailure(row pgx.CollectableRow) (FailureRow, error) {
	var failure FailureRow
	var id pgtype.UUID
	err := row.Scan(
		&id,
		&failure.Status,
		&failure.Channel,
		&failure.Error,
		timeScanner{&failure.EndedAt},
		&failure.Ambiguous,
		&failure.Redrivable,
		&failure.Covered,
		&failure.Paired,
		timeScanner{&failure.FallbackEndedAt},
		&failure.NotAllowed,
		&failure.OwnAccount,
	)
	if err != nil {
		return FailureRow{}, err
	}

	failure.ID = id.Bytes
	return failure, nil
}

func failuresStatement(tenant *string) statement {
	if tenant != nil {
		return latestFailuresOfTenantSQL
	}
	return latestFailuresSQL
}
