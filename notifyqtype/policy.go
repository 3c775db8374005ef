package notifyqtype

import "time"

// Policy controls when the notifications of a category may be sent. Workers apply it before every attempt. The zero
// value restricts nothing. See [docs/guides/limits.md].
//
// [docs/guides/limits.md]: https://github.com/notifyq/notifyq/blob/main/docs/guides/limits.md
type Policy struct {
	// Essential exempts the category from limits and quiet hours, including those in tenants' overrides.
	// It also passes most suppressions; see [SuppressionReason].
	// WorkerConfig.RateLimits still apply. An override cannot be essential.
	// A category that differs only in case is essential too, unless it has its own default policy or the job's tenant has an
	// override for it.
	Essential bool

	// Unsubscribe lets recipients opt out of the category: every job without a cc gets a Delivery.UnsubscribeURL. It requires
	// WorkerConfig.UnsubscribeURL and excludes Essential. If the default policy sets it, it also applies to overrides.
	Unsubscribe bool

	// Limits has at most 10 entries. An attempt must satisfy all of them.
	Limits []CategoryLimit

	// QuietHours has at most 50 entries. They may overlap, but must not cover the whole week.
	QuietHours []QuietHours

	// TimeZone is the IANA time zone for notifications that have none. It is required with QuietHours.
	TimeZone string

	// FallbackOnUndelivered keeps a notifyq.Fallback waiting for this long after its primary was sent, so that a bounce or
	// drop can start it. The value is a whole number of seconds, up to 31 days.
	FallbackOnUndelivered time.Duration

	// ExpireAfter acts as the ExpiresAt of jobs that have none, including those that already wait. See
	// https://github.com/notifyq/notifyq/blob/main/docs/guides/campaigns.md and notifyq.Policies.CountExpired.
	//
	// The value is a whole number of seconds, up to 365 days. Zero means no expiry or, in an override, that of the
	// default policy.
	//
	// A client notices the first policy with an expiry within 10 s, and then warns of digest items that would expire
	// early.
	ExpireAfter time.Duration
}

// CategoryLimit allows each recipient of a tenant at most Max notifications of the category in any sliding Window,
// across all workers.
//
// A job counts once, at the time of its latest attempt, even if that attempt failed. If Window is made longer, it may miss
// the attempts from before the old window.
//
// If many jobs wait for one recipient, an opening checks only the oldest: about twice Max, plus 16. The others are on a
// waitlist, which a newer job cannot overtake. Their NextAttemptAt is the latest time of their next check. Jobs with a
// fallback, fallbacks and retries that are assigned to a provider never join a waitlist, so every opening checks them.
type CategoryLimit struct {
	// Max is at least 1 and at most 10,000.
	Max int

	// Window is a whole number of seconds, from 1 s to 31 days.
	Window time.Duration

	// Channel limits one channel; empty counts all channels together. PUSH also limits each of its subchannels, such
	// as PUSH.ios, separately.
	Channel Channel

	// Drop cancels a job over the limit with [ReasonCategoryLimit]. By default, the job waits.
	Drop bool
}

// QuietHours is a recurring period of the recipient's local time in which no attempt starts.
type QuietHours struct {
	// From and Until are times of day, such as "21:00" and "08:00". If Until is earlier than From, the period ends on the
	// next day. A whole day is "00:00" to "24:00".
	From  string
	Until string

	// Days lists the days on which the period starts. Empty means every day.
	Days []time.Weekday

	// Channel restricts the period to one channel. Empty means all channels. PUSH also covers its subchannels, such as
	// PUSH.ios.
	Channel Channel
}

// StoredPolicy is a category's default policy or, if Override is true, the override of Tenant.
type StoredPolicy struct {
	Policy
	Category  string
	Override  bool
	Tenant    string
	UpdatedAt time.Time

	// InheritedExpireAfter is the default's ExpireAfter, if an override has none. Only notifyq.Policies.Get sets it. It is not part
	// of Policy, so an override that is read and stored again keeps following the default.
	InheritedExpireAfter time.Duration
}
