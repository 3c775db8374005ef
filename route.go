package notifyq

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
)

// Route gives a channel several providers. Each has a Name and its own circuit breaker, Timeout, Concurrency and rate.
//
// A job's provider is stored before each call. The job moves to another provider only if every earlier call returned an
// error that rules out delivery: [Misconfigured], [Unavailable], [NotSent], [Rejected], [SlowDown], [RetryAfter] or a
// failure to connect. A [Permanent] error, or one whose [Scope] is narrower than the tenant, never causes a failover.
//
// If a retry is safe only because the service deduplicates it, return RetryAfter(AmbiguousResponse(err), 0). The job is
// then retried as usual, but only with the same provider.
type Route struct {
	// Failover lists the providers that all tenants share, in order of preference. It must not be empty.
	Failover []ProviderConfig
	// Accounts lists providers that are used only when ForTenant names them. A route has at most 1,000 providers in all.
	Accounts []ProviderConfig
	// ForTenant, if set, returns the name of the only provider that a tenant may use, or "" for the Failover list. If it
	// returns an unknown name or panics, the tenant's jobs wait as for a misconfigured provider. It blocks the whole worker
	// while it runs, so it must do no I/O. Its result is reused for a second.
	ForTenant func(tenant string) string
	// AllowDuplicates also fails over after a call that may have been accepted, such as a timeout or HTTP 500.
	AllowDuplicates bool
}

const maxRouteProviders = 1000

var providerName = regexp.MustCompile(`^[A-Za-z][A-Za-z0-9_.-]{0,63}$`)

// withDefaults returns a copy whose providers inherit from their channel.
func (r Route) withDefaults(channel ProviderConfig) *Route {
	for _, list := range []*[]ProviderConfig{&r.Failover, &r.Accounts} {
		*list = slices.Clone(*list)
		for i := range *list {
			p := &(*list)[i]
			p.Timeout = cmp.Or(p.Timeout, channel.Timeout)
			p.Concurrency = min(cmp.Or(p.Concurrency, channel.Concurrency), channel.Concurrency)
			// One provider knows nothing of the keys that another has seen.
			p.Deduplicates = p.deduplicates() && !r.AllowDuplicates
		}
	}
	return &r
}

func (cfg *WorkerConfig) validateRoute(field string, r *Route) error {
	all := slices.Concat(r.Failover, r.Accounts)
	switch {
	case len(r.Failover) == 0:
		return invalid(field+".Failover", "must not be empty")
	case len(all) > maxRouteProviders:
		return invalid(field, "must have at most 1,000 providers")
	case len(r.Accounts) > 0 && r.ForTenant == nil:
		return invalid(field+".Accounts", "must not be set without ForTenant")
	}
	for i, p := range all {
		item := fmt.Sprintf("%s.Failover[%d]", field, i)
		if i >= len(r.Failover) {
			item = fmt.Sprintf("%s.Accounts[%d]", field, i-len(r.Failover))
		}
		switch {
		case !providerName.MatchString(p.Name):
			return invalid(item+".Name", "must be 1 to 64 letters, digits, underscores, dots or hyphens, starting with a letter")
		case slices.ContainsFunc(all[:i], func(o ProviderConfig) bool { return o.Name == p.Name }):
			return invalid(item+".Name", "must be unique within the route")
		case p.Route != nil:
			return invalid(item+".Route", "must not be set inside a route")
		}
		if err := cfg.validateProvider(item, p); err != nil {
			return err
		}
	}
	return nil
}

// members returns the providers of p's route, or else p itself.
func (p ProviderConfig) members() []ProviderConfig {
	if p.Route == nil {
		return []ProviderConfig{p}
	}
	return slices.Concat(p.Route.Failover, p.Route.Accounts)
}

func (p ProviderConfig) deduplicates() bool {
	d, ok := p.Provider.(interface{ Deduplicates() bool })
	return p.Deduplicates || (ok && d.Deduplicates())
}

// maxCallBatch limits the result of MaxBatch.
const maxCallBatch = 1000

// maxBatch returns 0 unless the provider sends batches.
func (p ProviderConfig) maxBatch() int {
	if b, ok := p.Provider.(BatchProvider); ok && b.MaxBatch() > 1 {
		return min(b.MaxBatch(), maxCallBatch)
	}
	return 0
}
