package api

// Notification is a request to schedule a job.
type Notification struct {
	IdempotencyKey string   `json:"idempotencyKey" minLength:"1" maxLength:"255" example:"order-1234-confirmation"`
	Recipient      string   `json:"recipient" minLength:"1" maxLength:"2048" example:"ann@example.com"`
	Channel        string   `json:"channel" minLength:"1" maxLength:"64" example:"EMAIL"`
	Payload        Payload  `json:"payload"`
	Priority       string   `json:"priority,omitempty" decode:"either" enum:"LOW,NORMAL,HIGH" default:"NORMAL"`
	SendAt         TimeText `json:"sendAt,omitempty" example:"2030-01-31T09:30:00Z"`
	DelaySeconds   int64    `json:"delaySeconds,omitempty" minimum:"0" maximum:"315360000"`
	ExpiresAt      TimeText `json:"expiresAt,omitempty" example:"2030-02-01T00:00:00Z"`
	MaxAttempts    int      `json:"maxAttempts,omitempty" decode:"count" minimum:"1" maximum:"1000"`
	OnAmbiguous    string   `json:"onAmbiguous,omitempty" decode:"nonempty,library" enum:"retry,park"`
	User           string   `json:"user,omitempty" maxLength:"255"`
	Group          string   `json:"group,omitempty" maxLength:"255" example:"booking-17"`
	Replace        bool     `json:"replace,omitempty"`
	Category       string   `json:"category,omitempty" maxLength:"64" example:"reminders"`
	TimeZone       string   `json:"timeZone,omitempty" example:"Europe/Berlin"`
	Sensitive      bool     `json:"sensitive,omitempty"`
	Fallback       Fallback `json:"fallback,omitzero"`
	Digest         Digest   `json:"digest,omitzero"`
}

// Fallback is a notification's second message.
type Fallback struct {
	AfterSeconds int64    `json:"afterSeconds,omitempty" minimum:"0" maximum:"31536000" doc:"The deadline, counted from the notification's due time. If it is 0 or omitted, only a failure starts the fallback"`
	Recipient    string   `json:"recipient" minLength:"1" maxLength:"2048" example:"+14155550123"`
	Channel      string   `json:"channel" minLength:"1" maxLength:"64" example:"SMS"`
	Payload      Payload  `json:"payload"`
	ExpiresAt    TimeText `json:"expiresAt,omitempty" doc:"Defaults to the notification's expiresAt. It requires that member and must not be earlier"`
}

// Digest makes a notification an item of a digest.
type Digest struct {
	Key           string `json:"key,omitempty" maxLength:"255" example:"post-17" doc:"Separates the digests of one recipient, channel and category"`
	WindowSeconds int64  `json:"windowSeconds" minimum:"1" maximum:"7776000" example:"600" doc:"How long to collect items, counted from the first item's due time"`
}

// StoredContent identifies content that payloads can refer to.
type StoredContent struct {
	_  struct{} `additionalProperties:"true"`
	ID string   `json:"id" doc:"The value for $contentRef"`
}
