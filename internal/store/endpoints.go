package store

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
)

// EndpointKey identifies a webhook endpoint by name and address.
type EndpointKey struct {
	Name   string
	Target string
}

// Endpoint is the stored state of a webhook endpoint. Times that do not apply are zero.
type Endpoint struct {
	EndpointKey
	Failures     int64
	FailingSince time.Time
	DisabledAt   time.Time
	EnabledAt    time.Time
	Reason       string
	SlowedDown   bool // set only by ListEndpoints
}

// A relay renews the pacing lease for as long as the endpoint has a rate and refuses requests.
const slowedDownSQL = `coalesce(w.paced_until > statement_timestamp(), false)`

const endpointColumns = ` w.name, w.target, w.failures, w.failing_since, w.disabled_at, w.enabled_at, coalesce(w.reason, '')`

func scanEndpoint(row pgx.CollectableRow) (Endpoint, error) {
	var endpoint Endpoint
	err := row.Scan(endpoint.targets()...)
	return endpoint, err
}

func (e *Endpoint) targets() []any {
	return []any{&e.Name, &e.Target, &e.Failures, timeScanner{&e.FailingSince}, timeScanner{&e.DisabledAt}, timeScanner{&e.EnabledAt}, &e.Reason}
}

// Each endpoint is listed with its most recently registered address.
var listEndpointsSQL = register(`
select distinct on (w.name)` + endpointColumns + `, ` + slowedDownSQL + `
  from @webhook_endpoints w
 order by w.name, w.met_at desc
 limit $1`)

// ListEndpoints returns up to limit endpoints, ordered by name.
func (s *Store) ListEndpoints(ctx context.Context, q Querier, limit int) ([]Endpoint, error) {
	return collect(ctx, q, s.sql(listEndpointsSQL), []any{limit}, func(row pgx.CollectableRow) (Endpoint, error) {
		var endpoint Endpoint
		err := row.Scan(append(endpoint.targets(), &endpoint.SlowedDown)...)
		return endpoint, err
	})
}

var endpointsSQL = register(`
select` + endpointColumns + `
  from unnest($1::text[], $2::text[]) as k(name, target)
  join @webhook_endpoints w on w.name = k.name and w.target = k.target`)

// Endpoints returns the endpoints with the given keys.
func (s *Store) Endpoints(ctx context.Context, pool *pgxpool.Pool, keys []EndpointKey) ([]Endpoint, error) {
	return s.queryEndpoints(ctx, pool, s.sql(endpointsSQL), keys)
}

// Rows are locked in bytewise key order.
var registerEndpointsSQL = register(`
insert into @webhook_endpoints as w (name, target)
select k.name, k.target from unnest($1::text[], $2::text[]) as k(name, target) group by k.name, k.target
 order by k.name collate "C", k.target collate "C"
on conflict (name, target) do update set met_at = excluded.met_at
returning` + endpointColumns)

// RegisterEndpoints registers endpoints and returns their state.
func (s *Store) RegisterEndpoints(ctx context.Context, pool *pgxpool.Pool, keys []EndpointKey) ([]Endpoint, error) {
	return s.queryEndpoints(ctx, pool, s.sql(registerEndpointsSQL), keys)
}

func (s *Store) queryEndpoints(ctx context.Context, pool *pgxpool.Pool, sql string, keys []EndpointKey) ([]Endpoint, error) {
	names := column(keys, func(k *EndpointKey) pgtype.Text { return text(k.Name) })
	targets := column(keys, func(k *EndpointKey) pgtype.Text { return text(k.Target) })
	var found []Endpoint
	err := pipeline(ctx, pool, beginSQL, freePlansPrelude, func(b *pgx.Batch) {
		b.Queue(sql, names, targets).Query(collectInto(&found, scanEndpoint))
	})
	return found, err
}

// EndpointReport holds a relay's results for an endpoint since its previous report.
type EndpointReport struct {
	EndpointKey
	Succeeded    bool          // at least once
	Failures     int64         // after the last success
	FailingFor   time.Duration // time since the first failure
	Gone         bool          // the receiver no longer accepts events
	DisableAfter time.Duration // duration of continuous failure; 0 means never
}

func (r *EndpointReport) args() []any {
	return []any{r.Name, r.Target, r.Succeeded, r.Failures, micros(r.FailingFor), r.Gone, micros(r.DisableAfter)}
}

// Several relays update this row, so the statement decides whether to disable the endpoint, using the database's clock.
// A disabled endpoint is not modified until an operator enables it.
var reportEndpointSQL = register(`
update @webhook_endpoints w
   set failures = $4::bigint + case when $3::boolean then 0 else w.failures end,
       failing_since = case when $4::bigint > 0
                            then least(case when not $3::boolean then w.failing_since end, t.first_failure)
                            when not $3::boolean then w.failing_since end,
       disabled_at = case when w.disabled_at is not null then w.disabled_at
                          when $6::boolean or {failing} then t.now end,
       reason = case when w.disabled_at is not null then w.reason
                     when $6::boolean then 'gone'
                     when {failing} then 'failing' end
  from (select statement_timestamp() as now, statement_timestamp() - $5::bigint * interval '1 microsecond' as first_failure,
               statement_timestamp() - $7::bigint * interval '1 microsecond' as too_long_ago offset 0) t
 where w.name = $1 and w.target = $2
returning`+endpointColumns, "{failing}", failingTooLong)

// failingTooLong replaces {failing}: the endpoint has failed continuously for at least DisableAfter.
const failingTooLong = `(not $3::boolean and $4::bigint > 0 and $7::bigint > 0
                                and w.failing_since < t.too_long_ago)`

