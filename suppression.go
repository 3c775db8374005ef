package notifyq

import (
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/store"
)

// Suppression stops notifications to one address on one channel. Workers check it before every attempt, and end a
// matching job as CANCELLED with the reason "suppressed".
type Suppression struct {
	// ID identifies the combination of tenant, channel, address, category and reason. It is ignored when adding.
	ID uuid.UUID
	// Tenant defaults to the client's tenant. The empty tenant covers only jobs without one. AllTenants covers every
	// job, and is not available to a tenant-scoped client.
	Tenant     string
	AllTenants bool
	Channel    Channel
	// Address is an email address, phone number, device token, Web Push endpoint or other recipient. It is normalized, so
	// all of its spellings match. It is empty after [Client.Erase].
	Address string
	// AddressHash is a keyed hash that is set only if Address is empty. It can replace Address when the entry is added
	// to the same schema again.
	AddressHash string
	// Category limits the suppression to one category. Empty means all jobs.
	Category string
	// Reason defaults to SuppressionManual.
	Reason SuppressionReason
	// Provider, Code and JobID optionally describe the source. The texts are at most 64 bytes.
	Provider, Code string
	JobID          uuid.UUID
	// CreatedAt defaults to the current time, and is never later. A zero ExpiresAt means no expiry.
	CreatedAt, ExpiresAt time.Time
}

// SuppressionReason is why an address is suppressed. A category with Policy.Essential is blocked only by SuppressionStop,
// SuppressionManual and a complaint about that category.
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

func (r SuppressionReason) check() error {
	switch r {
	case "", SuppressionBounce, SuppressionInvalid, SuppressionComplaint, SuppressionUnsubscribe, SuppressionStop, SuppressionManual:
		return nil
	}
	return invalid("Reason", "must be bounce, invalid, complaint, unsubscribe, stop or manual")
}

func suppressionFromRow(e *store.Suppression) Suppression {
	return Suppression{
		ID: e.ID, Tenant: e.Tenant, AllTenants: e.AllTenants, Channel: Channel(e.Channel), Address: e.Address, Category: e.Category,
		Reason: SuppressionReason(e.Reason), Provider: e.Provider, Code: e.Code, JobID: e.JobID,
		CreatedAt: utc(e.CreatedAt), ExpiresAt: utc(e.ExpiresAt),
	}
}

// ReasonSuppressed is the Reason of a job that a [Suppression] cancelled. Its ErrorCode is the [SuppressionReason].
const ReasonSuppressed = "suppressed"

// TopicSuppressionAdded is the topic of the event for a suppression that a refusal or a delivery report caused. Its body
// includes the address, so that the application can delete a dead device token.
const TopicSuppressionAdded = "suppression.added"

// CauseSuppressed means that the recipient was on the suppression list.
const CauseSuppressed CauseCode = "suppressed"

func suppressedCause(job *Job) Cause {
	c := Cause{
		Code: CauseSuppressed, Reason: job.Reason,
		Text: "The job was cancelled at " + clock(job.CancelledAt) + " because its recipient was on the suppression list (" + job.ErrorCode + ").",
	}
	switch SuppressionReason(job.ErrorCode) {
	case SuppressionComplaint, SuppressionUnsubscribe, SuppressionStop:
		c.Do = "Remove the suppression only if the recipient asks for these notifications again."
	default:
		c.Do = "If the address should receive notifications, remove the suppression and schedule a new job."
	}
	return c
}
