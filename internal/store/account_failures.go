package store

import (
	"context"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
)

// A failure of a tenant's own account concerns that tenant, so the operator's reports leave it out. Only the workers know which
// tenants have an account. Reports therefore recognize one by the provider's name in jobs and holds.
//
// The same holds for its bounces and complaints. Its successes say nothing about a shared provider. Only an outage of all
// accounts concerns the operator, because its cause is probably near the workers.

// codeBehindAccount is the error code of a job that expired without a call, while its tenant's own account was failing.
const codeBehindAccount = "own_account_failing"

// OnOwnAccount reports whether the job's latest call or wait concerned its tenant's own account.
func (j *Job) OnOwnAccount() bool {
	called := j.Provider == TenantAccount && j.ErrorCode != CodeNoAccount && j.ErrorCode != CodeLookupFailed
	return called || j.ErrorCode == codeBehindAccount
}

// onOwnAccountSQL is OnOwnAccount for a row of the queue or of the outcomes.
func onOwnAccountSQL(row string) string {
	code := `coalesce(` + row + `.error_code, '')`
	called := row + `.provider is not distinct from '` + TenantAccount + `' and ` +
		code + ` not in ('` + CodeNoAccount + `', '` + CodeLookupFailed + `')`
	return `(` + called + ` or ` + code + ` = '` + codeBehindAccount + `')`
}

const (
	// callsAccountSQL is true if the processing job q is waiting for a response from its tenant's own account.
	callsAccountSQL = `(q.provider = '` + TenantAccount + `' and q.started_at is not null and q.leased_until > statement_timestamp()) is true`

	// accountWaitsSQL selects the scopes whose jobs wait for their tenant's own account. It has a hold, or a call that is slow. A
	// fast call does not count, because that account's backlog shows a lack of slots. 4 is ScopeTenant.
	accountWaitsSQL = `
    select h.channel, h.kind, h.tenant, h.destination, h.recipient
      from @holds h
     where h.channel >= '' and h.provider = '` + TenantAccount + `' and ` + holdIsLiveSQL + `
    union all
    select q.channel, 4::smallint, q.tenant, '', 0
      from (select q.channel, q.tenant, q.provider, q.started_at, q.leased_until
              from @notification_queue q where q.status = {processing} offset 0) q
     where ` + callsAccountSQL + ` and q.started_at < statement_timestamp() - interval '2 seconds'`

	// waitingTenantsSQL selects the channels and tenants of those scopes.
	waitingTenantsSQL = `select w.channel, w.tenant from (` + accountWaitsSQL + `) w`
)

// blockedByAccountSQL selects the channels and tenants of the expired jobs in found whose own account failed while they were due.
// The calls that held them up may have expired first, so it also reads the tenant's latest failures.
var blockedByAccountSQL = `
    select g.channel, g.tenant
      from (select f.channel, f.tenant, min(f.next_attempt_at) as due, bool_or(` + onOwnAccountSQL("f") + `) as called
              from found f where f.tenant <> '' group by f.channel, f.tenant) g
     where g.called or (g.channel, g.tenant) in (` + waitingTenantsSQL + `) or exists (
               select from (values ({failed}::smallint), ({dead_lettered}::smallint)) as s(status)
                cross join lateral (select x.* from ` + outcomeScan(new("any"), "g.tenant", "s.status").latest("x") + ` limit 10) o
                 join @notifications n on n.id = any(array[o.id])
                where ` + onOwnAccountSQL("o") + ` and o.reason in ('expired', 'ambiguous') and o.finished_at > g.due
                  and n.channel = g.channel offset 0)`

// AccountWaits holds, by channel, the scopes whose jobs wait for their tenant's own account.
type AccountWaits map[string]map[Scope]bool

// maxAccountWaits allows two holds for each of 10,000 tenants.
const maxAccountWaits = 20_000

var readAccountWaitsSQL = register(`select w.* from (` + accountWaitsSQL + `) w where $1::text is null or w.tenant = $1 limit $2`)

