package tenant

import (
	"cmp"
	"net/mail"
	"slices"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/policy/suppression"
	"github.com/notifyq/notifyq/internal/store"
)

// Request asks to start one job under its tenant's rate and quota.
type Request struct {
	*store.Claimed
	Token  uuid.UUID
	Limits *store.TenantLimits
	High   bool
	// Early marks a job that is still waiting for a slot. It is admitted only if its tenant is far from its limits, so that
	// it takes nothing from a job that could start sooner.
	Early bool
	// Copies is the number of the job's further addresses, if its quota counts them.
	Copies int64

	// Decide sets the remaining fields.
	RetryAt   time.Time // by the database's clock; zero if the job is admitted
	OverQuota bool      // the quota refused the job, not the rate
	// WaitsFor is set if the quota has room for smaller jobs. Only this job waits, and its tenant is not held.
	WaitsFor string
}

func (r *Request) quotaKey() store.QuotaKey {
	return store.QuotaKey{Tenant: r.Tenant, Channel: r.Channel}
}

// Metered reports whether a tenant's jobs on a channel need an admission.
func Metered(l *store.TenantLimits, channel string) bool {
	return l != nil && (l.Rate > 0 || l.HasQuota(channel))
}

// CountsCopies reports whether the admission of a tenant's jobs on a channel depends on their payloads.
func CountsCopies(l *store.TenantLimits, channel string) bool {
	return l != nil && l.CountCopies && l.HasQuota(channel)
}

// Copies returns the number of a job's distinct cc and bcc addresses, other than its recipient.
func Copies(job *store.Claimed) int64 {
	mailbox := func(address string) string {
		if parsed, err := mail.ParseAddress(address); err == nil {
			address = parsed.Address
		}
		return strings.ToLower(strings.TrimSpace(address))
	}
	seen := map[string]bool{mailbox(job.Recipient): true}
	for _, address := range suppression.Copies(job.Payload) {
		if strings.Contains(address, "@") { // on other channels, cc can be a country code
			seen[mailbox(address)] = true
		}
	}
	return int64(len(seen) - 1)
}

// StateFor returns the empty state that must be read to decide the requests.
func StateFor(requests ...Request) *store.TenantState {
	state := &store.TenantState{Rates: map[string]*store.RateBucket{}, Quotas: map[store.QuotaKey]*store.QuotaUse{}}
	for _, r := range requests {
		if r.Limits.Rate > 0 {
			state.Rates[r.Tenant] = &store.RateBucket{}
		}
		for channel := range store.Covering(r.Channel) {
			if key, limit := (store.QuotaKey{Tenant: r.Tenant, Channel: channel}), r.Limits.Quotas[channel]; limit != (store.Quota{}) {
				use := cmp.Or(state.Quotas[key], &store.QuotaUse{Limit: limit, CountCopies: r.Limits.CountCopies})
				use.Jobs, use.Copies = append(use.Jobs, r.ID), use.Copies+r.Copies
				state.Quotas[key] = use
			}
		}
	}
	return state
}

// quotasOf returns the keys of the quotas in state that cover a tenant's channel, the most general one first.
func quotasOf(state *store.TenantState, of store.QuotaKey) (keys []store.QuotaKey) {
	for channel := range store.Covering(of.Channel) {
		if key := (store.QuotaKey{Tenant: of.Tenant, Channel: channel}); state.Quotas[key] != nil {
			keys = append(keys, key)
		}
	}
	return keys
}

// Decide admits or refuses each request, and updates the rate buckets in state. Requests must be ordered by priority, with
// the early ones last. A job uses its rate and all its quotas, or none of them.
func Decide(state *store.TenantState, requests []Request, random float64) (changes store.QuotaChanges) {
	buckets, quotas := map[string]*bucket{}, map[store.QuotaKey]*quota{}
	var covering []*quota
	for i := range requests {
		r := &requests[i]
		if r.Limits.Rate > 0 && buckets[r.Tenant] == nil {
			buckets[r.Tenant] = newBucket(state.Rates[r.Tenant], r.Limits.Rate, state.Now)
		}
		if i == 0 || r.quotaKey() != requests[i-1].quotaKey() {
			covering = covering[:0]
			for n, key := range quotasOf(state, r.quotaKey()) {
				if quotas[key] == nil {
					writes := &changes
					if n > 0 { // the most general quota has the same reservations, and each must be written once
						writes = &store.QuotaChanges{}
					}
					quotas[key] = newQuota(state.Quotas[key], state.Now, writes)
				}
				covering = append(covering, quotas[key])
			}
		}
		if b := buckets[r.Tenant]; r.Early && (b != nil && !b.ample() || slices.ContainsFunc(covering, func(q *quota) bool { return !q.ample })) {
			r.RetryAt = state.Now
		} else {
			r.decide(b, covering, random)
		}
	}
	for _, q := range quotas {
		q.promote(&changes)
		q.markIdle()
	}
	return changes
}

func (r *Request) decide(b *bucket, quotas []*quota, random float64) {
	for _, q := range quotas {
		if r.RetryAt, r.WaitsFor = q.postpone(r); r.WaitsFor != "" {
			return
		}
		if p := q.full(r.ID, r.High); p != nil {
			r.RetryAt, r.OverQuota = q.refuse(r, p), true
			return
		}
	}
	if b != nil {
		r.RetryAt = b.take(r.High, random)
	}
	if r.RetryAt.IsZero() {
		for _, q := range quotas {
			q.reserve(r)
		}
	}
}
