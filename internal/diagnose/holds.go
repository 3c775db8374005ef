package diagnose

import (
	"context"
	"slices"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/policy/breaker"
	"github.com/notifyq/notifyq/internal/policy/holdtext"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// HoldFromRow converts a stored hold.
func HoldFromRow(r *store.HoldRow) notifyqtype.Hold {
	hold := notifyqtype.Hold{
		Channel:     notifyqtype.Channel(r.Channel),
		Scope:       notifyqtype.Scope(breaker.KindName(r.Kind)),
		Tenant:      r.Tenant,
		AllTenants:  r.Kind == store.ScopeDestination || r.Kind == store.ScopeProvider,
		CircuitOpen: r.Open,
		Cause:       r.Cause,
		JobID:       r.Job,
		Since:       r.Since.UTC(),
		Provider:    r.Provider,
		FailedOver:  r.FailedOver,
	}

	if hold.Scope == notifyqtype.ScopeDestination {
		hold.Destination = r.Destination
	}
	if r.Open {
		hold.ProbeAt = r.ProbeAt.UTC()
	}
	return hold
}

// holdForTenant removes what a shared hold reveals about other tenants: its extent, its cause and the job that caused it.
func holdForTenant(h notifyqtype.Hold, tenant string) notifyqtype.Hold {
	if h.AllTenants {
		h.AllTenants = false
		h.Tenant = tenant
		h.Cause = ""
		h.JobID = uuid.Nil
	}
	return h
}

// holdsChannel reports whether the hold may affect the whole channel. Where tenants are not used, the empty tenant has all jobs.
func holdsChannel(hold *store.HoldRow) bool {
	return hold.Wide || hold.Kind == store.ScopeProvider || (hold.Kind == store.ScopeTenant && hold.Tenant == "")
}

// onSharedProvider reports whether the hold concerns whichever tenants use one of a route's providers.
func onSharedProvider(hold store.HoldRow) bool {
	return onMissingProvider(hold) || (hold.Provider != "" && (hold.Kind == store.ScopeProvider || hold.Kind == store.ScopeDestination))
}

// onMissingProvider reports whether the hold may concern only the jobs whose providers a route does not have. Like the circuit of a
// channel's only provider, theirs has no name, but it never opens as a wide one.
func onMissingProvider(hold store.HoldRow) bool {
	return hold.Provider == "" && hold.Kind == store.ScopeProvider && hold.Open && !hold.Wide
}

// unusedBy reports whether the providers of a tenant's latest jobs show that the hold cannot delay it.
func unusedBy(providers []string, hold store.HoldRow) bool {
	return onSharedProvider(hold) && len(providers) > 0 && !slices.Contains(providers, hold.Provider)
}

// visibleHolds returns the current holds. A tenant does not get those of providers that it does not use.
func (r Reader) visibleHolds(ctx context.Context) ([]store.HoldRow, error) {
	holds, err := r.Store.HoldsFor(ctx, r.Pool, r.Tenant)
	if err != nil {
		return holds, err
	}
	if r.Tenant == nil {
		return holds, nil
	}

	providers := map[string][]string{}
	for _, hold := range holds {
		_, known := providers[hold.Channel]
		mayDelay := onSharedProvider(hold) && hold.Open && !hold.FailedOver
		if mayDelay && !known {
			providers[hold.Channel], err = r.providersOf(ctx, *r.Tenant, hold.Channel)
			if err != nil {
				return nil, err
			}
		}
	}

	return slices.DeleteFunc(holds, func(hold store.HoldRow) bool { return unusedBy(providers[hold.Channel], hold) }), nil
}

func providerFailingText(channel string) string {
	return "The " + channel + " provider is failing. Its circuit is open, so only probes are sent."
}

// holdCauses explains the holds on a pending job. It reports a lowered rate only if no circuit is open.
func (s *jobState) holdCauses() []jobCause {
	var causes []jobCause
	add := func(code notifyqtype.CauseCode) {
		if s.widestHold(code) != nil {
			causes = append(causes, s.cause(code))
		}
	}

	add(notifyqtype.CauseProviderLeftAlone)
	if !s.isDue() && s.Job.LastError == "" {
		return causes // the hold may end long before the job is due
	}

	add(notifyqtype.CauseCircuitOpen)
	if len(causes) == 0 {
		add(notifyqtype.CauseThrottled)
	}
	return causes
}

// widestHold returns the job's widest hold with the given code, or nil.
func (s *jobState) widestHold(code notifyqtype.CauseCode) *store.HoldRow {
	var widest *store.HoldRow
	for i := range s.Holds {
		hold := &s.Holds[i]
		if !s.mayNeedProvider(hold) || holdCode(hold) != code {
			continue
		}
		if widest == nil || hold.Kind > widest.Kind {
			widest = hold
		}
	}
	return widest
}

// mayNeedProvider reports whether the job may need the provider that the hold is about.
func (s *jobState) mayNeedProvider(hold *store.HoldRow) bool {
	switch {
	case onMissingProvider(*hold):
		return s.Job.LastError != "" || !unusedBy(s.providers, *hold) // a job that has failed may be pinned
	case hold.Provider == "", hold.Provider == s.Job.Provider:
		return true
	case hold.FailedOver, unusedBy(s.providers, *hold):
		return false
	}
	return len(s.providers) > 0 || hold.Kind != store.ScopeProvider || hold.Wide
}

func holdCode(hold *store.HoldRow) notifyqtype.CauseCode {
	switch {
	case !hold.Open:
		return notifyqtype.CauseThrottled
	case hold.Wide, hold.Kind == store.ScopeProvider:
		return notifyqtype.CauseProviderLeftAlone
	}
	return notifyqtype.CauseCircuitOpen
}

const rateRecovers = "The rate recovers automatically. If this persists, ask the provider for a higher limit."

func describeThrottled(state *jobState) notifyqtype.Cause {
	cause := state.describeHold(state.widestHold(notifyqtype.CauseThrottled))
	cause.Do = rateRecovers
	return cause
}

func describeCircuitOpen(state *jobState) notifyqtype.Cause {
	cause := state.describeCircuit(state.widestHold(notifyqtype.CauseCircuitOpen))
	cause.Do = state.circuitAdvice(cause.JobID, "")
	return cause
}

func describeProviderFailing(state *jobState) notifyqtype.Cause {
	row := state.widestHold(notifyqtype.CauseProviderLeftAlone)
	cause := state.describeCircuit(row)
	coversAllJobs := row.Tenant == "" && row.Destination == "" && row.Recipient == 0
	if coversAllJobs {
		cause.Text = "The " + row.Channel + " provider is failing. " + cause.Text
	}

	cause.Do = state.circuitAdvice(cause.JobID, " and the provider's status page")
	return cause
}

func (s *jobState) describeHold(row *store.HoldRow) notifyqtype.Cause {
	hold := HoldFromRow(row)
	if s.ForTenant {
		if hold.AllTenants && hold.Provider != s.Job.Provider && len(s.providers) == 0 {
			hold.Provider = "" // it may be another tenant's account
		}
		hold = holdForTenant(hold, s.Job.Tenant)
	}

	hold.FailedOver = false // this job still waits for the provider
	return notifyqtype.Cause{Text: holdtext.Summary(hold) + ".", JobID: hold.JobID}
}

func (s *jobState) describeCircuit(row *store.HoldRow) notifyqtype.Cause {
	cause := s.describeHold(row)
	probeAt := row.ProbeAt
	switch {
	case s.Job.Priority == store.HighPriority: // only each worker knows whether its circuit holds HIGH jobs
		cause.Text += " This job has HIGH priority, so it bypasses the circuit unless a HIGH job has also failed, " +
			"or the provider has rejected the credentials or requested a delay."
	case s.Job.LastError != "":
		probeAt = row.RetryAt
	}

	if probeAt.After(s.Now) {
		cause.Text += " The next probe is expected at " + formatTime(probeAt) + "."
		cause.Until = probeAt
	}
	return cause
}

// circuitAdvice points to the job whose error opened the circuit, if it is known.
func (s *jobState) circuitAdvice(failedJob uuid.UUID, also string) string {
	switch failedJob {
	case uuid.Nil:
		return "Check the provider's status page."
	case s.Job.ID:
		return "Check the job's last error" + also + "."
	}
	return "Check the referenced job's last error" + also + "."
}

// holdProblems returns one problem for each group of a channel's open circuits with the same kind of scope and cause.
// Lowered rates and failing recipients are routine.
func (s *snapshot) holdProblems(channel string, circuitReported bool) []queueProblem {
	var problems []queueProblem
	var firsts []notifyqtype.Hold // the first hold of each problem
	for i := range s.holds {
		hold := HoldFromRow(&s.holds[i])
		if string(hold.Channel) != channel || !hold.CircuitOpen || hold.Scope == notifyqtype.ScopeRecipient {
			continue
		}

		// channelProblem has already reported the circuit of the whole channel.
		if circuitReported && hold.Tenant == "" && hold.Destination == "" {
			continue
		}

		hold, visible := s.visibleHold(hold)
		if !visible {
			continue
		}

		// Count a hold that resembles an earlier one in that hold's problem.
		if group := slices.IndexFunc(firsts, func(first notifyqtype.Hold) bool { return holdsResemble(first, hold) }); group >= 0 {
			if s.tenant == nil || hold.Scope != notifyqtype.ScopeProvider { // the others may be other tenants' accounts
				problems[group].Count++
			}
			continue
		}

		firsts = append(firsts, hold)
		problems = append(problems, queueProblem{Problem: notifyqtype.Problem{
			Code:    notifyqtype.ProblemJobsHeld,
			Level:   notifyqtype.HealthWarning,
			Channel: notifyqtype.Channel(channel),
			Tenant:  hold.Tenant,
			JobID:   hold.JobID,
			Since:   hold.Since,
			Count:   1,
			Text:    holdtext.Summary(hold) + ".",
			Do:      "Check the last error. Sending resumes when a probe succeeds.",
		}})
	}

	for i := range problems {
		if firsts[i].FailedOver {
			problems[i].Code = notifyqtype.ProblemFailedOver
			problems[i].Do = "Check the provider's credentials and status page. It is used again when a probe succeeds."
		}
		if advice, ok := accountAdvice(firsts[i].Provider, firsts[i].Cause); ok {
			problems[i].advise(advice)
		}
		if others := problems[i].Count - 1; others > 0 {
			problems[i].Text += " The same applies to " + countNoun(others, "other "+string(firsts[i].Scope)) + "."
		}
	}
	return problems
}

// visibleHold returns the hold as the report's reader may see it, or false if it does not concern that reader.
func (s *snapshot) visibleHold(hold notifyqtype.Hold) (notifyqtype.Hold, bool) {
	if s.tenant == nil {
		return hold, true
	}
	if hold.FailedOver {
		return notifyqtype.Hold{}, false
	}

	if hold.Scope == notifyqtype.ScopeProvider {
		// A tenant gets one problem for the whole channel.
		hold = holdForTenant(hold, *s.tenant)
		hold.Tenant = ""
		hold.Provider = ""
		return hold, true
	}

	return hold, !hold.AllTenants && hold.Tenant == *s.tenant
}

func holdsResemble(a, b notifyqtype.Hold) bool {
	return a.Scope == b.Scope && a.Cause == b.Cause && a.Provider == b.Provider && a.FailedOver == b.FailedOver
}