// AccountWaits finds the accounts that have a hold or a slow call. A nil tenant means all tenants.
func (s *Store) AccountWaits(ctx context.Context, pool *pgxpool.Pool, tenant *string) (AccountWaits, error) {
	waits := AccountWaits{}
	err := poolRead(ctx, pool, func(b *pgx.Batch) {
		queueForEachRow(b, s.sql(readAccountWaitsSQL), []any{tenant, maxAccountWaits}, func(row pgx.CollectableRow) error {
			var channel string
			var scope Scope
			if err := row.Scan(&channel, &scope.Kind, &scope.Tenant, &scope.Destination, &scope.Recipient); err != nil {
				return err
			}

			if waits[channel] == nil {
				waits[channel] = map[Scope]bool{}
			}
			waits[channel][scope] = true
			return nil
		})
	})
	return waits, err
}

// AccountCall is the time of a failure or a success of a tenant's own account.
type AccountCall struct {
	Channel string
	Tenant  string
	At      time.Time
	Refused bool // the account refused the job for good
}

// accountSuccessSample is how many of the latest finished jobs AccountSuccesses examines.
const accountSuccessSample = 10_000

var (
	// An account with few jobs opens no circuit, so hanging calls and the latest jobs count too.
	accountFailuresSQL = register(`
select h.channel, h.tenant, h.since, false
  from @holds h where h.channel >= '' and h.open and h.provider = '` + TenantAccount + `' and ` + holdIsLiveSQL + `
union all
select q.channel, q.tenant, q.started_at, false
  from (select q.channel, q.tenant, q.provider, q.started_at, q.leased_until
          from @notification_queue q where q.status = {processing} offset 0) q
 where ` + callsAccountSQL + ` and q.started_at < statement_timestamp() - interval '30 seconds'
union all
select n.channel, n.tenant, q.since, false
  from (select x.id, x.tenant, x.channel from ` + tenantScan(nil, "").latest("x") + ` limit $1) n
 cross join lateral (select coalesce(q.refused_at, q.first_attempt_at, q.updated_at) as since from @notification_queue q
                      where q.id = n.id and ` + retryingSQL + ` and ` + onOwnAccountSQL("q") + ` offset 0) q
 where n.tenant <> ''
union all
select n.channel, o.tenant, coalesce(o.first_attempt_at, o.finished_at), o.reason is not distinct from 'refused'
  from (values ({failed}::smallint), ({dead_lettered}::smallint)) as s(status)
 cross join lateral (select x.* from ` + outcomeScan(nil, "", "s.status").latest("x") + ` limit $1) o
 cross join lateral (select n.channel from @notifications n where n.id = o.id offset 0) n
 where ` + onOwnAccountSQL("o") + ` and o.finished_at > statement_timestamp() - interval '1 hour'
 limit $2`)

	accountSuccessesSQL = register(`
select n.channel, o.tenant, max(o.finished_at), false
  from (select o.id, o.tenant, o.status, o.provider, o.finished_at from @notification_outcomes o
         where o.id < 'ffffffff-ffff-ffff-ffff-ffffffffffff'::uuid order by o.id desc limit $1) o
 cross join lateral (select n.channel from @notifications n where n.id = o.id offset 0) n
 where o.status = {sent} and o.provider = '` + TenantAccount + `'
 group by 1, 2`)
)

// AccountFailures returns when the accounts' current and recent failures began. An account can have several.
func (s *Store) AccountFailures(ctx context.Context, pool *pgxpool.Pool) ([]AccountCall, error) {
	var calls []AccountCall
	err := poolRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(accountFailuresSQL), resultsSample, maxAccountWaits).Query(collectInto(&calls, scanAccountCall))
	})
	return calls, err
}

// AccountSuccesses returns each account's last success among the latest jobs.
func (s *Store) AccountSuccesses(ctx context.Context, pool *pgxpool.Pool) ([]AccountCall, error) {
	var calls []AccountCall
	err := poolRead(ctx, pool, func(b *pgx.Batch) {
		b.Queue(s.sql(accountSuccessesSQL), accountSuccessSample).Query(collectInto(&calls, scanAccountCall))
	})
	return calls, err
}

func scanAccountCall(row pgx.CollectableRow) (AccountCall, error) {
	var call AccountCall
	err := row.Scan(&call.Channel, &call.Tenant, timeScanner{&call.At}, &call.Refused)
	return call, err
}
