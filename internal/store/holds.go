package store

import (
	"context"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
)

// ScopeKind is how wide a scope is. The numbers are stored.
type ScopeKind int16

// The kinds of scope, narrowest first.
const (
	ScopeRecipient   ScopeKind = iota + 1 // one tenant's jobs for one recipient
	ScopeRoute                            // one tenant's jobs for one destination
	ScopeDestination                      // a mail domain or a push host
	ScopeTenant
	ScopeProvider
)

// Scope is a set of a channel's jobs that can fail together. Fields that its kind does not use are zero.
type Scope struct {
	Kind        ScopeKind
	Tenant      string
	Destination string
	Recipient   int64 // a hash
}

// Hold is a scope that workers hold back. Times are relative to the statement, so that no worker's clock matters.
type Hold struct {
	Scope
	Open       bool // the circuit is open; otherwise only the rate is lowered
	Wide       bool // nothing else on the channel has succeeded since
	FailedOver bool // another provider takes the jobs that are not pinned to this one
	Cause      string
	Job        uuid.UUID // its last error explains the hold
	Cooldowns  int

	ProbeIn   time.Duration // until an untried or HIGH job may probe
	RetryIn   time.Duration // until any other job may probe
	ExpiresIn time.Duration
}

// HoldChanges is what a worker has learned about a provider since its last sync.
type HoldChanges struct {
	Provider string // empty if the channel has only one
	Opened   []Hold // inserted or extended
	Renewed  []Hold // extended, unless another worker has closed them
	Closed   []Hold

	// Probing requests the next probe of each, and postpones its times for the other workers.
	Probing []Hold

	// SucceededAgo, if not zero, is the age of a success, which shows that older holds are not wide.
	SucceededAgo time.Duration
}

// ProbeGrant lets one worker probe a scope.
type ProbeGrant struct {
	Scope
	Retry bool      // the cooldown is over, so any job may probe
	Round int       // earlier probes
	At    time.Time // by the database's clock
}

var holdColumns = columns[Hold]{
	{"open", "boolean", perItem(func(h *Hold) pgtype.Bool { return boolean(h.Open) })},
	{"kind", "smallint", perItem(func(h *Hold) pgtype.Int2 { return int2(int16(h.Kind)) })},
	{"tenant", "text", perItem(func(h *Hold) pgtype.Text { return text(h.Tenant) })},
	{"destination", "text", perItem(func(h *Hold) pgtype.Text { return text(h.Destination) })},
	{"recipient", "bigint", perItem(func(h *Hold) pgtype.Int8 { return pgInt8(h.Recipient) })},
	{"cause", "text", perItem(func(h *Hold) pgtype.Text { return text(h.Cause) })},
	{"wide", "boolean", perItem(func(h *Hold) pgtype.Bool { return boolean(h.Wide) })},
	{"failed_over", "boolean", perItem(func(h *Hold) pgtype.Bool { return boolean(h.FailedOver) })},
	{"job_id", "uuid", perItem(func(h *Hold) pgtype.UUID { return pgUUID(h.Job) })},
	{"probe_in", "bigint", perItem(func(h *Hold) pgtype.Int8 { return pgInt8(micros(h.ProbeIn)) })},
	{"retry_in", "bigint", perItem(func(h *Hold) pgtype.Int8 { return pgInt8(micros(h.RetryIn)) })},
	{"expires_in", "bigint", perItem(func(h *Hold) pgtype.Int8 { return pgInt8(micros(h.ExpiresIn)) })},
}

// Times are computed in a subquery because Citus refuses the clock in expressions over a row that is being updated.
const (
	givenHoldsSQL = `(
    select g.*, statement_timestamp() as now, statement_timestamp() + g.probe_in * interval '1 microsecond' as probe_at,
           statement_timestamp() + g.retry_in * interval '1 microsecond' as retry_at,
           statement_timestamp() + g.expires_in * interval '1 microsecond' as expires_at
      from unnest({arrays}) as g({columns}) offset 0) g`
	isGivenHoldSQL = `h.channel = $1 and h.open = g.open and h.kind = g.kind and h.tenant = any(array[g.tenant])
   and h.destination = g.destination and h.recipient = g.recipient and h.provider = $2`
	// A hold that began in the future was written before the clock was set back.
	holdIsLiveSQL = `(h.expires_at > statement_timestamp() and h.since < statement_timestamp() + interval '5 seconds')`
)

