package store

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"github.com/notifyq/notifyq/internal/store/schema"
)

// Code returns the SQLSTATE of a server error, or "".
func Code(err error) string {
	var pg *pgconn.PgError
	switch {
	case !errors.As(err, &pg):
		return ""
	case pg.Routine == "ErrorIfPostCommitFailedShardPlacements": // Citus reports a node lost during the commit as XX000
		return "08007" // transaction_resolution_unknown
	case pg.Code == "CIINF": // Citus moved the schema between two parts of a statement
		return "40001" // serialization_failure
	default:
		return pg.Code
	}
}

// unsentError means that no connection was acquired. It satisfies pgconn.SafeToRetry.
type unsentError struct{ error }

func (e *unsentError) Unwrap() error     { return e.error }
func (e *unsentError) SafeToRetry() bool { return true }

// undecided reports whether the transaction may have committed despite err. Severity ERROR implies a rollback. An error
// that ends the session can replace the response to a successful commit: 57P01 at server shutdown, or 08P01 when
// PgBouncer loses its server connection.
func undecided(err error) bool {
	if pgconn.SafeToRetry(err) {
		return false
	}
	var pg *pgconn.PgError
	if !errors.As(err, &pg) {
		return true
	}
	severity := cmp.Or(pg.SeverityUnlocalized, pg.Severity) // PgBouncer sends only the second
	return severity == "FATAL" || severity == "PANIC" || strings.HasPrefix(Code(err), "08")
}

const (
	readOnlyCode = "25006"
	featureCode  = "0A000"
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

// IsPooled reports whether a prepared statement was missing or already existed, which indicates a pooler.
func IsPooled(err error) bool {
	code := Code(err)
	return code == "26000" || code == "42P05"
}

// IsDataError reports whether a row's values caused err (class 22 or 23). A retry can succeed only without that row.
func IsDataError(err error) bool {
	code := Code(err)
	return len(code) == 5 && (code[:2] == "22" || code[:2] == "23")
}

// IsRowError reports whether a single row may have caused err, through its values, a lock or a user's trigger.
func IsRowError(err error) bool {
	switch Code(err) {
	case "55P03", "P0001":
		return true
	default:
		return IsDataError(err)
	}
}

// TookTooLong reports whether the server cancelled the statement, usually because of statement_timeout. A smaller batch
// may succeed.
func TookTooLong(err error) bool { return Code(err) == "57014" }

// MayRepeat reports whether the transaction can be retried unchanged, after a conflict or after a migration invalidated
// a prepared statement.
func MayRepeat(err error) bool {
	switch Code(err) {
	case "40001", "40P01", featureCode:
		return true
	default:
		return false
	}
}

// Describe returns the parts of a database error that are safe to log: class, SQLSTATE and constraint. The message,
// detail and parameters can contain row data.
func Describe(err error) string {
	var pg *pgconn.PgError
	var unfit *schema.Error
	var unsent *unsentError
	var refused *readOnlyError
	var untaken *UntakenError
	switch {
	case errors.As(err, &untaken) && (Code(untaken.Err) != "" || errors.As(untaken.Err, &unsent)):
		return "not archived: " + Describe(untaken.Err)
	case errors.As(err, &untaken):
		return "not archived: " + untaken.Err.Error()
	case errors.As(err, &unsent):
		return Describe(unsent.error)
	case errors.As(err, &unfit):
		return unfit.Error()
	case errors.As(err, &refused) && refused.standby:
		return "the server is a standby, which can't write (database error " + readOnlyCode + ")"
	case errors.As(err, &refused):
		return "the database is read-only because of default_transaction_read_only (database error " + readOnlyCode + ")"
	case IsReadOnly(err):
		return "the server is read-only: it is a standby, or default_transaction_read_only is on (database error " + readOnlyCode + ")"
	case errors.As(err, &pg) && pg.ConstraintName != "":
		return fmt.Sprintf("database error %s (constraint %s)", pg.Code, pg.ConstraintName)
	case IsPooled(err):
		return "database error " + pg.Code + ": a pooler such as PgBouncer in transaction mode does not keep prepared statements; set " +
			"the pool's DefaultQueryExecMode to pgx.QueryExecModeCacheDescribe (default_query_exec_mode=cache_describe in its URL)"
	case errors.Is(err, errUnconfirmed):
		return errUnconfirmed.Error()
	case errors.As(err, new(*pgconn.ConnectError)) && Code(err) == "42704":
		return "database error 42704: the connection string has a parameter that the server does not know; psql-only parameters are not supported"
	case errors.As(err, &pg):
		return "database error " + pg.Code
	case errors.Is(err, context.DeadlineExceeded):
		return "database call timed out"
	case errors.Is(err, context.Canceled):
		return "database call cancelled"
	case pgconn.Timeout(err):
		return "database connection timed out"
	case IsMisfit(err):
		return fmt.Sprintf("the values do not match the statement (%T)", err)
	default:
		return fmt.Sprintf("database connection failed (%T)", err)
	}
}
