package api

// AuditEntry is an entry of the audit log.
type AuditEntry struct {
	_          struct{} `additionalProperties:"true"`
	At         Time     `json:"at"`
	Action     string   `json:"action" example:"set_limits" doc:"Future versions may add actions"`
	Actor      Text     `json:"actor" doc:"Hidden from keys restricted to a tenant"`
	Reason     Text     `json:"reason" doc:"Can contain personal data. Hidden from keys restricted to a tenant"`
	Tenant     Text     `json:"tenant"`
	AllTenants bool     `json:"allTenants" doc:"The action was not limited to one tenant"`
	Affected   int      `json:"affected" doc:"The number of jobs, events, suppressions or tenants that a bulk action changed"`
	JobID      Text     `json:"jobId" format:"uuid"`
	EventID    Text     `json:"eventId" format:"uuid"`
	Channel    Text     `json:"channel"`
	Group      Text     `json:"group"`
	Category   Text     `json:"category"`
	Endpoint   Text     `json:"endpoint" doc:"The name of a webhook endpoint"`
	KeyName    Text     `json:"keyName" doc:"The name of an API key"`
}

// AuditLog is one page of the audit log.
type AuditLog struct {
	_          struct{}     `additionalProperties:"true"`
	Items      []AuditEntry `json:"items" nullable:"false"`
	NextCursor Text         `json:"nextCursor" doc:"The cursor of the next page, or null on the last page"`
}
