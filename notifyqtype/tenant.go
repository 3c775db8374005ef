package notifyqtype

import "time"

// TenantLimits restricts what one tenant can schedule, store and send. See [docs/guides/tenants.md].
//
// A field that is zero takes its value from the default limits; see notifyq.Limits.UpdateDefaults. If it is zero there too,
// there is no limit, or the standard horizon or weight.
//
// # Precision
//
//   - Only jobs that were due before a change, and that start within two seconds of it, can exceed a new or lowered
//     quota.
//   - A job that holds a quota unit after an unknown outcome can retry even if only the reserve is left.
//   - With CountCopies, a job that does not fit is checked again within five minutes, when the period ends, and when
//     the limits change. A change checks up to 10,000 such jobs, among the next 100,000 of each channel and priority. A
//     job that was sent before the option was set takes one unit.
//   - An idle tenant can start with a burst of half a second's rate plus one job. A job that another limit stops does
//     not count against the rate or a quota.
//   - Near the backlog limit, one client stores the tenant's batches one at a time. Above 1,000 jobs, finished jobs
//     free their room after up to a second, plus two seconds per million jobs.
//   - While a long transaction blocks vacuum and half of the backlog is free, a job that is redriven or commits late
//     counts after up to 25 s.
//   - notifyq.Client.Explain estimates the wait for the rate from up to 10,000 jobs ahead on the channel. With more, it says
//     "at least".
//
// # Database work
//
//   - Once any tenant has had a limit, a claim that includes a tenant's newly due jobs takes one more read.
//   - A backlog or horizon counts the backlog in each call. That takes one more round trip, except for a single job in
//     the caller's transaction, and up to three near the limit.
//   - A rate or quota takes one transaction for each group of jobs that a worker starts.
//
// [docs/guides/tenants.md]: https://github.com/notifyq/notifyq/blob/main/docs/guides/tenants.md
type TenantLimits struct {
	// RatePerSecond limits sending across all channels and workers. It must be between 0.001 and 1,000,000.
	RatePerSecond float64

	// Quotas limits sending on up to 100 channels. A quota for PUSH is shared with its subchannels, such as PUSH.ios, and
	// applies in addition to their own quotas.
	Quotas map[Channel]Quota

	// Backlog limits the number of pending and processing jobs, and can be up to 10,000,000. At the limit, scheduling returns
	// [ErrBacklogFull]. Concurrent transactions do not see each other's jobs, so together they can exceed it.
	Backlog int

	// BacklogReserve keeps that much of Backlog for PriorityHigh jobs: any other job is refused unless it leaves that much
	// room. It must be less than Backlog.
	BacklogReserve int

	// Horizon is how far ahead a job can be scheduled, in whole seconds, up to 3,650 days. The default is [Horizon].
	Horizon time.Duration

	// Weight is the tenant's share of sending, relative to other tenants with due jobs of the same channel and priority. It
	// must be between 1, the default, and 100.
	Weight int

	// Paused stops sending. The tenant can still schedule jobs.
	Paused bool

	// CountCopies makes quotas count each distinct cc and bcc address as well as the recipient. Usage still counts jobs.
	CountCopies bool

	// Caps limits what the tenant stores.
	Caps Caps

	// Exempt lists up to 400 default limits that do not apply to the tenant, by their names in the HTTP API. Examples are
	// "backlog", "contentBytes", "countCopies" and "quotas.EMAIL.daily". The tenant's own values still apply.
	Exempt []string
}

// Caps limits what a tenant stores. Each can be up to 1,000,000,000,000,000. A call that would add more returns
// [ErrCapReached].
//
// An unscoped client can exceed PausedGroups with notifyq.Group.InTenant, and Suppressions with Suppression.Tenant. What it
// adds still counts.
//
// Caps other than InboxItems are exact, unless the caller's transaction is stricter than READ COMMITTED. Each write
// counts the resource before and after, and a tenant's writes of one resource wait for each other's transactions.
//
// InboxItems is approximate, so that notices do not wait for each other. A process counts again after storing the
// margin that [docs/reference/tenants.md] gives. If the tenant has over 200 notices, it repeats a refusal for up to five seconds
// without counting, unless the cap changes or the notice is essential. Transactions that are open at the same time do not
// count each other's items.
//
// [docs/reference/tenants.md]: https://github.com/notifyq/notifyq/blob/main/docs/reference/tenants.md
type Caps struct {
	ContentBytes     int64 // from notifyq.Client.StoreContent and from payloads over 64 KiB
	Policies         int64 // overrides of category policies
	PausedGroups     int64
	Redrives         int64 // background redrives that the tenant started, until they are done or cancelled
	Suppressions     int64 // unexpired entries with the reason [SuppressionManual]; opt-outs and bounces are never refused
	WebhookEndpoints int64
	Users            int64 // of package users; each has a limited number of addresses and devices
	InboxItems       int64 // of all users, including read and archived items
}

