package api

// Policy is a request to replace or change a category's policy.
type Policy struct {
	Essential   bool            `json:"essential,omitempty" doc:"Exempt the category from limits and quiet hours, including overrides. Allowed only in a default policy"`
	Unsubscribe bool            `json:"unsubscribe,omitempty" doc:"Add unsubscribe links and headers. If the default policy sets it, it also applies to overrides"`
	Limits      []CategoryLimit `json:"limits,omitempty" decode:"categoryLimit" maxItems:"10" doc:"Limits per recipient. A message must satisfy all of them"`
	QuietHours  []QuietHours    `json:"quietHours,omitempty" maxItems:"50" doc:"Periods of the recipient's local time in which no attempt starts"`
	TimeZone    string          `json:"timeZone,omitempty" doc:"The IANA time zone for notifications that have none. Required with quietHours"`

	FallbackOnUndeliveredSeconds int `json:"fallbackOnUndeliveredSeconds,omitempty" minimum:"0" maximum:"2678400" doc:"How long a fallback waits for a report that its accepted primary was not delivered"`
	ExpireAfterSeconds           int `json:"expireAfterSeconds,omitempty" minimum:"0" maximum:"31536000" doc:"Jobs without expiresAt expire this long after they were first due. An override without it keeps the default's"`

	Reason string `json:"reason,omitempty" maxLength:"255" doc:"The reason, recorded in the audit log with the caller's name"`
}

// CategoryLimit is a limit per recipient.
type CategoryLimit struct {
	Max           int    `json:"max" decode:"count,library" minimum:"1" maximum:"10000" doc:"The number of notifications allowed in any window"`
	WindowSeconds int    `json:"windowSeconds" decode:"count,library" minimum:"1" maximum:"2678400" doc:"The length of the sliding window"`
	Channel       string `json:"channel,omitempty" decode:"nonempty,ruleChannel" doc:"Limit only this channel and each of its subchannels. By default, all channels count together"`
	Drop          bool   `json:"drop,omitempty" doc:"Cancel a job over the limit. By default, it waits"`
}

// QuietHours is a period in which no attempt starts.
type QuietHours struct {
	From    string   `json:"from" decode:"library" example:"21:00" doc:"The start, from 00:00 to 23:59"`
	Until   string   `json:"until" decode:"library" example:"08:00" doc:"The end, up to 24:00. A time before the start is on the next day"`
	Days    []string `json:"days,omitempty" decode:"days" minItems:"1" maxItems:"7" doc:"The days on which the period starts, such as monday or mon. Defaults to every day"`
	Channel string   `json:"channel,omitempty" decode:"nonempty,ruleChannel" doc:"Apply only to this channel and its subchannels"`
}

// StoredPolicy is a category's default policy or a tenant's override.
type StoredPolicy struct {
	_           struct{}        `additionalProperties:"true"`
	Category    string          `json:"category" example:"marketing"`
	Tenant      *string         `json:"tenant" doc:"The tenant of an override, or null for the default"`
	Essential   bool            `json:"essential"`
	Unsubscribe bool            `json:"unsubscribe"`
	Limits      []CategoryLimit `json:"limits" nullable:"false"`
	QuietHours  []QuietHours    `json:"quietHours" nullable:"false"`
	TimeZone    Text            `json:"timeZone"`
	UpdatedAt   Time            `json:"updatedAt"`

	FallbackOnUndeliveredSeconds int `json:"fallbackOnUndeliveredSeconds" doc:"0 means that a primary's acceptance cancels its fallback"`
	ExpireAfterSeconds           int `json:"expireAfterSeconds" doc:"0 means that the policy sets no expiry"`
	InheritedExpireAfterSeconds  int `json:"inheritedExpireAfterSeconds,omitempty" doc:"The default's expiry, which applies because the override sets none. Lists omit it"`
}

// Policy returns the request that stores p.
func (p *StoredPolicy) Policy() Policy {
	return Policy{
		Essential:                    p.Essential,
		Unsubscribe:                  p.Unsubscribe,
		Limits:                       p.Limits,
		QuietHours:                   p.QuietHours,
		TimeZone:                     string(p.TimeZone),
		FallbackOnUndeliveredSeconds: p.FallbackOnUndeliveredSeconds,
		ExpireAfterSeconds:           p.ExpireAfterSeconds,
	}
}

// PolicyDryRun is the effect that a policy would have.
type PolicyDryRun struct {
	_          struct{} `additionalProperties:"true"`
	Expired    int      `json:"expired" minimum:"0" doc:"The number of pending jobs that would expire at once"`
	NextCursor Text     `json:"nextCursor" doc:"The cursor that continues the count, or null if it is complete"`
}

