package notifyqtype

import (
	"time"

	"github.com/google/uuid"
)

// RequestFilter selects notice requests, which the SQL function notify_json stores. A request must match all fields that are set.
type RequestFilter struct {
	Tenant   string // empty means all tenants that the client can access
	NoTenant bool   // selects the default tenant
	Category string

	// Group belongs to one tenant. That is the default tenant, unless Tenant or the client names another.
	Group string
}

// RefusedRequestsParams holds the arguments of notifyq.Client.ListRefusedRequests.
type RefusedRequestsParams struct {
	Filter RequestFilter
	Limit  int    // the page size, from 1 to 1,000; zero means 50
	Cursor string // the Next of the previous page
}

// RefusedRequest is a notice request that a worker has refused.
type RefusedRequest struct {
	ID       uuid.UUID
	Tenant   string
	Category string
	Group    string
	Users    []string // the IDs of the first ten users that the notice is for

	// Error is the reason for the refusal. Addresses and other values in it are masked, as in Problem.Error.
	Error string

	CreatedAt time.Time
	RefusedAt time.Time
}

// RefusedRequestPage is the result of notifyq.Client.ListRefusedRequests.
type RefusedRequestPage struct {
	Requests []RefusedRequest
	Next     string // empty on the last page
}

// ChangeRequestsParams holds the arguments for retrying, discarding or stopping notice requests.
type ChangeRequestsParams struct {
	Filter RequestFilter

	// Until spares the requests that were refused at or after this time. Zero means now. A stop refuses any other value.
	Until time.Time

	// DryRun counts without changing anything.
	DryRun bool

	Operation Operation
}

// ChangedRequests is the result of retrying, discarding or stopping notice requests. A dry run returns what would change.
type ChangedRequests struct {
	Count int // of requests

	// Until is the start of the call, or ChangeRequestsParams.Until if that is earlier. Pass the value from a dry run to spare
	// the requests that it has not counted.
	Until time.Time

	// LostUsers counts the new users of discarded requests who are not stored, for example because their address is invalid.
	// It includes stored users whose opt-out no worker has read.
	LostUsers int

	// These count what a stop has cancelled; see Cancelled.
	Jobs       int
	InboxItems int
}
