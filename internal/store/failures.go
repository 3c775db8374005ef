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

// ReasonNotAllowed is the reason of a job that a list of allowed recipients refused.
const ReasonNotAllowed = "not_allowed"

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

	NotAllowed bool // it has ReasonNotAllowed
	OwnAccount bool // see Job.OnOwnAccount
}

var latestFailuresTemplate = `
select o.id, o.status, n.channel, left(coalesce(case when o.reason <> 'expired' then o.last_error end, o.reason, ''), $4::integer), o.finished_at,
       o.reason in ('ambiguous', 'lease_expired'), o.last_error is not null and ` + canRequeueSQL + `,
       ` + irrelevantFailureSQL + ` or ` + supersededSQL + `, num_nonnulls(n.fallback_id, n.fallback_for) > 0,
       case when n.fallback_id is not null then (select f.finished_at from @notification_outcomes f where f.id = n.fallback_id) end,
       o.reason is not distinct from 'not_allowed', ` + onOwnAccountSQL("o") + `
  from (select x.* from {latest} limit $3) o
  join @notifications n on n.id = any(array[o.id]) and ($1::text is null or n.tenant is not distinct from $1)`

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
	return s.readFailures(ctx, pool, failuresStatement(tenant), tenant, statuses, limit)
}

// FailuresFor is like LatestFailures, but omits the failures of tenants' own accounts if tenant is nil.
func (s *Store) FailuresFor(
	ctx context.Context, pool *pgxpool.Pool, tenant *string, statuses []int16, limit int,
) ([]FailureRow, error) {
	if tenant == nil {
		return s.readFailures(ctx, pool, operatorFailuresSQL, nil, statuses, limit)
	}
	return s.LatestFailures(ctx, pool, tenant, statuses, limit)
}

func (s *Store) readFailures(
	ctx context.Context, pool *pgxpool.Pool, st statement, tenant *string, statuses []int16, limit int,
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
				queueForEachRow(b, s.sql(st), []any{tenant, status, limit, ErrorLength}, add)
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
