package diagnosis

import "slices"

// Hold is a scope whose circuit is open or whose rate is lowered. The fields match those of notifyq.Hold.
type Hold struct {
	Channel, Scope, Tenant, Destination, Provider, Cause string
	AllTenants, CircuitOpen, FailedOver                  bool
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

// Summary describes the hold in a sentence without a final period. It omits an empty or unknown cause.
func (h Hold) Summary() string {
	text := "The rate is lowered for " + h.Jobs()
	if h.CircuitOpen {
		text = "The circuit is open for " + h.Jobs()
	}
	if h.Provider != "" {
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
}

// holdProblems returns one problem for each group of open circuits with the same channel, kind of scope and cause.
// Lowered rates and failing recipients are routine. reported lists the problems found so far.
func (r Rules) holdProblems(s *Snapshot, reported []Problem) (all []Problem) {
	if r.CircuitOpen == OK {
		return nil
	}
	for i, h := range s.Holds {
		if !h.CircuitOpen || h.Scope == "recipient" || h.repeats(s, reported) {
			continue
		}
		group := slices.IndexFunc(all, func(p Problem) bool {
			first := s.Holds[p.Index]
			return first.Channel == h.Channel && first.Scope == h.Scope && first.Cause == h.Cause
		})
		if group >= 0 {
			all[group].Others++
		} else {
			all = append(all, Problem{Kind: ScopeHeld, Level: r.CircuitOpen, Index: i})
		}
	}
	return all
}

// repeats reports whether h has no tenant or destination to add to its channel's CircuitOpen problem.
func (h Hold) repeats(s *Snapshot, reported []Problem) bool {
	return h.Tenant == "" && h.Destination == "" && slices.ContainsFunc(reported, func(p Problem) bool {
		return p.Kind == CircuitOpen && s.Channels[p.Index].Name == h.Channel
	})
}
