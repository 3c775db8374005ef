// Package errormap is the one mapping from the library's errors to what a caller is told. The HTTP API, the console and the
// recipients' handlers share it.
//
// An error that it does not know is an internal error, and never an outage.
package errormap

import (
	"context"
	"errors"
	"fmt"
	"net/http"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/server/httpserver"
	"github.com/notifyq/notifyq/internal/store"
)

// Problem codes, in addition to those in httpserver. Clients depend on them. List each in problemCodes in httpapi/problem.go.
const (
	CodeInvalidRequest = "invalid_request"
	CodeKeyReused      = "idempotency_key_reused"
	CodeNotCancellable = "not_cancellable"
	CodeNotRedrivable  = "not_redrivable"
	CodeNameTaken      = "name_taken"
	CodeNotConfigured  = "not_configured"
	CodeNotParked      = "not_parked"
	CodeNotDiscardable = "not_discardable"
	CodeEventInFlight  = "event_in_flight"
	CodeNotPending     = "not_pending"
	CodeRedriveOver    = "redrive_over"
	CodeNotCopy        = "not_a_copy"
	CodeBacklogFull    = "backlog_full"
	CodeTenantPurging  = "tenant_purging"
	CodeTenantMoved    = "tenant_moved"
	CodeCapReached     = "cap_reached"
	CodeUnavailable    = "database_unavailable"
)

// Message describes an error. It never contains a submitted value.
type Message struct {
	Status int
	Code   string
	Title  string // a page's heading
	Detail string // complete without the title
}

// IsServerFault reports whether the error should be logged.
func (m Message) IsServerFault() bool { return m.Status >= http.StatusInternalServerError }

// Of returns the message for err. A caller adds what only it knows: the names of its fields, and what was not found.
func Of(err error) Message {
	m := lookUp(err)
	if refusal, ok := errors.AsType[*action.RefusalError](err); ok {
		m.Detail = refusal.Cause
	}
	if reached, ok := errors.AsType[*store.CapError](err); ok {
		m.Detail = capDetail(reached)
	}
	return m
}

// ForRetry is like [Of], but always has a 5xx status. Vendors and mailbox providers drop a report or an opt-out after a 4xx.
func ForRetry(err error) Message {
	if m := Of(err); m.IsServerFault() {
		return m
	}
	return internalError
}

func lookUp(err error) Message {
	for _, entry := range sentinels {
		if errors.Is(err, entry.err) {
			return entry.message
		}
	}

	switch {
	case store.IsGuarded(err):
		return unavailable("The database is read-only", "The database is currently read-only. Nothing was changed. Try again later.")
	case store.IsReadOnly(err):
		return unavailable("The database is read-only", "The database is read-only, and may be a standby. Try again later.")
	case errors.Is(err, context.DeadlineExceeded), store.TookTooLong(err):
		return unavailable("The database query timed out", "The database did not respond in time. Try again.")
	case store.IsOutage(err):
		return unavailable("The database is unavailable", "The database is unavailable. Try again.")
	}

	return internalError
}

var internalError = Message{
	Status: http.StatusInternalServerError,
	Code:   httpserver.CodeInternal,
	Title:  "Internal error",
	Detail: "An internal error occurred.",
}

