package store

import (
	"context"
	"crypto/rand"
	"errors"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/notifyq/notifyq/internal/base/audittext"
)

// APIKeys holds the API key statements for one schema. They are separate from Store, because queue roles may not create
// keys and workers need not read them.
type APIKeys struct {
	validQuery        string
	existsQuery       string
	listQuery         string
	createQuery       string
	lockQuery         string
	replaceQuery      string
	revokeQuery       string
	auditQuery        string
	changeFunction    string
	revokePublicQuery string
	grantQuery        string
}

// NewAPIKeys renders the statements. The schema name must satisfy schema.ValidName.
func NewAPIKeys(name string) *APIKeys {
	expand := newExpander(name, Guards{}).Replace
	return &APIKeys{
		validQuery:        expand(validKeysSQL),
		existsQuery:       expand(anyKeySQL),
		listQuery:         expand(listKeysSQL),
		createQuery:       expand(createKeySQL),
		lockQuery:         expand(lockKeysTableSQL),
		replaceQuery:      expand(replaceKeySQL),
		revokeQuery:       expand(revokeKeySQL),
		auditQuery:        expand(auditKeySQL),
		changeFunction:    expand(keyFunction),
		revokePublicQuery: expand(revokePublicKeysSQL),
		grantQuery:        expand(grantKeysSQL),
	}
}

// APIKey is a key without its secret.
type APIKey struct {
	Hash      []byte // not in lists
	Name      string
	Tenant    string
	Scopes    []string
	CreatedAt time.Time

	// Each is zero if it does not apply.
	ExpiresAt  time.Time
	ReplacedAt time.Time
	RevokedAt  time.Time
}

// ValidKey is a valid key with its remaining lifetime, capped at one day.
type ValidKey struct {
	Hash   []byte
	Name   string
	Tenant string
	Scopes []string
	Left   time.Duration
}

const validKeysSQL = `
select k.hash, k.name, k.tenant, k.scopes,
       (extract(epoch from least(k.expires_at, statement_timestamp() + interval '1 day') - statement_timestamp()) * 1000000)::bigint
  from @api_keys k
 where k.revoked_at is null and (k.expires_at is null or k.expires_at > statement_timestamp())
 order by k.name, k.created_at`

const anyKeySQL = `select exists(select from @api_keys)`

// Valid returns the valid keys and reports whether any key was ever stored.
func (s *APIKeys) Valid(ctx context.Context, pool *pgxpool.Pool) (keys []ValidKey, everStored bool, err error) {
	err = pipeline(ctx, pool, beginReadSQL, prelude{}, func(b *pgx.Batch) {
		b.Queue(s.validQuery).Query(collectInto(&keys, scanValidKey))
		b.Queue(s.existsQuery).QueryRow(scanInto(&everStored))
	})
	return keys, everStored, err
}

func scanValidKey(row pgx.CollectableRow) (ValidKey, error) {
	var k ValidKey
	var left int64
	if err := row.Scan(&k.Hash, &k.Name, &k.Tenant, &k.Scopes, &left); err != nil {
		return ValidKey{}, err
	}

	k.Left = fromMicros(left)
	return k, nil
}

// A replaced key is omitted once it expires, because its successor has the same name.
const listKeysSQL = `
select k.name, k.tenant, k.scopes, k.created_at, k.expires_at, k.replaced_at, k.revoked_at
  from @api_keys k
 where k.replaced_at is null or k.revoked_at is not null or k.expires_at > statement_timestamp()
 order by k.name, k.created_at, k.hash`

// List returns valid keys, revoked keys, and expired keys that were not replaced.
func (s *APIKeys) List(ctx context.Context, pool *pgxpool.Pool) ([]APIKey, error) {
	var keys []APIKey
	err := pipeline(ctx, pool, beginReadSQL, prelude{}, func(b *pgx.Batch) {
		b.Queue(s.listQuery).Query(collectInto(&keys, scanAPIKey))
	})
	return keys, err
}

func scanAPIKey(row pgx.CollectableRow) (APIKey, error) {
	var key APIKey
	err := row.Scan(
		&key.Name,
		&key.Tenant,
		&key.Scopes,
		timeScanner{&key.CreatedAt},
		timeScanner{&key.ExpiresAt},
		timeScanner{&key.ReplacedAt},
		timeScanner{&key.RevokedAt},
	)
	return key, err
}

const (
	sessionRoleSQL = `select session_user::text`
	auditKeySQL    = `
insert into @operations (id, what, tenant, key_name, actor, reason, details) overriding system value
values ({operation_id}, $1, $2, $3, $4, $5, $6)`
)

