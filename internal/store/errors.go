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

// Code is the SQLSTATE of a server's error, or empty.
func Code(err error) string {
	var pg *pgconn.PgError
	if errors.As(err, &pg) {
		return pg.Code
	}
	return ""
}

// unsentError tells pgconn.SafeToRetry that there was no connection to send anything on.
type unsentError struct{ error }

func (e *unsentError) Unwrap() error     { return e.error }
func (e *unsentError) SafeToRetry() bool { return true }

// undecided tells an error that leaves open whether its transaction was committed. An ERROR is the answer to a statement, and
// the transaction is rolled back. What ends the session can come after the commit, in place of its answer: 57P01, when the
// server is told to stop, and 08P01, which is PgBouncer's word for a server that it has lost.
func undecided(err error) bool {
	if pgconn.SafeToRetry(err) {
		return false
	}
	var pg *pgconn.PgError
	if !errors.As(err, &pg) {
		return true
	}
	severity := cmp.Or(pg.SeverityUnlocalized, pg.Severity) // PgBouncer sends only the second
	return severity == "FATAL" || severity == "PANIC" || strings.HasPrefix(pg.Code, "08")
}

const (
	readOnlyCode = "25006"
	featureCode  = "0A000"
)

// readOnlyError is a refusal to write, with who refuses.
type readOnlyError struct {
	error
	standby bool // or else a guard
	stale   bool // the connection: there may be another primary by now, or no guard any more
}

func (e *readOnlyError) Unwrap() error { return e.error }

// IsReadOnly tells an error of a server that can't write, such as a standby, or may not.
func IsReadOnly(err error) bool { return Code(err) == readOnlyCode }

// IsGuarded tells that the owner of the database lets nobody write: default_transaction_read_only.
func IsGuarded(err error) bool {
	var refused *readOnlyError
	return errors.As(err, &refused) && !refused.standby
}

// NewConnectionMayWrite tells a refusal to write that may be the old connection's alone.
func NewConnectionMayWrite(err error) bool {
	var refused *readOnlyError
	return errors.As(err, &refused) && refused.stale
}

// IsPooled tells an error of prepared statements that are another connection's: unknown here, or there already.
func IsPooled(err error) bool {
	code := Code(err)
	return code == "26000" || code == "42P05"
}

// IsDataError tells an error that the values of one row caused (class 22 or 23): repeating the statement as it is can't
// help, leaving out the row can.
func IsDataError(err error) bool {
	code := Code(err)
	return len(code) == 5 && (code[:2] == "22" || code[:2] == "23")
}

// IsRowError tells an error that one row may have caused: its values, somebody's lock on it, or a trigger of somebody's.
func IsRowError(err error) bool {
	switch Code(err) {
	case "55P03", "P0001":
		return true
	default:
		return IsDataError(err)
	}
}

// TookTooLong tells a statement that the server ended, mostly for the role's statement_timeout. Less of the same may fit into that.
func TookTooLong(err error) bool { return Code(err) == "57014" }

// MayRepeat tells an error after which the same transaction may simply be run again: a conflict with another one, or a statement that was
// prepared before a migration.
func MayRepeat(err error) bool {
	switch Code(err) {
	case "40001", "40P01", featureCode:
		return true
	default:
		return false
	}
}

// Describe is what may be logged of a database error: class, SQLSTATE and constraint. The message, the detail and the
// parameters can quote rows.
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
