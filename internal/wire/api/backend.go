package api

// TenantKey is one of a tenant's API keys.
type TenantKey struct {
	_          struct{} `additionalProperties:"true"`
	Tenant     string   `json:"tenant"`
	Name       string   `json:"name"`
	Scopes     []string `json:"scopes" nullable:"false"`
	CreatedAt  Time     `json:"createdAt"`
	ExpiresAt  Time     `json:"expiresAt" nullable:"true" doc:"Null if the key is valid until it is revoked"`
	ReplacedAt Time     `json:"replacedAt" nullable:"true" doc:"Null unless a rotation has replaced the key"`
	Secret     string   `json:"secret,omitempty" doc:"The bearer token. Returned only when the key is created or rotated"`
}

// TenantKeys lists a tenant's API keys.
type TenantKeys struct {
	_     struct{}    `additionalProperties:"true"`
	Items []TenantKey `json:"items" nullable:"false"`
}

// RevokedKey confirms a revocation.
type RevokedKey struct {
	_       struct{} `additionalProperties:"true"`
	Revoked bool     `json:"revoked"`
}

// TenantSenders is a tenant's stored list of allowed senders.
type TenantSenders struct {
	_       struct{} `additionalProperties:"true"`
	Senders []string `json:"senders" nullable:"false" doc:"Addresses and domains, in lower case and sorted"`
}

// DeletedSenders confirms that a list of senders was deleted.
type DeletedSenders struct {
	_       struct{} `additionalProperties:"true"`
	Deleted bool     `json:"deleted"`
}
