package notifyqtype

import (
	"time"

	"github.com/google/uuid"
)

// Operation records who requested a change and why, for the audit log. Each field has up to 255 bytes without control
// characters.
type Operation struct {
	Actor  string
	Reason string
}

// JobOperation is an audit log entry for an operator action on a job, either alone or as part of a bulk action.
type JobOperation struct {
	At time.Time

	// What is "cancel", "cancel_many", "redrive", "redrive_many", "send_now" or "reveal".
	What string

	// Operation holds the actor and the reason. It is empty for a tenant-scoped client.
	Operation
}

// AuditEntry is an entry of the audit log.
type AuditEntry struct {
	At time.Time

	// Action names what was done, such as "cancel", "reveal" or "set_limits".
	Action string

	// Operation holds the actor and the reason, which can contain personal data. It is empty for a tenant-scoped
	// client.
	Operation

	// AllTenants reports that the action was not limited to one tenant. Otherwise it applied to Tenant, which is empty for
	// jobs without a tenant.
	AllTenants bool
	Tenant     string

	// Affected is the number of jobs, events, notices, suppressions or tenants that a bulk action changed. For
	// "start_redrive", it is Redrive.Total.
	Affected int

	// Details has the action's filter and rate, or the values that it changed, as in "backlog: 500 to 100". It is text for
	// people, and may be empty. A filter's recipient, user or error text is not recorded.
	Details string

	// The remaining fields name the action's subject. Those that do not apply are zero.
	JobID     uuid.UUID
	EventID   uuid.UUID
	RedriveID uuid.UUID
	Channel   Channel
	Group     string
	Category  string
	Endpoint  string
	Topic     string
	KeyName   string // of an API key
	User      string // whose data was revealed, exported or retracted; empty once they are erased
}

// AuditParams holds the filters and pagination options for notifyq.Client.AuditLog. An entry must match all filters exactly.
type AuditParams struct {
	Tenant string // empty means all entries that the client can see
	Action string
	Actor  string // must be empty for a tenant-scoped client
	Limit  int    // default 50, 1 to 1,000
	Cursor string // next from the previous page
}
