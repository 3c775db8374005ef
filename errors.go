package notifyq

import (
	"database/sql"
	"errors"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq/internal/intake/references"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/store/schema"
	"github.com/notifyq/notifyq/notifyqtype"
)

// Errors returned by this package. See [notifyqtype.ErrInvalid].
var (
	ErrInvalid        = notifyqtype.ErrInvalid
	ErrKeyReused      = notifyqtype.ErrKeyReused
	ErrNotFound       = notifyqtype.ErrNotFound
	ErrNotCancellable = notifyqtype.ErrNotCancellable
	ErrNotRedrivable  = notifyqtype.ErrNotRedrivable
	ErrNotParked      = notifyqtype.ErrNotParked
	ErrRedriveOver    = notifyqtype.ErrRedriveOver
	ErrNotCopy        = notifyqtype.ErrNotCopy
	ErrSchema         = notifyqtype.ErrSchema
)

// ErrLeaseLost is the context.Cause of a delivery's context when the worker abandons the attempt, so that another
// worker can claim the job.
var ErrLeaseLost = errors.New("lease lost")

// Errors of the actions on one event. See [notifyqtype.ErrNotDiscardable].
var (
	ErrNotDiscardable = notifyqtype.ErrNotDiscardable
	ErrEventInFlight  = notifyqtype.ErrEventInFlight
)

// ErrNotPending means that [Client.SendNow] found the job expired or in another status. See [notifyqtype.ErrNotPending].
var ErrNotPending = notifyqtype.ErrNotPending

// ErrBacklogFull means that the tenant has reached [TenantLimits.Backlog]. See [notifyqtype.ErrBacklogFull].
var ErrBacklogFull = notifyqtype.ErrBacklogFull

// ErrCapReached means that the tenant has reached one of its [Caps], which the error's text names. See
// [notifyqtype.ErrCapReached].
var ErrCapReached = notifyqtype.ErrCapReached

// ErrTenantPurging means that [Client.PurgeTenant] is deleting the tenant, so the call should not be retried. See
// [notifyqtype.ErrTenantPurging].
var ErrTenantPurging = notifyqtype.ErrTenantPurging

// ErrTenantMoved means that the tenant is now in another database, where the call must be repeated; see
// [docs/reference/shards.md]. See [notifyqtype.ErrTenantMoved].
var ErrTenantMoved = notifyqtype.ErrTenantMoved

// Errors of [TenantKeys]. See [notifyqtype.ErrKeyNameTaken].
var (
	ErrKeyNameTaken   = notifyqtype.ErrKeyNameTaken
	ErrKeysNotGranted = notifyqtype.ErrKeysNotGranted
)

// InvalidError describes a validation failure. See [notifyqtype.InvalidError].
type InvalidError = notifyqtype.InvalidError

func invalid(field, rule string) error { return &InvalidError{Field: field, Rule: rule} }

// dbError wraps a database error in a message that is safe to log. The original, which may quote values, is available
// through errors.As.
type dbError struct {
	what string
	err  error
}

func (e *dbError) Error() string {
	prefix := "notifyq: " + e.what + ": "
	if errors.Is(e.err, references.ErrInterrupted) {
		return prefix + e.err.Error()
	}

	description := store.Describe(e.err)
	code := store.Code(e.err)
	if !errors.Is(e.err, ErrSchema) || code == "" {
		return prefix + description
	}

	if code == "42501" { // insufficient_privilege
		return prefix + "the database role lacks a privilege on the schema (" + description + ")"
	}
	return prefix + "the schema does not exist or is too old; run the migrations (" + description + ")"
}

func (e *dbError) Unwrap() error { return e.err }

// databaseError maps a database error to this package's errors. Errors that are already mapped pass through.
func databaseError(what string, err error) error {
	if err == nil {
		return nil
	}
	if isSentinel(err) {
		return err
	}

	if mapped, ok := errors.AsType[*dbError](err); ok {
		if store.IsReadOnly(err) { // the read-only cause is added after the first mapping
			return &dbError{what: mapped.what, err: err}
		}
		return err
	}

	var incompatible *schema.Error
	if errors.As(err, &incompatible) {
		return fmt.Errorf("notifyq: %s: %w", what, err)
	}

	switch store.Code(err) {
	case "3F000", "42P01", "42703", "42883", "42501": // schema, table, column, function, privilege
		return &dbError{what: what, err: errors.Join(ErrSchema, err)}
	}
	return &dbError{what: what, err: err}
}

// isSentinel reports whether err matches one of the errors that callers get unchanged.
func isSentinel(err error) bool {
	sentinels := []error{
		ErrInvalid,
		ErrKeyNameTaken,
		ErrKeysNotGranted,
		ErrKeyReused,
		ErrNotFound,
		ErrNotParked,
		ErrNotDiscardable,
		ErrEventInFlight,
		ErrNotCancellable,
		ErrNotPending,
		ErrNotRedrivable,
		ErrRedriveOver,
		ErrNotCopy,
		ErrEndpointExists,
		ErrCapReached,
		ErrTenantPurging,
		ErrTenantMoved,
		pgx.ErrTxClosed,
		sql.ErrTxDone,
	}

	for _, sentinel := range sentinels {
		if errors.Is(err, sentinel) {
			return true
		}
	}
	return false
}
