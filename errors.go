package notifyq

import (
	"errors"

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