var (
	expireHoldsSQL = register(`delete from @holds h where h.channel = $1 and not ` + holdIsLiveSQL)
	closeHoldsSQL  = register(`delete from @holds h using `+givenHoldsSQL+` where `+isGivenHoldSQL, holdColumns.placeholders(3)...)
	openHoldsSQL   = register(`
insert into @holds as h (channel, open, kind, tenant, destination, recipient, provider, cause, wide, failed_over, job_id,
                         since, probe_at, retry_at, expires_at)
select $1, g.open, g.kind, g.tenant, g.destination, g.recipient, $2, g.cause, g.wide, g.failed_over, g.job_id,
       g.now, g.probe_at, g.retry_at, g.expires_at
  from `+givenHoldsSQL+`
on conflict (channel, open, kind, tenant, destination, recipient, provider) do update
   set probe_at = greatest(h.probe_at, excluded.probe_at), expires_at = greatest(h.expires_at, excluded.expires_at)`, holdColumns.placeholders(3)...)
	renewHoldsSQL = register(`
update @holds h
   set cause = g.cause, job_id = g.job_id, failed_over = g.failed_over,
       probe_at = greatest(h.probe_at, g.probe_at), expires_at = greatest(h.expires_at, g.expires_at)
  from `+givenHoldsSQL+` where `+isGivenHoldSQL, holdColumns.placeholders(3)...)
	narrowHoldsSQL = register(`
update @holds h set wide = false
 where h.channel = $1 and h.provider = $2 and h.wide and h.since < statement_timestamp() - $3::bigint * interval '1 microsecond'`)
	// The worker that moves probe_at has the probe. If it crashes, another one gets the next.
	takeProbesSQL = register(`
update @holds h
   set probe_at = g.probe_at, probes = h.probes + 1, cooldowns = h.cooldowns + (h.retry_at <= g.now)::int,
       retry_at = case when h.retry_at <= g.now then g.retry_at else h.retry_at end
  from `+givenHoldsSQL+` where `+isGivenHoldSQL+` and h.probe_at <= g.now
returning h.kind, h.tenant, h.destination, h.recipient, h.retry_at = g.retry_at, h.probes - 1, g.now`, holdColumns.placeholders(3)...)
	// channel_states shows whether the channel as a whole is failing, for reports, signals and fallbacks.
	summarizeHoldsSQL = register(`
insert into @channel_states as c (channel, doubted_at, probe_at)
select $1, w.since, w.probe_at
  from (select min(h.since) as since, min(greatest(h.probe_at, h.retry_at)) as probe_at
          from @holds h where h.channel = $1::text and h.wide and not h.failed_over) w
  left join @channel_states o on o.channel = $1::text
 where (o.doubted_at, case when o.doubted_at is not null then o.probe_at end) is distinct from (w.since, w.probe_at)
on conflict (channel) do update set doubted_at = excluded.doubted_at, probe_at = excluded.probe_at`)
	openCircuitsSQL = register(`
select h.kind, h.tenant, h.destination, h.recipient, h.wide, h.cooldowns,
       case when isfinite(h.probe_at) then (extract(epoch from h.probe_at - statement_timestamp()) * 1000000)::bigint else 0 end
  from @holds h
 where h.channel = $1 and h.open and h.provider = $2
 order by h.kind desc
 limit 2000`)
	pruneHoldsSQL = register(`
with old as materialized (
    select h.channel, h.open, h.kind, h.tenant, h.destination, h.recipient, h.provider
      from @holds h where not ` + holdIsLiveSQL + ` limit $1 for update skip locked
)
delete from @holds h using old g
 where h.channel = g.channel and h.open = g.open and h.kind = g.kind and h.tenant = any(array[g.tenant])
   and h.destination = g.destination and h.recipient = g.recipient and h.provider = g.provider`)
)