// sentinels is searched in order.
var sentinels = []struct {
	err     error
	message Message
}{
	{notifyq.ErrInvalid, Message{
		Status: http.StatusBadRequest,
		Code:   CodeInvalidRequest,
		Title:  "Invalid input",
		Detail: "The request is invalid.",
	}},
	{notifyq.ErrBacklogFull, Message{
		Status: http.StatusTooManyRequests,
		Code:   CodeBacklogFull,
		Title:  "The tenant's backlog is full",
		Detail: "The tenant has reached its limit of unfinished notifications. Nothing was stored.",
	}},
	{notifyq.ErrKeyReused, conflict(CodeKeyReused, "The idempotency key is in use",
		"The idempotency key was already used for a different request.")},
	{notifyq.ErrTenantPurging, conflict(CodeTenantPurging, "The tenant is being purged",
		"The tenant is being purged. Nothing was stored.")},
	{notifyq.ErrTenantMoved, conflict(CodeTenantMoved, "The tenant has moved",
		"The tenant has moved to another database. Nothing was stored. Repeat the request there.")},
	{notifyq.ErrCapReached, conflict(CodeCapReached, "The tenant has reached a cap",
		"The request would exceed one of the tenant's caps. Nothing was stored.")},

	{action.ErrUnknownUser, notFound("User not found", "This tenant has no such user. Store the user with PUT /users/{id} first.")},
	{notifyq.ErrNotFound, notFound("Not found", "The requested resource does not exist.")},

	{notifyq.ErrNotCancellable, conflict(CodeNotCancellable, "The job cannot be cancelled",
		"Only a pending notification can be cancelled.")},
	{notifyq.ErrNotRedrivable, conflict(CodeNotRedrivable, "The job cannot be redriven",
		"Only a failed or dead-lettered notification can be redriven.")},
	{notifyq.ErrNotPending, conflict(CodeNotPending, "The job cannot be sent now",
		"Only a pending notification can be sent now.")},
	{notifyq.ErrRedriveOver, conflict(CodeRedriveOver, "The redrive has ended",
		"The redrive has already ended.")},
	{notifyq.ErrNotCopy, conflict(CodeNotCopy, "The database is not a copy",
		"The database is not a copy, or was already released. It holds nothing back.")},

	{notifyq.ErrNotParked, conflict(CodeNotParked, "No event can be redriven",
		"Nothing was redriven. An event must be parked, or have failed and be ordered or selected by topic. "+
			"If no relay takes its topic, start one or discard the event.")},
	{notifyq.ErrNotDiscardable, conflict(CodeNotDiscardable, "The event cannot be discarded",
		"Only an unpublished event that has failed, is parked or blocks its key can be discarded.")},
	{notifyq.ErrEventInFlight, conflict(CodeEventInFlight, "A relay is sending the event",
		"A relay is sending the event. Try again when the attempt has ended.")},
	{notifyq.ErrEndpointExists, conflict(CodeNameTaken, "The name is taken",
		"The tenant already has a webhook endpoint with this name.")},
	{notifyq.ErrWebhooksNotConfigured, conflict(CodeNotConfigured, "Tenant webhooks are not configured",
		"Tenant webhooks require the operator to set ENCRYPTION_KEYS, or ClientConfig.TenantWebhooks in Go.")},

	{notifyq.ErrKeyNameTaken, conflict(CodeNameTaken, "The name is taken",
		"The name belongs to another API key. Names are shared by all tenants.")},
	{notifyq.ErrKeysNotGranted, conflict(CodeNotConfigured, "API keys cannot be changed",
		"The server's database role may not change API keys. The operator must run notifyq-api keys grant ROLE as the schema owner.")},

	{notifyq.ErrSchema, unavailable("The database schema is unusable",
		"The database schema is missing or incompatible, or the server lacks a privilege on it.")},
}

func notFound(title, detail string) Message {
	return Message{Status: http.StatusNotFound, Code: httpserver.CodeNotFound, Title: title, Detail: detail}
}

func conflict(code, title, detail string) Message {
	return Message{Status: http.StatusConflict, Code: code, Title: title, Detail: detail}
}

func unavailable(title, detail string) Message {
	return Message{Status: http.StatusServiceUnavailable, Code: CodeUnavailable, Title: title, Detail: detail}
}

func capDetail(e *store.CapError) string {
	if e.Refused > 0 {
		return fmt.Sprintf("The tenant's %s has no room for %d of the manual entries. All other entries were stored.", e.Name(), e.Refused)
	}
	return "The request would exceed the tenant's " + e.Name() + ". Nothing was stored."
}