// ReportEndpoint stores a report and returns the new state. found is false if the endpoint does not exist.
func (s *Store) ReportEndpoint(ctx context.Context, pool *pgxpool.Pool, report EndpointReport) (endpoint Endpoint, found bool, err error) {
	var rows []Endpoint
	err = pipeline(ctx, pool, beginSQL, freePlansPrelude, func(b *pgx.Batch) {
		b.Queue(s.sql(reportEndpointSQL), report.args()...).Query(collectInto(&rows, scanEndpoint))
	})
	if err != nil {
		return Endpoint{}, false, err
	}
	if len(rows) == 0 {
		return Endpoint{}, false, nil
	}

	return rows[0], true, nil
}

// PacingLease lets one relay send to an endpoint that refuses requests, while the others wait; see internal/relay/throttle.go.
type PacingLease struct {
	EndpointKey
	Length time.Duration // from now
	Held   bool          // by the caller
}

// It skips locked rows, so it needs no lock order.
var takePacingLeasesSQL = register(`
with found as materialized (
    select k.name, k.target, l.paced_until, (l.paced_by = $1::uuid or l.paced_until < statement_timestamp()) is not false as free,
           statement_timestamp() + k.length * interval '1 microsecond' as wanted_until
      from unnest($2::text[], $3::text[], $4::bigint[]) as k(name, target, length)
     cross join lateral (
         select w.paced_by, w.paced_until from @webhook_endpoints w where w.name = k.name and w.target = k.target for update skip locked) l
), taken as (
    update @webhook_endpoints w set paced_by = $1::uuid, paced_until = f.wanted_until
      from found f where f.free and w.name = any(array[f.name]) and w.target = f.target
)
select f.name, f.target, f.free,
       (extract(epoch from case when f.free then f.wanted_until else f.paced_until end - statement_timestamp()) * 1000000)::bigint
  from found f`)

// TakePacingLeases takes or renews the wanted leases that no other relay holds. It returns the current leases, except those of
// endpoints that are locked or deleted.
func (s *Store) TakePacingLeases(ctx context.Context, pool *pgxpool.Pool, relay uuid.UUID, wanted []PacingLease) ([]PacingLease, error) {
	names := column(wanted, func(l *PacingLease) pgtype.Text { return text(l.Name) })
	targets := column(wanted, func(l *PacingLease) pgtype.Text { return text(l.Target) })
	lengths := column(wanted, func(l *PacingLease) pgtype.Int8 { return pgInt8(micros(l.Length)) })

	var leases []PacingLease
	err := poolWriteAsync(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(takePacingLeasesSQL), pgUUID(relay), names, targets, lengths).Query(collectInto(&leases, scanPacingLease))
	})
	return leases, err
}

func scanPacingLease(row pgx.CollectableRow) (PacingLease, error) {
	var lease PacingLease
	var length int64
	if err := row.Scan(&lease.Name, &lease.Target, &lease.Held, &length); err != nil {
		return PacingLease{}, err
	}

	lease.Length = fromMicros(length)
	return lease, nil
}

// The start of the missed period is kept until its events are redriven, so that enabling can be retried after an error.
var enableEndpointSQL = register(`
with enabled as (
    update @webhook_endpoints w
       set missed_since = least(w.missed_since, w.failing_since, w.disabled_at), enabled_at = statement_timestamp(),
           failures = 0, failing_since = null, disabled_at = null, reason = null
      from (select k.name, k.target from @webhook_endpoints k where k.name = $1 order by k.target for update) k
     where w.name = k.name and w.target = k.target
    returning w.name, w.missed_since
), operation as (
    insert into @operations (id, what, endpoint, actor, reason, bulk_id, details) overriding system value
    select distinct {operation_id}, 'enable_endpoint', name, $2::text, $3::text, $4::uuid, $5::text from enabled
)
select count(*), min(missed_since) from enabled`)

// EnableEndpoint enables an endpoint. found is false if it does not exist. since is when it started to miss events, or
// zero.
func (s *Store) EnableEndpoint(
	ctx context.Context, q Querier, name string, action BulkAction,
) (since time.Time, found bool, err error) {
	var n int
	args := append([]any{name}, action.args()...)
	err = q.QueryRow(ctx, s.sql(enableEndpointSQL), args...).Scan(&n, timeScanner{&since})
	if err != nil {
		return time.Time{}, false, err
	}
	return since, n > 0, nil
}

var clearMissedSinceSQL = register(`update @webhook_endpoints set missed_since = null where name = $1 and missed_since = $2`)

// ClearMissedSince records that the events an endpoint missed since the given time have been redriven.
func (s *Store) ClearMissedSince(ctx context.Context, q Querier, name string, since time.Time) error {
	_, err := q.Exec(ctx, s.sql(clearMissedSinceSQL), name, storedTime(since))
	return err
}

// Finds events that were parked for an obsolete address, or just after their endpoint was enabled.
var heldSQL = register(`
select n.name
  from unnest($1::text[]) as n(name)
 cross join lateral (
     select from @outbox_events e
      where e.parked_reason = 'disabled' and e.endpoint >= n.name and e.endpoint <= n.name
        and e.parked_at < statement_timestamp() - interval '10 seconds'
      order by e.endpoint limit 1) e`)

// Held returns the named endpoints whose events have been parked as disabled for some time.
func (s *Store) Held(ctx context.Context, pool *pgxpool.Pool, names []string) ([]string, error) {
	var found []string
	err := poolWrite(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(heldSQL), names).Query(collectInto(&found, pgx.RowTo[string]))
	})
	return found, err
}
