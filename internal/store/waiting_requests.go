package store

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"
)

// RequestFilter selects the waiting notice requests that could create a certain kind of job. Empty fields other than Tenant match all.
type RequestFilter struct {
	GroupKey  // Tenant may be AllTenants
	Category  string
	User      string
	Channel   string
	Addresses []string // the canonical forms of one recipient
	Priority  int16

	WrittenBefore time.Time
	DueBefore     time.Time // compares the notice's sendAt, or else the time of writing
}

// MaxCountedRequests is the number at which CountWaitingRequests stops.
const MaxCountedRequests = 1000

func (f RequestFilter) args() []any {
	return []any{
		f.Tenant, f.Name, f.Category, f.User, f.Channel, append([]string{}, f.Addresses...), f.Priority,
		optionalTime(f.WrittenBefore), optionalTime(f.DueBefore), MaxCountedRequests,
	}
}

// A request creates no job if it has no users or no category, or if its group was cancelled or replaced after it was written.
// A request may spell its channels in any case. Its time is read in parts, as in request_member(), because timestamptz refuses some
// valid forms, such as the offset +23:00. A local time comes first in the zone +14:00.
const countRequestsTemplate = `
with owners as materialized (
    select u.tenant, u.id from unnest($6::text[]) x (canonical)
     cross join lateral (select k.tenant, k.ref from @user_contacts k where k.canonical = x.canonical and k.removed_at is null offset 0) k
     cross join lateral (select u.tenant, u.id from @users u where u.tenant = k.tenant and u.ref = k.ref offset 0) u
)
select count(*) from (select from ({requests}) r
 cross join lateral (select c.definition from @user_categories c where c.name = r.category offset 0) c
 where r.ended_at is null and cardinality(r.user_ids) > 0
   and $1::text in (chr(10), r.tenant) and $2::text in ('', r.group_name) and $3::text in ('', r.category)
   and ($4::text = '' or $4::text = any(r.user_ids))
   and ($5::text = '' or exists (
           select from jsonb_array_elements(c.definition -> 'Via') v (via), unnest(array[v.via ->> 'Channel', v.via ->> 'Fallback']) n (name)
            where starts_with($5::text || '.', n.name || '.'))
        and (jsonb_typeof(r.options -> 'channels') is distinct from 'array' or exists (
           select from jsonb_array_elements_text(r.options -> 'channels') n (name)
            where starts_with(upper($5::text collate "C") || '.', upper(btrim(n.name) collate "C") || '.'))))
   and (cardinality($6::text[]) = 0 or exists (select from owners o where o.tenant = r.tenant and o.id = any(r.user_ids))
        or exists (select from jsonb_array_elements(r.new_users) u, jsonb_each_text(nullif(u.value -> 'addresses', 'null')) a
                    where u.value ->> 'id' = any(r.user_ids) and lower(a.value collate "C") = any($6::text[])))
   and $7::smallint in (0, case when r.inherits_priority then coalesce((c.definition ->> 'Priority')::smallint, {normal}) else r.priority end)
   and coalesce(r.created_at < $8::timestamptz, true)
   and ($9::timestamptz is null or coalesce((
           select (t.part[1]::date + replace(t.part[2], ',', '.')::time
                   - greatest((coalesce(t.part[3], '0') || ':' || coalesce(t.part[4], '00'))::interval,
                              case when r.options -> 'local' = 'true' then interval '14 hours' end)) at time zone 'UTC'
             from regexp_match(r.options ->> 'sendAt', '([0-9-]+)[Tt ]([0-9:.,]+) ?([+-][0-9][0-9])?:?([0-9][0-9])?') t (part)),
           r.created_at) < $9)
   and (r.group_name is null or not exists (
           select from @groups g where g.tenant = any(array[r.tenant, chr(10)]) and g.name = r.group_name
              and greatest(g.cancelled_at, g.replaced_at) > r.created_at offset 0))
 limit $10::bigint) counted`

var (
	countGroupRequestsSQL = register(countRequestsTemplate,
		"{requests}", `select * from @notice_requests r where r.group_name = $2::text order by r.group_name, r.tenant, r.created_at offset 0`,
	)
	countTenantRequestsSQL = register(countRequestsTemplate,
		"{requests}", `select * from @notice_requests r where r.tenant = $1::text order by r.tenant, r.idempotency_key offset 0`,
	)
	countAllRequestsSQL = register(countRequestsTemplate, "{requests}", `
        (select * from @notice_requests r where r.ended_at is null and not r.postponed order by r.priority, r.tenant, r.next_attempt_at offset 0)
        union all
        (select * from @notice_requests r where r.ended_at is null and r.postponed order by r.next_attempt_at offset 0)`,
	)

	// A table's size needs no privilege. On Citus, the rows are in another table.
	requestsInUseSQL = register(`
select coalesce(pg_relation_size(to_regclass('@notice_requests')) > 0, false)
       or exists (select from pg_extension where extname = 'citus'), ` + ReadsNoticesSQL)
)

var errRequestsUnreadable = errors.New("the role cannot read notice_requests")

// MayNotCountRequests reports whether an error of CountWaitingRequests is due to the role's privileges.
func MayNotCountRequests(err error) bool {
	return errors.Is(err, errRequestsUnreadable) || LacksPrivilege(err)
}

// CountWaitingRequests returns an error for a role that cannot read the requests, unless their table is unused.
func (s *Store) CountWaitingRequests(ctx context.Context, q Querier, filter RequestFilter) (int, error) {
	var inUse, readable bool
	err := query(ctx, q, s.sql(requestsInUseSQL), nil, func(rows pgx.Rows) error { return scanOptional(rows, &inUse, &readable) })
	if err != nil {
		return 0, err
	}
	if !inUse {
		return 0, nil
	}
	if !readable {
		return 0, errRequestsUnreadable
	}

	st := countAllRequestsSQL
	switch {
	case filter.Name != "":
		st = countGroupRequestsSQL
	case filter.Tenant != AllTenants:
		st = countTenantRequestsSQL
	}
	return s.countWithForcedPlan(ctx, q, st, filter.args())
}