// Quota limits the notifications sent on one channel per UTC day and calendar month. Zero means no limit, and the maximum
// is 1,000,000,000,000.
type Quota struct {
	Daily   int64
	Monthly int64

	// Reserve keeps that many notifications of each period for PriorityHigh jobs: any other job waits once no more than that
	// is left. It requires Daily or Monthly, and must be less than each of them that is set.
	Reserve int64
}

// StoredLimits is the current limits of one tenant.
type StoredLimits struct {
	TenantLimits              // the tenant's own
	Effective    TenantLimits // with the defaults applied; Exempt is nil
	Tenant       string
	PausedAt     time.Time // zero if the tenant is not paused
	UpdatedAt    time.Time // zero if limits were never set
}

// Budget limits the jobs that a channel and its subchannels send per UTC day, over all tenants and jobs without one.
// Further jobs wait. See [docs/guides/limits.md] and notifyq.Client.ChannelStates.
//
// Workers take turns to admit jobs under a budget. A worker that freezes during its turn delays every channel with a
// budget for about 5 s. The first budget takes the day's earlier jobs from the workers' statistics, which can lack each
// worker's last 10 s. While any budget exists, all channels are counted exactly. Erasure, purges and retention do not
// change the count of sent jobs, but deleting a job with an unknown outcome frees its unit.
//
// notifyq.Client.Health names the tenant that used the most, and its main category among the newest 20,000 finished jobs. It
// suggests a cancellation from the newest 10,000 due jobs of each channel and priority, if the largest waiting share
// exceeds a quarter of the budget or 1,000 jobs. A smaller share must be below PriorityHigh, and from that tenant and
// category.
//
// [docs/guides/limits.md]: https://github.com/notifyq/notifyq/blob/main/docs/guides/limits.md
type Budget struct {
	Daily int64 // between 1 and 1,000,000,000

	// Reserve keeps that much of Daily for PriorityHigh jobs. It must be less than Daily.
	Reserve int64
}

// DailyUsage is the number of a tenant's jobs that became SENT on one channel and day.
type DailyUsage struct {
	Day     time.Time // midnight UTC
	Tenant  string
	Channel Channel
	Sent    int64
}

// UsageParams holds the filter and pagination options for notifyq.Client.Usage.
type UsageParams struct {
	Tenant  string  // empty means all tenants that the client can see
	Channel Channel // empty means all channels

	// From and To select the first and last day, inclusive, by their dates in UTC. The zero time means no bound.
	From time.Time
	To   time.Time

	Limit  int    // default and maximum 1,000
	Cursor string // UsagePage.Next from the previous page
}

// UsagePage is one page of usage, ordered by day, tenant and channel.
type UsagePage struct {
	Items []DailyUsage
	Next  string
}

// TenantParams holds the filter and pagination options for notifyq.Client.Tenants.
type TenantParams struct {
	Tenant string // empty means all tenants that the client can see
	Limit  int    // default and maximum 100
	Cursor string // next from the previous page
}

// TenantSummary is the current state of one tenant.
type TenantSummary struct {
	Tenant string

	// Backlog is the number of pending and processing jobs. If BacklogCapped is set, the tenant has more than that.
	Backlog       int
	BacklogCapped bool

	// SentToday and SentThisMonth count jobs like notifyq.Client.Usage, in UTC. They omit the channels that sent nothing.
	SentToday     map[Channel]int64
	SentThisMonth map[Channel]int64

	// QuotaUsedToday and QuotaUsedThisMonth are what counts against each channel's quota. They add the jobs in flight, the jobs
	// with unknown outcomes and, with [TenantLimits.CountCopies], the cc and bcc addresses. They omit the channels without a quota.
	QuotaUsedToday     map[Channel]int64
	QuotaUsedThisMonth map[Channel]int64

	// Limits are the limits in effect.
	Limits StoredLimits
}

// TenantKey describes an API key, without its secret.
type TenantKey struct {
	Tenant string

	// Name identifies the key in logs and in the audit log, and is unique across tenants. It has up to 64 lowercase letters,
	// digits and ._- characters.
	Name string

	// Scopes has one or more of "schedule", "read", "reveal", "operate", "users" and "webhooks".
	Scopes []string

	CreatedAt  time.Time
	ExpiresAt  time.Time // zero if the key is valid until it is revoked
	ReplacedAt time.Time // zero unless a rotation has replaced the key
}
