package store

import (
	"context"
	"strings"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/base/audittext"
	"github.com/notifyq/notifyq/internal/store/schema"
	"github.com/notifyq/notifyq/notifyqtype"
)

// The actions of a KeyChange.
const (
	CreateKey     = "create"
	RotateKey     = "rotate"
	RevokeKey     = "revoke"
	revokeAllKeys = "revoke_all"
)

// Results of a KeyChange that changed nothing.
const (
	KeyTaken   = "taken"
	KeyMissing = "missing"
	KeysFull   = "full"
	KeysPurged = "purging"
)

// KeyChange is a change of one tenant's API key.
type KeyChange struct {
	Action   string
	Key      APIKey        // Tenant and Name; Hash of a new key; Scopes of a created key
	Duration time.Duration // the lifetime of a created key, or the grace period of a rotation
	By       notifyqtype.Operation
}

// The statement is not registered, because the default grants do not allow it.
const changeTenantKeySQL = `
select c.result, c.key_scopes, c.created, c.expires
  from @change_tenant_key($1::text, $2::text, $3::text, $4::bytea, $5::text[], $6::bigint, $7::text, $8::text) c`

// ChangeTenantKey makes and audits a change. It returns the new key, if there is one.
func (s *Store) ChangeTenantKey(ctx context.Context, tx Querier, change KeyChange) (key notifyqtype.TenantKey, result string, err error) {
	key = notifyqtype.TenantKey{Tenant: change.Key.Tenant, Name: change.Key.Name}
	err = tx.QueryRow(ctx, s.expand(changeTenantKeySQL),
		change.Action,
		key.Tenant,
		key.Name,
		change.Key.Hash,
		change.Key.Scopes,
		micros(change.Duration),
		change.By.Actor,
		change.By.Reason,
	).Scan(&result, &key.Scopes, timeScanner{&key.CreatedAt}, timeScanner{&key.ExpiresAt})
	if Code(err) == noPrivilegeCode {
		err = notifyqtype.ErrKeysNotGranted
	}
	return key, result, err
}

// A role that does not own the function gets only a warning from GRANT, so ownership is checked first.
const mayGrantKeysSQL = `
select r.oid is not null, pg_has_role(p.proowner, 'usage'),
       (has_function_privilege(r.oid, p.oid, 'execute') and not has_function_privilege('public', p.oid, 'execute')) is true
  from pg_proc p left join pg_roles r on r.rolname::text = $2::text where p.oid = $1::text::regprocedure`

const (
	// keyFunction has the argument types, because the application may have an overload.
	keyFunction = `@change_tenant_key(text, text, text, bytea, text[], bigint, text, text)`

	revokePublicKeysSQL = `revoke execute on function ` + keyFunction + ` from public`
	grantKeysSQL        = `grant execute on function ` + keyFunction + ` to {role}`
)

// Grant lets a role call change_tenant_key(), and takes that right from PUBLIC. It returns false if the role does not exist,
// and ErrKeysNotGranted if the pool's role does not own the function.
func (s *APIKeys) Grant(ctx context.Context, pool *pgxpool.Pool, role, reason string) (found bool, err error) {
	var owns, hadRight bool
	if err := pool.QueryRow(ctx, mayGrantKeysSQL, s.changeFunction, role).Scan(&found, &owns, &hadRight); err != nil {
		return false, err
	}
	if !found {
		return false, nil
	}
	if !owns {
		return true, notifyqtype.ErrKeysNotGranted
	}

	return true, InTx(ctx, pool, func(tx Querier) error {
		if _, err := tx.Exec(ctx, s.revokePublicQuery); err != nil {
			return err
		}
		if _, err := tx.Exec(ctx, strings.Replace(s.grantQuery, "{role}", schema.Quote(role), 1)); err != nil {
			return err
		}
		if hadRight {
			return nil
		}
		return s.audit(ctx, tx, "grant_keys", APIKey{Tenant: "*"}, audittext.Details("").With("role", role), reason)
	})
}

var tenantKeysSQL = register(`
select k.name, k.scopes, k.created_at, k.expires_at, k.replaced_at from @api_keys k
 where k.tenant = $1 and k.revoked_at is null and (k.replaced_at is null or k.expires_at > statement_timestamp())
 order by k.name, k.created_at desc limit 1000`)

// TenantKeys returns a tenant's keys that are not revoked. It omits replaced keys that have expired.
func (s *Store) TenantKeys(ctx context.Context, q Querier, tenant string) ([]notifyqtype.TenantKey, error) {
	return collect(ctx, q, s.sql(tenantKeysSQL), []any{tenant}, func(row pgx.CollectableRow) (notifyqtype.TenantKey, error) {
		key := notifyqtype.TenantKey{Tenant: tenant}
		err := row.Scan(&key.Name, &key.Scopes, timeScanner{&key.CreatedAt}, timeScanner{&key.ExpiresAt}, timeScanner{&key.ReplacedAt})
		return key, err
	})
}

const keyRightsSQL = `
select has_function_privilege($1::text::regprocedure::oid, 'execute') and not has_function_privilege('public', $1::text::regprocedure::oid, 'execute'),
       has_table_privilege($2::text, 'select')`

// RevokeTenantKeys revokes all of a tenant's keys if the role may, and reports whether there were any. Otherwise it returns how
// many are still usable, or ErrKeysNotGranted if the role cannot read them. On Citus it commits the revocation, because two
// roles cannot write to a node in one transaction.
func (s *Store) RevokeTenantKeys(ctx context.Context, tx Querier, tenant string, by notifyqtype.Operation) (revoked bool, left int, err error) {
	if tenant == "" || tenant == "*" { // these keys belong to the operator
		return false, 0, nil
	}

	var mayChange, mayRead bool
	row := tx.QueryRow(ctx, keyRightsSQL, s.expand(keyFunction), s.expand("@api_keys"))
	if err := row.Scan(&mayChange, &mayRead); err != nil {
		return false, 0, err
	}

	if !mayChange {
		if !mayRead {
			return false, 0, notifyqtype.ErrKeysNotGranted
		}
		err = tx.QueryRow(ctx, s.sql(usableKeysSQL), tenant).Scan(&left)
		return false, left, err
	}

	_, result, err := s.ChangeTenantKey(ctx, tx, KeyChange{Action: revokeAllKeys, Key: APIKey{Tenant: tenant}, By: by})
	if err != nil {
		return false, 0, err
	}

	if s.onCitus() {
		if _, err := tx.Exec(ctx, commitAndChainSQL); err != nil {
			return false, 0, err
		}
	}
	return result != KeyMissing, 0, nil
}

var usableKeysSQL = register(`
select count(*) from @api_keys k
 where k.tenant = $1 and k.revoked_at is null and (k.expires_at is null or k.expires_at > statement_timestamp())`)
