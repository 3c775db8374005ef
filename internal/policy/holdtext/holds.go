// Package holdtext describes holds in the same words for the library, the CLI and the console.
package holdtext

import (
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// Jobs names the held jobs, as in `EMAIL jobs of tenant "acme" to example.com`.
func Jobs(h notifyqtype.Hold) string {
	jobs := string(h.Channel) + " jobs"
	switch {
	case h.Scope == notifyqtype.ScopeProvider:
		return "all " + jobs
	case h.Tenant != "":
		jobs += ` of tenant "` + h.Tenant + `"`
	case !h.AllTenants:
		jobs += " without a tenant"
	}

	switch h.Scope {
	case notifyqtype.ScopeRecipient:
		jobs += " to one recipient"
	case notifyqtype.ScopeDestination:
		jobs += " to " + h.Destination
	case notifyqtype.ScopeMessage, notifyqtype.ScopeTenant, notifyqtype.ScopeProvider:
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
func Summary(h notifyqtype.Hold) string {
	text := "The rate is lowered for " + Jobs(h)
	if h.CircuitOpen {
		text = "The circuit is open for " + Jobs(h)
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