// channelLockTimeout is how many milliseconds a worker waits for a lock on a channel's shared state.
const channelLockTimeout = "500"

// SyncHolds writes a worker's changes and returns the provider's open circuits and the probes that the worker was granted.
// Syncs of a channel are serialized, so that they cannot deadlock. The commit is asynchronous: workers learn again
// whatever a crash loses.
func (s *Store) SyncHolds(
	ctx context.Context, pool *pgxpool.Pool, channel string, changes HoldChanges,
) (open []Hold, grants []ProbeGrant, err error) {
	err = poolWriteAsync(ctx, pool, func(b *pgx.Batch) {
		b.Queue(lockTimeoutSQL, channelLockTimeout)
		b.Queue(s.sql(lockKeysSQL), []int64{s.claimLockKey(channel + "\x00holds")})
		s.queueHoldChanges(b, channel, changes)

		if len(changes.Probing) > 0 {
			args := holdColumns.args(changes.Probing, channel, changes.Provider)
			queueForEachRow(b, s.sql(takeProbesSQL), args, func(row pgx.CollectableRow) error {
				var g ProbeGrant
				if err := row.Scan(&g.Kind, &g.Tenant, &g.Destination, &g.Recipient, &g.Retry, &g.Round, &g.At); err != nil {
					return err
				}

				grants = append(grants, g)
				return nil
			})
		}

		b.Queue(s.sql(summarizeHoldsSQL), channel)
		queueForEachRow(b, s.sql(openCircuitsSQL), []any{channel, changes.Provider}, func(row pgx.CollectableRow) error {
			h := Hold{Open: true}
			var probeIn int64
			err := row.Scan(&h.Kind, &h.Tenant, &h.Destination, &h.Recipient, &h.Wide, &h.Cooldowns, &probeIn)
			if err != nil {
				return err
			}

			h.ProbeIn = fromMicros(probeIn)
			open = append(open, h)
			return nil
		})
	})
	return open, grants, err
}

// queueHoldChanges deletes a channel's expired holds, and writes all changes except the probes.
func (s *Store) queueHoldChanges(b *pgx.Batch, channel string, changes HoldChanges) {
	b.Queue(s.sql(expireHoldsSQL), channel)

	if len(changes.Closed) > 0 {
		b.Queue(s.sql(closeHoldsSQL), holdColumns.args(changes.Closed, channel, changes.Provider)...)
	}
	if len(changes.Opened) > 0 {
		b.Queue(s.sql(openHoldsSQL), holdColumns.args(changes.Opened, channel, changes.Provider)...)
	}
	if len(changes.Renewed) > 0 {
		b.Queue(s.sql(renewHoldsSQL), holdColumns.args(changes.Renewed, channel, changes.Provider)...)
	}
	if changes.SucceededAgo > 0 {
		b.Queue(s.sql(narrowHoldsSQL), channel, changes.Provider, micros(changes.SucceededAgo))
	}
}

// PruneHolds deletes up to limit expired holds.
func (s *Store) PruneHolds(ctx context.Context, pool *pgxpool.Pool, limit int) (deleted int, err error) {
	err = poolWriteAsync(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(pruneHoldsSQL), limit).Exec(func(tag pgconn.CommandTag) error {
			deleted = int(tag.RowsAffected())
			return nil
		})
	})
	return deleted, err
}

// HoldRow is a live [Hold] as reports show it, with times from the database's clock.
type HoldRow struct {
	Scope
	Channel    string
	Provider   string
	Cause      string
	Open       bool
	Wide       bool
	FailedOver bool
	Job        uuid.UUID
	Since      time.Time
	ProbeAt    time.Time
	RetryAt    time.Time
}

// maxHolds bounds the list of holds.
const maxHolds = 1000

