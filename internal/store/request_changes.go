package store

// These statements let an operator list, retry, discard and stop notice requests.

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/notifyqtype"
)

// RequestScope selects an operator's requests. Empty fields other than Tenant match all.
type RequestScope struct {
	GroupKey // Tenant may be AllTenants
	Category string
	Until    time.Time // compares the time of the refusal, or when a waiting request was written
}

func (r RequestScope) args(more ...any) []any {
	return append([]any{r.Tenant, r.Name, r.Category, optionalTime(r.Until)}, more...)
}

const (
	requestInScopeSQL = `$1::text in (chr(10), r.tenant) and $2::text in ('', r.group_name) and $3::text in ('', r.category)`

	// These name only columns without an index, so that a change can use no index but the primary key.
	requestRefusedSQL = `r.outcome = 'refused'`
	requestSendsSQL   = `r.outcome is null and (r.user_ids <> '{}' or r.replaces)`

	refusedRequestsSQL = `
select * from @notice_requests r
 where r.ended_at < coalesce($4::timestamptz, 'infinity') and ` + requestRefusedSQL + ` and ` + requestInScopeSQL
)

// The index has no ID, so the inner query includes the last row's ties, and the outer one sorts them.
var listRefusedRequestsSQL = register(`
select r.id, r.tenant, r.category, coalesce(r.group_name, ''), r.user_ids[:10], coalesce(r.last_error, ''), r.created_at, r.ended_at
  from (` + refusedRequestsSQL + ` and r.ended_at >= $5::timestamptz and (r.ended_at > $5 or r.id > $6::uuid)
         order by r.ended_at fetch first ($7::bigint) rows with ties) r
 order by r.ended_at, r.id limit $7`)

// RefusedRequests returns up to limit refused requests after the cursor. Their errors are not masked.
func (s *Store) RefusedRequests(
	ctx context.Context, pool *pgxpool.Pool, scope RequestScope, after Cursor, limit int,
) ([]notifyqtype.RefusedRequest, error) {
	args := scope.args(after.At, pgUUID(after.ID), limit)
	return collectWithForcedPlan(ctx, s, pool, s.sql(listRefusedRequestsSQL), args, scanRefusedRequest)
}

func scanRefusedRequest(row pgx.CollectableRow) (notifyqtype.RefusedRequest, error) {
	var r notifyqtype.RefusedRequest
	err := row.Scan(
		(*[16]byte)(&r.ID),
		&r.Tenant,
		&r.Category,
		&r.Group,
		&r.Users,
		&r.Error,
		timeScanner{&r.CreatedAt},
		timeScanner{&r.RefusedAt},
	)
	return r, err
}

// A request keeps all of its new users until the last one is stored.
var countLostUsersSQL = register(`
select count(distinct (r.tenant, n.value ->> 'id'))
  from (` + refusedRequestsSQL + ` order by r.ended_at offset 0) r, jsonb_array_elements(r.new_users) n
 where not exists (select from @users u where u.tenant = r.tenant and u.id = n.value ->> 'id' order by u.tenant, u.id offset 0)
    or r.opt_outs_kept is not true and jsonb_contains(n.value -> 'preferences', jsonb_build_array(jsonb_build_object('enabled', false)))`)

// CountLostUsers counts the new users of refused requests who are not stored, or whose opt-outs are not.
func (s *Store) CountLostUsers(ctx context.Context, pool *pgxpool.Pool, scope RequestScope) (int, error) {
	return s.countWithForcedPlan(ctx, pool, countLostUsersSQL, scope.args())
}

var (
	findRefusedRequestsSQL = register(`select r.id from (` + refusedRequestsSQL + ` order by r.ended_at offset 0) r`)

	findWaitingRequestsSQL = register(`
select r.id
  from ((select * from @notice_requests r where r.ended_at is null and not r.postponed order by r.priority, r.tenant, r.next_attempt_at offset 0)
        union all
        (select * from @notice_requests r where r.ended_at is null and r.postponed order by r.next_attempt_at offset 0)) r
 where r.created_at < $4::timestamptz and ` + requestSendsSQL + ` and ` + requestInScopeSQL)
)

// The lock waits for a worker that is applying the request. If the request is then gone, its jobs are committed. With SKIP
// LOCKED, a stop would miss both the request and those jobs.
const changeRequestsTemplate = `
with locked as materialized (
    select r.id from @notice_requests r where r.id = any($1::uuid[]) and {state} order by r.id for update
)
{change} where r.id = any(array(select id from locked))`

var (
	// The new due time keeps Health from taking the request for overdue.
	retryRequestsSQL = register(changeRequestsTemplate,
		"{state}", requestRefusedSQL,
		"{change}", `update @notice_requests r set outcome = null, ended_at = null, failures = 0, next_attempt_at = statement_timestamp()`,
	)
	discardRequestsSQL = register(changeRequestsTemplate,
		"{state}", requestRefusedSQL,
		"{change}", `delete from @notice_requests r`,
	)

	// A worker stores the new users of such a request, and then deletes it.
	stopRequestsSQL = register(changeRequestsTemplate,
		"{state}", requestSendsSQL,
		"{change}", `update @notice_requests r set user_ids = '{}', options = '{}', replaces = false`,
	)
)

// A RequestChange is one of an operator's actions on requests.
type RequestChange struct {
	What   string // its name in the audit log
	find   statement
	change statement
}

// An operator's actions on requests.
var (
	RetryRequests   = RequestChange{What: "retry_requests", find: findRefusedRequestsSQL, change: retryRequestsSQL}
	DiscardRequests = RequestChange{What: "discard_requests", find: findRefusedRequestsSQL, change: discardRequestsSQL}
	StopRequests    = RequestChange{What: "stop_requests", find: findWaitingRequestsSQL, change: stopRequestsSQL}
)

// FindRequestsToChange counts the requests that a change applies to, and returns the IDs of up to limit of them.
// scope must have Until.
func (s *Store) FindRequestsToChange(
	ctx context.Context, pool *pgxpool.Pool, change RequestChange, scope RequestScope, limit int,
) (ids []uuid.UUID, count int, err error) {
	err = s.Query(ctx, pool, s.sql(change.find), scope.args(), func(rows pgx.Rows) error {
		var id uuid.UUID
		tag, err := pgx.ForEachRow(rows, []any{(*[16]byte)(&id)}, func() error {
			if len(ids) < limit {
				ids = append(ids, id)
			}
			return nil
		})
		count = int(tag.RowsAffected())
		return err
	})
	return ids, count, err
}

// ChangeRequests changes and counts those of the requests that are still in the change's state. tx must have forced plans.
func (s *Store) ChangeRequests(ctx context.Context, tx Querier, change RequestChange, ids []uuid.UUID) (int, error) {
	tag, err := tx.Exec(ctx, s.sql(change.change), uuids(ids))
	return int(tag.RowsAffected()), err
}
