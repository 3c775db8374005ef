package store

import (
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"
)

// readOnlyError is a rejected write with its cause.
type readOnlyError struct {
	error
	standby bool // otherwise default_transaction_read_only is on
	stale   bool // a new connection may reach a new primary or see the setting turned off
}

func (e *readOnlyError) Unwrap() error { return e.error }

// IsReadOnly reports whether a write failed because the server or the session is read-only.
func IsReadOnly(err error) bool { return Code(err) == readOnlyCode }

// IsGuarded reports whether a write failed because of default_transaction_read_only.
func IsGuarded(err error) bool {
	var refused *readOnlyError
	return errors.As(err, &refused) && !refused.standby
}

// NewConnectionMayWrite reports whether a rejected write might succeed on a new connection.
func NewConnectionMayWrite(err error) bool {
	var refused *readOnlyError
	return errors.As(err, &refused) && refused.stale
}

// A role's or database's default_transaction_read_only is read at session start. lifted reports whether a new session
// would be writable. The most specific setting wins.
const readOnlyCauseSQL = `
select pg_is_in_recovery(),
       s.source in ('database', 'user', 'database user', 'global') and (
           select split_part(c, '=', 2)::boolean
             from pg_db_role_setting r cross join unnest(r.setconfig) c
            where r.setdatabase in (0, (select oid from pg_database where datname = current_database()))
              and r.setrole in (0, (select oid from pg_roles where rolname = session_user))
              and c like 'default_transaction_read_only=%'
            order by r.setrole <> 0 desc, r.setdatabase <> 0 desc
            limit 1) is distinct from true
  from pg_settings s where s.name = 'default_transaction_read_only'`

// Minimum ages before a read-only connection is replaced. Behind a pooler, a new connection may reach the same session.
const (
	staleStandby  = time.Second
	staleReadOnly = 5 * time.Second
)

// explainReadOnly determines why a write was rejected. Connections to a standby are discarded, because a demoted
// primary keeps them open and the pool would reuse them forever. Connections to a read-only database are kept until the
// setting is turned off.
func explainReadOnly(ctx context.Context, conn *pgx.Conn, cause error) error {
	refused := &readOnlyError{error: cause}
	var lifted bool
	if err := conn.QueryRow(ctx, readOnlyCauseSQL).Scan(&refused.standby, &lifted); err != nil {
		_ = conn.Close(ctx)
		return cause
	}

	age := time.Since(traitsOf(conn).firstUsedAt)
	mayReachNewPrimary := refused.standby && age > staleStandby
	maySeeNewSetting := lifted && age > staleReadOnly

	refused.stale = mayReachNewPrimary || maySeeNewSetting
	if refused.standby || refused.stale {
		_ = conn.Close(ctx)
	}
	return refused
}
