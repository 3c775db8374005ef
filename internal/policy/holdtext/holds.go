// Package holdtext describes holds in the same words for the library, the CLI and the console.
package holdtext

import "github.com/notifyq/notifyq/internal/store"

// Hold is a scope whose circuit is open or whose rate is lowered. The fields match those of notifyq.Hold.
type Hold struct {
	Channel     string
	Scope       string
	Tenant      string
	Destination string
	Provider    string
	Cause       string
	AllTenants  bool
	CircuitOpen bool
	FailedOver  bool
}

// Jobs names the held jobs, as in `EMAIL jobs of tenant "acme" to example.com`.
func (h Hold) Jobs() string {
	jobs := h.Channel + " jobs"
	switch {
	case h.Scope == "provider":
		return "all " + jobs
	case h.Tenant != "":
		jobs += ` of tenant "` + h.Tenant + `"`
	case !h.AllTenants:
		jobs += " without a tenant"
	}

	switch h.Scope {
	case "recipient":
		jobs += " to one recipient"
	case "destination":
		jobs += " to " + h.Destination
	}
	return jobs
}

// ProviderName returns a provider's name as people should read it.
func ProviderName(provider string) string {
	if provider == store.TenantAccount {
		return "the tenant's own account"
	}
	return provider
}

// Summary describes the hold in a sentence without a final period. It omits an empty or unknown cause.
func (h Hold) Summary() string {
	text := "The rate is lowered for " + h.Jobs()
	if h.CircuitOpen {
		text = "The circuit is open for " + h.Jobs()
	}
	switch h.Provider {
	case "":
	case store.TenantAccount:
		text += " on its own account"
	default:
		text += " on provider " + h.Provider
	}

	text += because[h.Cause]
	if h.FailedOver {
		text += ", so another provider is taking them"
	}
	return text
}

var because = map[string]string{
	"failing":       " because calls keep failing",
	"unanswered":    " because calls get no response",
	"misconfigured": " because of an account or configuration error",
	"unavailable":   " because the service is unavailable",
	"throttled":     " because the provider is throttling them",

	store.CodeLookupFailed: " because its account cannot be looked up",
}