// Policies is one page of policies.
type Policies struct {
	_          struct{}       `additionalProperties:"true"`
	Items      []StoredPolicy `json:"items" nullable:"false"`
	NextCursor Text           `json:"nextCursor" doc:"The cursor of the next page, or null on the last page"`
}

// DeletedPolicy is the result of deleting a policy.
type DeletedPolicy struct {
	_        struct{} `additionalProperties:"true"`
	Category string   `json:"category" example:"marketing"`
}

// Quota limits a tenant's notifications on one channel.
type Quota struct {
	Daily   int64 `json:"daily,omitempty" minimum:"0" maximum:"1000000000000" doc:"Notifications per UTC day"`
	Monthly int64 `json:"monthly,omitempty" minimum:"0" maximum:"1000000000000" doc:"Notifications per calendar month in UTC"`
	Reserve int64 `json:"reserve,omitempty" minimum:"0" maximum:"999999999999" doc:"How many notifications of each period are kept for HIGH jobs. Less than daily and monthly"`
}

// Caps limits what a tenant stores.
type Caps struct {
	ContentBytes     int64 `json:"contentBytes,omitempty" minimum:"0" maximum:"1000000000000000" doc:"The cap on bytes of shared content and large payloads"`
	Policies         int64 `json:"policies,omitempty" minimum:"0" maximum:"1000000000000000" doc:"The cap on policy overrides"`
	PausedGroups     int64 `json:"pausedGroups,omitempty" minimum:"0" maximum:"1000000000000000" doc:"The cap on paused groups"`
	Redrives         int64 `json:"redrives,omitempty" minimum:"0" maximum:"1000000000000000" doc:"The cap on redrives that are not done or cancelled"`
	Suppressions     int64 `json:"suppressions,omitempty" minimum:"0" maximum:"1000000000000000" doc:"The cap on suppressions of the type manual"`
	WebhookEndpoints int64 `json:"webhookEndpoints,omitempty" minimum:"0" maximum:"1000000000000000" doc:"The cap on webhook endpoints"`
	Users            int64 `json:"users,omitempty" minimum:"0" maximum:"1000000000000000" doc:"The cap on users"`
	InboxItems       int64 `json:"inboxItems,omitempty" minimum:"0" maximum:"1000000000000000" doc:"The cap on the inbox items of all users"`
}

// LimitValues holds the limits that can have a default.
type LimitValues struct {
	_              struct{}         `additionalProperties:"true"`
	RatePerSecond  float64          `json:"ratePerSecond" doc:"0 means no limit"`
	Quotas         map[string]Quota `json:"quotas"`
	Backlog        int              `json:"backlog" doc:"0 means no limit"`
	BacklogReserve int              `json:"backlogReserve" doc:"The part of the backlog that is kept for HIGH jobs"`
	HorizonSeconds int              `json:"horizonSeconds" doc:"0 means 365 days"`
	Weight         int              `json:"weight" doc:"0 means 1"`
	CountCopies    bool             `json:"countCopies,omitempty" doc:"Quotas count each cc and bcc address"`
	Caps
}

// StoredLimits holds a tenant's own limits, or the default limits.
type StoredLimits struct {
	_      struct{} `additionalProperties:"true"`
	Tenant string   `json:"tenant" example:"acme" doc:"Empty for the default limits"`
	LimitValues
	Exempt    []string     `json:"exempt,omitempty" doc:"The default limits that do not apply to the tenant"`
	Effective *LimitValues `json:"effective,omitempty" doc:"The limits that apply: the tenant's own, and the defaults for those that are 0. Always present"`
	Paused    bool         `json:"paused"`
	PausedAt  Time         `json:"pausedAt" nullable:"true"`
	UpdatedAt Time         `json:"updatedAt" nullable:"true"`
}

// LimitsPage is one page of tenants' limits.
type LimitsPage struct {
	_          struct{}       `additionalProperties:"true"`
	Items      []StoredLimits `json:"items" nullable:"false"`
	NextCursor Text           `json:"nextCursor" doc:"The cursor of the next page, or null on the last page"`
}

