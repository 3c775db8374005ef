package store

// These statements keep a request of notify_json from being sent twice after a restore; see package journal.

import (
	"context"
	"slices"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq/internal/wire/journal"
)

var (
	everyRequestSQL = register(`select r.id, r.user_ids, r.replayed_events from @notice_requests r`)

	addReplayedEventsSQL = register(`
update @notice_requests r set replayed_events = r.replayed_events || $2::text[], replayed_at = statement_timestamp() where r.id = $1`)

	markRestoredSQL = register(`update @notice_requests r set replayed_events = '{}' where r.outcome is null and r.replayed_events is null`)
)

// EachRequest visits the requests of all tenants. A role that cannot read them gets none.
func (s *Store) EachRequest(ctx context.Context, tx Querier, visit func(*journal.Request)) error {
	if readable, err := s.mayReadRequests(ctx, tx); !readable {
		return err
	}

	var r journal.Request
	targets := []any{(*[16]byte)(&r.ID), &r.Users, &r.Events}
	return s.scanAll(ctx, tx, everyRequestSQL, nil, targets, func() { visit(&r) })
}

// AddReplayedEvents stores events for the call that stores a request's notice. It reports whether the request still exists.
func (s *Store) AddReplayedEvents(ctx context.Context, tx Querier, request uuid.UUID, events []string) (bool, error) {
	tag, err := tx.Exec(ctx, s.sql(addReplayedEventsSQL), pgUUID(request), events)
	return tag.RowsAffected() > 0, err
}

// MarkRestoredRequests tells workers that the waiting requests may have been applied before, even if they have no events.
func (s *Store) MarkRestoredRequests(ctx context.Context, tx Querier) error {
	if _, err := tx.Exec(ctx, s.sql(beforeScrubSQL)); err != nil {
		return err
	}

	_, err := tx.Exec(ctx, s.sql(markRestoredSQL))
	return err
}

// RequestSearch selects the other requests that have a notice's key and one of its users.
type RequestSearch struct {
	Tenant string
	Key    string
	Users  []string

	// These describe the notice's own request, and are zero if it has none.
	Own       uuid.UUID
	WrittenAt time.Time
}

func (r RequestSearch) args() []any {
	return []any{r.Tenant, r.Key, append([]string{}, r.Users...), pgUUID(r.Own)}
}

// RelatedRequests is the result of DeferRelatedRequests.
type RelatedRequests struct {
	HasEvents bool // ReplayedRequests may find one

	// These have the IDs of requests that were written before the notice.
	byFirstUser map[string][]string
	lists       []string // with several users
}

// Earlier returns the IDs of the requests that were written before the notice and may have one of the users, oldest first.
func (r *RelatedRequests) Earlier(users []string) []string {
	if len(users) == 0 {
		return nil
	}

	ids := slices.Clone(r.lists)
	for _, user := range users {
		ids = append(ids, r.byFirstUser[user]...)
	}

	slices.Sort(ids)
	return slices.Compact(ids)
}

// The operator && would take quadratic time.
const sharesUserSQL = `exists (select unnest(r.user_ids) intersect select unnest($3::text[]))`

var (
	// A campaign can have thousands of requests with one key, and each of them runs this. It therefore reads only the ten oldest
	// requests that start with each user, and the key's ten oldest lists. A list has no user in the result, and a row without an
	// ID stands for the requests with events.
	relatedRequestsSQL = register(`
select r.id::text, x.id from unnest($3::text[]) x (id)
 cross join lateral (select r.id from @notice_requests r
                      where r.tenant = any(array[$1::text]) and r.idempotency_key = $2::text and r.user_ids[1] = x.id
                        and r.created_at < coalesce($5::timestamptz, 'infinity')
                      order by r.tenant, r.created_at limit 10) r
union all
select r.id::text, ''
  from (select r.id, r.user_ids from @notice_requests r
         where r.idempotency_key = any(array[$2::text]) and r.tenant = $1::text and cardinality(r.user_ids) > 1
           and r.created_at < coalesce($5::timestamptz, 'infinity')
         order by r.idempotency_key, r.created_at limit 10) r
 where ` + sharesUserSQL + `
union all
(select '', '' from @notice_requests r
  where r.idempotency_key = any(array[$2::text]) and r.tenant = $1::text and r.replayed_events <> '{}' and r.id <> $4::uuid
  order by r.idempotency_key limit 1)`)

	replayedRequestsSQL = register(`
select r.id::text
  from (select r.id, r.user_ids from @notice_requests r
         where r.idempotency_key = any(array[$2::text]) and r.tenant = $1 and r.replayed_events <> '{}'
         order by r.idempotency_key offset 0) r
 where r.id <> $4::uuid and ` + sharesUserSQL)

	readRequestsSQL = register(`
select ` + noticeRequestSQL + `
  from unnest($1::text[]) x (id) cross join lateral (select * from @notice_requests r where r.id = x.id::uuid offset 0) n`)
)

// DeferRelatedRequests sets found with the unit's next round trip.
func (s *Store) DeferRelatedRequests(unit *Unit, search RequestSearch, found *RelatedRequests) {
	args := append(search.args(), optionalTime(search.WrittenAt))
	unit.Defer(s.sql(relatedRequestsSQL), args, func(rows pgx.Rows) error {
		found.byFirstUser = map[string][]string{}

		var id, user string
		_, err := pgx.ForEachRow(rows, []any{&id, &user}, func() error {
			switch {
			case id == "":
				found.HasEvents = true
			case user == "":
				found.lists = append(found.lists, id)
			default:
				found.byFirstUser[user] = append(found.byFirstUser[user], id)
			}
			return nil
		})
		return err
	})
}

// ReplayedRequests returns the IDs of the selected requests that have replayed events.
func (s *Store) ReplayedRequests(ctx context.Context, q Querier, search RequestSearch) ([]string, error) {
	return collectWithForcedPlan(ctx, s, q, s.sql(replayedRequestsSQL), search.args(), pgx.RowTo[string])
}

// ReadRequests visits those of the requests that still exist, in the order of ids. visit may use q.
func (s *Store) ReadRequests(ctx context.Context, q Querier, ids []string, visit func(*NoticeRequest) error) error {
	const batch = 20 // a request can have 8 MiB

	for ids := range slices.Chunk(ids, batch) {
		requests, err := collectWithForcedPlan(ctx, s, q, s.sql(readRequestsSQL), []any{ids}, scanNoticeRequest)
		if err != nil {
			return err
		}

		for _, request := range requests {
			if err := visit(request); err != nil {
				return err
			}
		}
	}
	return nil
}
