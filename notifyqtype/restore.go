package notifyqtype

import (
	"io"

	"github.com/google/uuid"
)

// Topics of the events that ClientConfig.RestoreEvents turns on. They name people only by keyed hashes, and no erasure or
// purge deletes them. See [docs/guides/restore.md].
//
// [docs/guides/restore.md]: https://github.com/notifyq/notifyq/blob/main/docs/guides/restore.md
const (
	// TopicSuppressionChanged is written when a client adds or removes an opt-out or a manual suppression. An import
	// writes one for each new entry.
	TopicSuppressionChanged = "suppression.changed"
	// TopicPreferenceChanged is written when a stored user's preference is set or reset. Of the preferences that Put imports, only
	// opt-outs have one.
	TopicPreferenceChanged = "preference.changed"
	// TopicTimingChanged is written when a stored user's frequency or quiet hours change. A replay counts it as a preference.
	TopicTimingChanged = "timing.changed"
	// TopicRecipientErased is written when an address or a user is erased. A stored user has several events.
	TopicRecipientErased = "recipient.erased"
	// TopicTenantPurged is written when a purge starts.
	TopicTenantPurged = "tenant.purged"
	// TopicNoticeWithdrawn is written when notices are retracted, or a group's scheduled inbox items are removed. One event has up
	// to 500 notices. A retraction for one user has the topic "notice.withdrawn_for_user" instead.
	TopicNoticeWithdrawn = "notice.withdrawn"
	// TopicContactChanged is written when a device is added or removed, or an existing user gains or loses an address. Registering
	// an unchanged device has no event.
	TopicContactChanged = "contact.changed"
)

// ReplayParams holds the inputs of notifyq.Client.Replay. At least one is required. Each is up to 256 MiB of UTF-8 text. See
// [docs/guides/restore.md].
//
// # Vendors' logs
//
// A record's status is a column, a JSON member, or status= in a line of text. A name such as "Delivery status" outranks
// "Status", which outranks "Event". A success in Status beside a failure in Event is unknown. A column such as "Type",
// "State" or "Result" comes last, and counts only if the file has a known status in it. "Failed to send" and
// "permanent-failure" are also failures, but "failed" with the severity "temporary" is like "deferred".
//
// The statuses have these effects:
//
//   - After delivered, opened, bounced or complained, a job counts as sent, whatever its other records say.
//   - After sent, accepted, queued or processed, it counts as sent unless its latest record is a failure or unknown.
//   - After failed, rejected or dropped, it is left for the workers.
//   - After deferred, its other records decide.
//
// Without a status column, a record is ignored if a whole cell or value is a failure. So is a server's log line with
// such a word outside quotes. In a Postfix or Sendmail log, a message counts as sent once it is queued, because the
// server retries it itself.
//
// A record's first ISO 8601 time or Unix timestamp is the time of sending, in UTC by default. If a record has no time,
// its job counts as sent when it was due.
//
// [docs/guides/restore.md]: https://github.com/notifyq/notifyq/blob/main/docs/guides/restore.md
type ReplayParams struct {
	// Events has the bodies of notifyq's events: as JSON values, inside other JSON, or one on each line of a CSV file.
	Events io.Reader

	// VendorLog is text, CSV or JSON. Every Delivery.Key in it counts as sent, unless its status is a failure. A job with an unknown
	// status is left unchanged, and counts as failed.
	VendorLog io.Reader

	Operation Operation
}

// ReplayCounts counts one kind of change in a [Replayed].
type ReplayCounts struct {
	Applied   int
	Unchanged int // it was already so, or a later change outranks it
	Unmatched int // the database does not have the job, user or tenant
	Failed    int // it could not be applied, and a warning says why; see notifyq.Client.WithWarnings
}

// Replayed is the result of notifyq.Client.Replay.
type Replayed struct {
	// These count jobs. A digest counts once.
	Sent         ReplayCounts
	Cancelled    ReplayCounts
	DeadLettered ReplayCounts

	// These count events.
	Suppressions ReplayCounts
	Preferences  ReplayCounts
	Erasures     ReplayCounts
	Purges       ReplayCounts
	Withdrawals  ReplayCounts // of stored users' notices
	Contacts     ReplayCounts // stored users' devices and addresses

	// Ignored counts the records with nothing to apply, such as headers, failures and the application's own events.
	Ignored int

	// Unmatched and Failed have the IDs of up to 1,000 such jobs or events of each kind.
	Unmatched []uuid.UUID
	Failed    []uuid.UUID
}