// TenantSummary is the current state of one tenant.
type TenantSummary struct {
	_             struct{}         `additionalProperties:"true"`
	Tenant        string           `json:"tenant" example:"acme"`
	Backlog       int              `json:"backlog" minimum:"0" doc:"The number of pending and processing jobs"`
	BacklogCapped bool             `json:"backlogCapped" doc:"Counting stopped early, and the tenant has more jobs than backlog"`
	SentToday     map[string]int64 `json:"sentToday" doc:"Jobs sent in the current UTC day, by channel"`
	SentThisMonth map[string]int64 `json:"sentThisMonth" doc:"Jobs sent in the current UTC month, by channel"`
	Limits        StoredLimits     `json:"limits"`

	QuotaUsedToday     map[string]int64 `json:"quotaUsedToday" doc:"What counts against each channel's quota today: sent jobs, jobs in flight, unknown outcomes and, with countCopies, cc and bcc addresses"`
	QuotaUsedThisMonth map[string]int64 `json:"quotaUsedThisMonth" doc:"Like quotaUsedToday, for the current UTC month"`
}

// Tenants is one page of tenants.
type Tenants struct {
	_          struct{}        `additionalProperties:"true"`
	Items      []TenantSummary `json:"items" nullable:"false"`
	NextCursor Text            `json:"nextCursor" doc:"The cursor of the next page, or null on the last page"`
}

// DailyUsage counts a tenant's sent jobs on one day and channel.
type DailyUsage struct {
	_       struct{} `additionalProperties:"true"`
	Day     string   `json:"day" format:"date" doc:"The date in UTC"`
	Tenant  string   `json:"tenant"`
	Channel string   `json:"channel" example:"EMAIL"`
	Sent    int64    `json:"sent" minimum:"1" doc:"The number of jobs that became SENT"`
}

// Usage is one page of usage.
type Usage struct {
	_          struct{}     `additionalProperties:"true"`
	Items      []DailyUsage `json:"items" nullable:"false"`
	NextCursor Text         `json:"nextCursor" doc:"Null on the last page"`
}

// Suppression is an entry of the suppression list.
type Suppression struct {
	_          struct{} `additionalProperties:"true"`
	ID         string   `json:"id" format:"uuid"`
	Tenant     Text     `json:"tenant"`
	AllTenants bool     `json:"allTenants"`
	Channel    string   `json:"channel" example:"EMAIL"`
	Address    Text     `json:"address" doc:"The normalized address, or null if only its hash is stored"`
	Category   Text     `json:"category" doc:"Null means all categories"`
	Type       string   `json:"type" enum:"bounce,invalid,complaint,unsubscribe,stop,manual"`
	Provider   Text     `json:"provider" doc:"The provider that reported the address, if it has a name"`
	Code       Text     `json:"code" doc:"The provider's error code"`
	JobID      Text     `json:"jobId" format:"uuid" doc:"The job that caused the entry"`
	CreatedAt  Time     `json:"createdAt"`
	ExpiresAt  Time     `json:"expiresAt" nullable:"true"`
}

// SuppressionFilter holds the filters that the search and the removal of suppressions share.
type SuppressionFilter struct {
	Address  string   `json:"address,omitempty" minLength:"1" maxLength:"2048" doc:"Filter by address, in any spelling. It also finds erased entries"`
	Tenant   string   `json:"tenant,omitempty" minLength:"1" maxLength:"64" doc:"Filter by tenant"`
	Channel  string   `json:"channel,omitempty" minLength:"1" doc:"Filter by channel"`
	Category string   `json:"category,omitempty" minLength:"1" maxLength:"64" doc:"Filter by category"`
	Type     string   `json:"type,omitempty" decode:"nonempty,either" enum:"bounce,invalid,complaint,unsubscribe,stop,manual"`
	Since    TimeText `json:"since,omitempty" doc:"Include only entries created at or after this time"`
	Until    TimeText `json:"until,omitempty" doc:"Include only entries created before this time"`
}

// Suppressions is one page of suppressions.
type Suppressions struct {
	_          struct{}      `additionalProperties:"true"`
	Items      []Suppression `json:"items" nullable:"false"`
	NextCursor Text          `json:"nextCursor" doc:"The cursor of the next page, or null on the last page"`
}

// RemovedSuppressions is the result of removing suppressions.
type RemovedSuppressions struct {
	_       struct{} `additionalProperties:"true"`
	Removed int      `json:"removed" minimum:"0"`
}

// ImportedSuppressions is the result of a CSV import.
type ImportedSuppressions struct {
	_       struct{} `additionalProperties:"true"`
	Rows    int      `json:"rows" doc:"The number of data rows"`
	Added   int      `json:"added" doc:"Entries that were new or extended. Zero in a dry run"`
	Skipped int      `json:"skipped" doc:"Rows that suppress nobody, such as soft bounces"`
	Undated int      `json:"undated" doc:"Rows with an ambiguous or unreadable creation date, which get the time of the import"`
}