// audit records a change to a key. The actor is the database role, because nothing else identifies who runs the command.
func (s *APIKeys) audit(ctx context.Context, tx Querier, what string, key APIKey, details audittext.Details, reason string) error {
	var role string
	if err := tx.QueryRow(ctx, sessionRoleSQL).Scan(&role); err != nil {
		return err
	}

	tenant := pgtype.Text{String: key.Tenant, Valid: key.Tenant != "*"}
	_, err := tx.Exec(ctx, s.auditQuery, what, tenant, optionalText(key.Name), "role "+role, reason, optionalText(string(details)))
	return err
}

const createKeySQL = `
insert into @api_keys (hash, name, tenant, scopes, expires_at)
values ($1, $2, $3, $4, statement_timestamp() + $5::bigint * interval '1 microsecond')
on conflict (name) where replaced_at is null and revoked_at is null do nothing
returning expires_at`

// Create stores a key that expires after lifetime, or never if lifetime is 0. A name stays taken until its key is
// revoked, even if the key has expired.
func (s *APIKeys) Create(
	ctx context.Context, pool *pgxpool.Pool, key APIKey, lifetime time.Duration, reason string,
) (expires time.Time, taken bool, err error) {
	lifetimeMicros := pgtype.Int8{Int64: micros(lifetime), Valid: lifetime > 0}
	scopes := column(key.Scopes, func(scope *string) pgtype.Text { return text(*scope) })
	err = InTx(ctx, pool, func(tx Querier) error {
		err := tx.QueryRow(ctx, s.createQuery, key.Hash, text(key.Name), text(key.Tenant), scopes, lifetimeMicros).Scan(timeScanner{&expires})
		taken = errors.Is(err, pgx.ErrNoRows)
		if taken {
			return nil
		}
		if err != nil {
			return err
		}

		details := audittext.Details("").With("scopes", strings.Join(key.Scopes, "+")).WithTime("expires", expires)
		return s.audit(ctx, tx, "create_key", key, details, reason)
	})
	return expires, taken, err
}

// Serializes concurrent rotations, so the second replaces the first one's key. Readers are not blocked.
const lockKeysTableSQL = `lock table @api_keys in share row exclusive mode`

const replaceKeySQL = `
with replaced as (
    update @api_keys k
       set replaced_at = was.left_at,
           expires_at = least(k.expires_at, statement_timestamp() + $3::bigint * interval '1 microsecond')
      from (select w.*, coalesce(w.replaced_at, statement_timestamp()) as left_at from @api_keys w offset 0) was
     where was.hash = k.hash and k.name = $1 and k.revoked_at is null and (k.replaced_at is null or k.expires_at > statement_timestamp())
    returning k.name, k.tenant, k.scopes, k.expires_at as until, was.replaced_at is null as current,
              case when isfinite(was.expires_at) then was.expires_at - was.created_at end as lasted
), made as (
    insert into @api_keys (hash, name, tenant, scopes, expires_at)
    select $2::bytea, r.name, r.tenant, r.scopes, statement_timestamp() + r.lasted from replaced r where r.current
    returning tenant, scopes, expires_at
)
select m.tenant, m.scopes, m.expires_at, r.until from made m, replaced r where r.current`

// Replace rotates the named key, giving the new key the same lifetime. Earlier keys stay valid for at most grace. It
// returns false if the key does not exist or is revoked.
func (s *APIKeys) Replace(
	ctx context.Context, pool *pgxpool.Pool, name string, hash []byte, grace time.Duration, reason string,
) (created APIKey, oldUntil time.Time, found bool, err error) {
	created = APIKey{Hash: hash, Name: name}
	err = InTx(ctx, pool, func(tx Querier) error {
		if _, err := tx.Exec(ctx, s.lockQuery); err != nil {
			return err
		}

		err := tx.QueryRow(ctx, s.replaceQuery, text(name), hash, micros(grace)).
			Scan(&created.Tenant, &created.Scopes, timeScanner{&created.ExpiresAt}, timeScanner{&oldUntil})
		found = err == nil
		if errors.Is(err, pgx.ErrNoRows) {
			return nil
		}
		if err != nil {
			return err
		}

		return s.audit(ctx, tx, "rotate_key", created, audittext.Details("").WithTime("oldKeyExpires", oldUntil), reason)
	})
	return created, oldUntil, found, err
}

// Replaced keys that have already expired are not modified.
const revokeKeySQL = `
with revoked as (
    update @api_keys k set revoked_at = statement_timestamp()
     where k.name = $1 and k.revoked_at is null and (k.replaced_at is null or k.expires_at > statement_timestamp())
    returning k.tenant
)
select count(*), coalesce(min(tenant), ''), exists(select from @api_keys k where k.name = $1) from revoked`