// holdCauseSQL tells a failing lookup from other configuration errors by the error code of the hold's job. 4 is ScopeTenant.
const holdCauseSQL = `case when h.provider = '' and h.kind = 4 and '` + CodeLookupFailed + `' = coalesce(
                (select q.error_code from @notification_queue q where q.id = h.job_id),
                (select o.error_code from @notification_outcomes o where o.id = h.job_id))
            then '` + CodeLookupFailed + `' else h.cause end`

const holdRowSQL = `h.channel, h.open, h.kind, h.tenant, h.destination, h.recipient, ` + holdCauseSQL + `, h.wide, h.job_id,
       h.since, h.probe_at, greatest(h.probe_at, h.retry_at), h.provider, h.failed_over`

var (
	// The table is small, because each worker restricts a bounded number of scopes.
	holdsSQL = register(`
select ` + holdRowSQL + `
  from @holds h
 where h.channel >= '' and ` + holdIsLiveSQL + `
   and ($2::text is null or h.provider <> '` + TenantAccount + `' or h.tenant = $2)
 order by h.provider = '` + TenantAccount + `' and $2::text is null, h.kind desc, h.open desc, h.since, h.channel, h.tenant, h.destination
 limit $1`)
	holdsOnSQL = register(`
select h.*
  from unnest($2::smallint[], $3::text[], $4::text[], $5::bigint[]) as s(kind, tenant, destination, recipient)
 cross join (values (true), (false)) as o(open)
 cross join lateral (
     select ` + holdRowSQL + ` from @holds h
      where h.channel = $1 and h.open = o.open and h.kind = s.kind and h.tenant = s.tenant and h.destination = s.destination
        and h.recipient = s.recipient and ` + holdIsLiveSQL + ` offset 0) h`)
)

// Holds returns up to 1,000 live holds, widest first. Those of tenants' own accounts come last, so that they displace no others.
func (s *Store) Holds(ctx context.Context, pool *pgxpool.Pool) ([]HoldRow, error) {
	return readHolds(ctx, pool, s.sql(holdsSQL), maxHolds, nil)
}

// HoldsFor is like Holds, but omits the own accounts of all tenants except the given one, which may be nil.
func (s *Store) HoldsFor(ctx context.Context, pool *pgxpool.Pool, tenant *string) ([]HoldRow, error) {
	owner := "" // jobs without a tenant have no account
	if tenant != nil {
		owner = *tenant
	}
	return readHolds(ctx, pool, s.sql(holdsSQL), maxHolds, owner)
}

// HoldsOn returns a channel's live holds on the given scopes, in no particular order.
func (s *Store) HoldsOn(ctx context.Context, pool *pgxpool.Pool, channel string, scopes []Scope) ([]HoldRow, error) {
	return readHolds(ctx, pool, s.sql(holdsOnSQL), channel,
		column(scopes, func(s *Scope) pgtype.Int2 { return int2(int16(s.Kind)) }),
		column(scopes, func(s *Scope) pgtype.Text { return text(s.Tenant) }),
		column(scopes, func(s *Scope) pgtype.Text { return text(s.Destination) }),
		column(scopes, func(s *Scope) pgtype.Int8 { return pgInt8(s.Recipient) }))
}

func readHolds(ctx context.Context, pool *pgxpool.Pool, sql string, args ...any) ([]HoldRow, error) {
	var holds []HoldRow
	err := poolRead(ctx, pool, func(b *pgx.Batch) {
		queueForEachRow(b, sql, args, func(row pgx.CollectableRow) error {
			var hold HoldRow
			err := row.Scan(
				&hold.Channel,
				&hold.Open,
				&hold.Kind,
				&hold.Tenant,
				&hold.Destination,
				&hold.Recipient,
				&hold.Cause,
				&hold.Wide,
				(*[16]byte)(&hold.Job),
				timeScanner{&hold.Since},
				timeScanner{&hold.ProbeAt},
				timeScanner{&hold.RetryAt},
				&hold.Provider,
				&hold.FailedOver,
			)
			if err != nil {
				return err
			}

			holds = append(holds, hold)
			return nil
		})
	})
	return holds, err
}
