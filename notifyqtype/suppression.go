package notifyqtype

import (
	"time"

	"github.com/google/uuid"
)

// Suppression stops notifications to one address on one channel. Workers check it before every attempt, and end a
// matching job as CANCELLED with the reason "suppressed". The job is FAILED instead if a redrive would remove the entry.
// Such an entry is also removed when the provider that caused it accepts a login code or an essential job to the address.
// An unsubscribe, a complaint or a manual entry also covers the channel's subchannels. See [docs/guides/suppressions.md].
//
// [docs/guides/suppressions.md]: https://github.com/notifyq/notifyq/blob/main/docs/guides/suppressions.md
type Suppression struct {
	// ID identifies the combination of tenant, channel, address, category and reason. It is ignored when adding.
	ID uuid.UUID

	// Tenant defaults to the client's tenant. The empty tenant covers only jobs without one. AllTenants covers every
	// job, and is not available to a tenant-scoped client.
	Tenant     string
	AllTenants bool
	Channel    Channel

	// Address is an email address, phone number, device token, Web Push endpoint or other recipient. It is normalized, so
	// all of its spellings match. It is empty after notifyq.Client.Erase.
	//
	// Adding a domain or a pattern, such as *@example.com, causes [ErrInvalid]. So does a phone number on an email channel,
	// or an email address on an SMS channel. An entry with a JobID is exempt, because that job had the recipient.
	Address string

	// AddressHash is a keyed hash that is set only if Address is empty. It can replace Address when the entry is added
	// to the same schema again.
	AddressHash string

	// Category limits the suppression to one category, in any case. Empty means all jobs.
	Category string

	// Reason defaults to SuppressionManual.
	Reason SuppressionReason

	// Provider, Code and JobID optionally describe the source. The texts are at most 64 bytes. Provider is "preference" for
	// the opt-out of a user. It does not apply to the address's other users, unless it was imported with its Address.
	Provider string
	Code     string
	JobID    uuid.UUID

	// CreatedAt defaults to the current time, and is never later. A zero ExpiresAt means no expiry.
	CreatedAt time.Time
	ExpiresAt time.Time
}

// SuppressionReason is why an address is suppressed. A category with Policy.Essential is blocked only by SuppressionManual,
// a SuppressionStop that is not from a provider's refusal, and a complaint about that category. A login code is also blocked by
// an opt-out of its category; see Target.LoginCode.
type SuppressionReason string

// Reasons for a suppression.
const (
	SuppressionBounce      SuppressionReason = "bounce"      // the mailbox does not exist
	SuppressionInvalid     SuppressionReason = "invalid"     // the device token, subscription, number or chat no longer exists
	SuppressionComplaint   SuppressionReason = "complaint"   // the recipient reported spam
	SuppressionUnsubscribe SuppressionReason = "unsubscribe" // the recipient opted out
	SuppressionStop        SuppressionReason = "stop"        // the recipient replied STOP or blocked the sender
	SuppressionManual      SuppressionReason = "manual"      // an operator or the application blocked the address
)

// TopicSuppressionAdded is the topic of the event for a suppression that a refusal or a delivery report caused. Its body
// includes the address, so that the application can delete a dead device token.
const TopicSuppressionAdded = "suppression.added"

// TopicSuppressionRemoved is the topic of the event for a removed complaint, unsubscribe or stop. Its body is like that of
// [TopicSuppressionAdded].
const TopicSuppressionRemoved = "suppression.removed"

// SuppressionFilter selects the unexpired entries that match every field that is set.
type SuppressionFilter struct {
	ID     uuid.UUID
	Tenant string

	// Channel also matches the entries of its parent channels that cover it, except in a removal.
	Channel Channel

	// Address matches in any spelling, and also finds entries whose address was erased.
	Address string

	Category string // matches in any case
	Reason   SuppressionReason

	// Since and Until bound Suppression.CreatedAt. Until is exclusive.
	Since time.Time
	Until time.Time
}

// Subscription is the subject of an unsubscribe link: one recipient's notifications of a category.
type Subscription struct {
	Tenant   string
	Channel  Channel
	Category string

	// Unsubscribed reports whether the recipient has opted out of this category. Other suppressions do not affect it.
	Unsubscribed bool
}
