package api

// RefusedRequest is a request of notify_json that a worker has refused.
type RefusedRequest struct {
	_         struct{} `additionalProperties:"true"`
	ID        string   `json:"id" format:"uuid"`
	Tenant    Text     `json:"tenant" doc:"Null for the default tenant"`
	Category  string   `json:"category"`
	Group     Text     `json:"group"`
	Users     []string `json:"users" nullable:"false" doc:"The IDs of the first ten users that the notice is for"`
	Error     string   `json:"error" doc:"The reason for the refusal, with addresses and other values masked"`
	CreatedAt Time     `json:"createdAt"`
	RefusedAt Time     `json:"refusedAt"`
}

// RefusedRequests is a page of refused requests.
type RefusedRequests struct {
	_          struct{}         `additionalProperties:"true"`
	Items      []RefusedRequest `json:"items" nullable:"false"`
	NextCursor Text             `json:"nextCursor" doc:"Null on the last page"`
}

// ChangeRequests selects the requests of notify_json to retry, discard or stop.
type ChangeRequests struct {
	Tenant   string   `json:"tenant,omitempty" minLength:"1" maxLength:"64" doc:"Filter by tenant"`
	NoTenant bool     `json:"noTenant,omitempty" doc:"Include only the default tenant's requests"`
	Category string   `json:"category,omitempty" minLength:"1" maxLength:"64" doc:"Filter by category"`
	Group    string   `json:"group,omitempty" minLength:"1" maxLength:"255" doc:"Filter by one of the tenant's groups"`
	Until    TimeText `json:"until,omitempty" doc:"Include only requests refused before this time. A stop refuses it"`
	DryRun   bool     `json:"dryRun,omitempty" doc:"Only count what would change"`
	Reason   string   `json:"reason,omitempty" maxLength:"255" doc:"The reason, recorded in the audit log with the caller's name"`
}

// RequestsChanged is the result of retrying, discarding or stopping requests.
type RequestsChanged struct {
	_          struct{} `additionalProperties:"true"`
	Count      int      `json:"count" minimum:"0" doc:"Number of notice requests that were changed or counted"`
	Until      Time     `json:"until" doc:"Pass the value from a dry run to a retry or a discard, to spare the requests that it has not counted"`
	LostUsers  int      `json:"lostUsers" minimum:"0" doc:"For a discard, the number of the requests' new users who are not stored"`
	Jobs       int      `json:"jobs" minimum:"0" doc:"For a stop, the number of pending jobs that were cancelled or counted"`
	InboxItems int      `json:"inboxItems" minimum:"0" doc:"For the stop of a whole group, the number of scheduled and paused inbox items that were removed or counted"`
}