// Revoke revokes the named key and its still-valid predecessors. It returns their number and whether the name ever
// existed.
func (s *APIKeys) Revoke(ctx context.Context, pool *pgxpool.Pool, name, reason string) (ended int, known bool, err error) {
	err = InTx(ctx, pool, func(tx Querier) error {
		key := APIKey{Name: name}
		if err := tx.QueryRow(ctx, s.revokeQuery, text(name)).Scan(&ended, &key.Tenant, &known); err != nil {
			return err
		}
		if ended == 0 {
			return nil
		}
		return s.audit(ctx, tx, "revoke_key", key, "", reason)
	})
	return ended, known, err
}

// ConsoleSessions stores the session state that all console processes share: the cookie secret and the sign-outs.
type ConsoleSessions struct {
	pool              *pgxpool.Pool
	readSecretQuery   string
	createSecretQuery string
	endedQuery        string
	endQuery          string
	pruneQuery        string
}

// NewConsoleSessions renders the statements. The schema name must satisfy schema.ValidName.
func NewConsoleSessions(pool *pgxpool.Pool, name string) *ConsoleSessions {
	expand := newExpander(name, Guards{}).Replace
	return &ConsoleSessions{
		pool:              pool,
		readSecretQuery:   expand(readCookieSecretSQL),
		createSecretQuery: expand(createCookieSecretSQL),
		endedQuery:        expand(sessionEndedSQL),
		endQuery:          expand(endSessionSQL),
		pruneQuery:        expand(pruneSignoutsSQL),
	}
}

// The ID is constant, so processes that create the first secret concurrently conflict and only one wins.
const (
	readCookieSecretSQL   = `select s.secret from @console_seals s where s.id = '00000000-0000-0000-0000-000000000000'`
	createCookieSecretSQL = `insert into @console_seals (id, secret) values ('00000000-0000-0000-0000-000000000000', $1) on conflict (id) do nothing`
)

const cookieSecretBytes = 32

// Secret returns the secret shared by all processes, creating it if none exists.
func (s *ConsoleSessions) Secret(ctx context.Context) ([]byte, error) {
	var secret []byte
	read := func(b *pgx.Batch) {
		b.Queue(s.readSecretQuery).Query(func(rows pgx.Rows) error {
			found, err := pgx.CollectRows(rows, pgx.RowTo[[]byte])
			if err != nil {
				return err
			}

			if len(found) > 0 {
				secret = found[0]
			}
			return nil
		})
	}

	err := pipeline(ctx, s.pool, beginReadSQL, prelude{}, read)
	if err != nil {
		return secret, err
	}
	if secret != nil {
		return secret, nil
	}

	// Another process may store its secret first, so read back the one that was stored.
	candidate := make([]byte, cookieSecretBytes)
	_, _ = rand.Read(candidate) // never fails

	err = pipeline(ctx, s.pool, beginSQL, freePlansPrelude, func(b *pgx.Batch) {
		b.Queue(s.createSecretQuery, candidate)
		read(b)
	})
	return secret, err
}

// Rows are kept for an extra day, because processes check a cookie's expiry against their own clocks.
const (
	sessionEndedSQL  = `select exists(select from @console_signouts s where s.session = $1)`
	endSessionSQL    = `insert into @console_signouts (session, expires_at) values ($1, $2) on conflict (session) do nothing`
	pruneSignoutsSQL = `delete from @console_signouts s where s.expires_at < statement_timestamp() - interval '1 day'`
)

// End records a sign-out. expires is the latest time at which a cookie of the session could be valid.
func (s *ConsoleSessions) End(ctx context.Context, session uuid.UUID, expires time.Time) error {
	_, err := s.EndOnce(ctx, session, expires)
	return err
}

// EndOnce is like End, and reports whether this call was the first for the ID. It also records the use of a portal's link.
func (s *ConsoleSessions) EndOnce(ctx context.Context, id uuid.UUID, expires time.Time) (first bool, err error) {
	err = pipeline(ctx, s.pool, beginSQL, freePlansPrelude, func(b *pgx.Batch) {
		b.Queue(s.pruneQuery)
		b.Queue(s.endQuery, pgUUID(id), optionalTime(expires)).Exec(func(tag pgconn.CommandTag) error {
			first = tag.RowsAffected() == 1
			return nil
		})
	})
	return first, err
}

// Ended reports whether the session's user has signed out.
func (s *ConsoleSessions) Ended(ctx context.Context, session uuid.UUID) (ended bool, err error) {
	err = poolRead(ctx, s.pool, func(b *pgx.Batch) {
		b.Queue(s.endedQuery, pgUUID(session)).QueryRow(scanInto(&ended))
	})
	return ended, err
}
