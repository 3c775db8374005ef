package diagnose

import (
	"context"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/policy/breaker"
	"github.com/notifyq/notifyq/internal/policy/holdtext"
	"github.com/notifyq/notifyq/internal/store"
)

// Hold is an open circuit or a lowered rate. The fields are documented on notifyq.Hold.
type Hold struct {
	holdtext.Hold
	JobID   uuid.UUID
	Since   time.Time
	ProbeAt time.Time
}

// HoldFromRow converts a stored hold.
func HoldFromRow(r *store.HoldRow) Hold {
	h := Hold{
		JobID: r.Job,
		Since: r.Since,
		Hold: holdtext.Hold{
			Channel:     r.Channel,
			Scope:       breaker.KindName(r.Kind),
			Tenant:      r.Tenant,
			AllTenants:  r.Kind == store.ScopeDestination || r.Kind == store.ScopeProvider,
			CircuitOpen: r.Open,
			Cause:       r.Cause,
			Provider:    r.Provider,
			FailedOver:  r.FailedOver,
		},
	}

	if h.Scope == "destination" {
		h.Destination = r.Destination
	}
	if r.Open {
		h.ProbeAt = r.ProbeAt
	}
	return h
}

// forTenant removes what a shared hold reveals about other tenants: its extent, its cause and the job that caused it.
func (h Hold) forTenant(tenant string) Hold {
	if h.AllTenants {
		h.AllTenants = false
		h.Tenant = tenant
		h.Cause = ""
		h.JobID = uuid.Nil
	}
	return h
}

// holdsChannel reports whether h may affect the whole channel. Where tenants are not used, the empty tenant has all jobs.
func holdsChannel(h *store.HoldRow) bool {
	return h.Wide || h.Kind == store.ScopeProvider || (h.Kind == store.ScopeTenant && h.Tenant == "")
}

// onSharedProvider reports whether h concerns whichever tenants use one of a route's providers.
func onSharedProvider(h store.HoldRow) bool {
	return onMissingProvider(h) || (h.Provider != "" && (h.Kind == store.ScopeProvider || h.Kind == store.ScopeDestination))
}

// onMissingProvider reports whether h may concern only the jobs whose providers a route does not have. Like the circuit of a
// channel's only provider, theirs has no name, but it never opens as a wide one.
func onMissingProvider(h store.HoldRow) bool {
	return h.Provider == "" && h.Kind == store.ScopeProvider && h.Open && !h.Wide
}

// unusedBy reports whether the providers of a tenant's latest jobs show that h cannot delay it.
func unusedBy(providers []string, h store.HoldRow) bool {
	return onSharedProvider(h) && len(providers) > 0 && !slices.Contains(providers, h.Provider)
}

// holds returns the current holds. A tenant does not get those of providers that it does not use.
func (r Reader) holds(ctx context.Context) ([]store.HoldRow, error) {
	holds, err := r.Store.Holds(ctx, r.Pool)
	if err != nil {
		return holds, err
	}
	if r.Tenant == nil {
		return holds, nil
	}

	providers := map[string][]string{}
	for _, h := range holds {
		_, known := providers[h.Channel]
		mayDelay := onSharedProvider(h) && h.Open && !h.FailedOver
		if mayDelay && !known {
			providers[h.Channel], err = r.Store.TenantProviders(ctx, r.Pool, *r.Tenant, h.Channel)
			if err != nil {
				return nil, err
			}
		}
	}

	return slices.DeleteFunc(holds, func(h store.HoldRow) bool { return unusedBy(providers[h.Channel], h) }), nil
}

func providerFailingText(channel string) string {
	return "The " + channel + " provider is failing. Its circuit is open, so only probes are sent."
}

// holdCauses explains the holds on a pending job. It reports a lowered rate only if no circuit is open.
func (s *jobState) holdCauses() []Cause {
	var causes []Cause
	add := func(code CauseCode) {
		if s.widestHold(code) != nil {
			causes = append(causes, s.cause(code))
		}
	}

	add(CauseProviderFailing)
	if !s.due() && s.Job.LastError == "" {
		return causes // the hold may end long before the job is due
	}

	add(CauseCircuitOpen)
	if len(causes) == 0 {
		add(CauseThrottled)
	}
	return causes
}

// widestHold returns the job's widest hold with the given code, or nil.
func (s *jobState) widestHold(code CauseCode) *store.HoldRow {
	var widest *store.HoldRow
	for i := range s.Holds {
		h := &s.Holds[i]
		if !s.needs(h) || holdCode(h) != code {
			continue
		}
		if widest == nil || h.Kind > widest.Kind {
			widest = h
		}
	}
	return widest
}

// needs reports whether the job may need the provider that h is about.
func (s *jobState) needs(h *store.HoldRow) bool {
	switch {
	case onMissingProvider(*h):
		return s.Job.LastError != "" || !unusedBy(s.providers, *h) // a job that has failed may be pinned
	case h.Provider == "", h.Provider == s.Job.Provider:
		return true
	case h.FailedOver, unusedBy(s.providers, *h):
		return false
	}
	return len(s.providers) > 0 || h.Kind != store.ScopeProvider || h.Wide
}

func holdCode(h *store.HoldRow) CauseCode {
	switch {
	case !h.Open:
		return CauseThrottled
	case h.Wide, h.Kind == store.ScopeProvider:
		return CauseProviderFailing
	}
	return CauseCircuitOpen
}

func describeThrottled(s *jobState) Cause {
	c := s.describeHold(s.widestHold(CauseThrottled))
	c.Do = "The rate recovers automatically. If this persists, ask the provider for a higher limit."
	return c
}

func describeCircuitOpen(s *jobState) Cause {
	c := s.describeCircuit(s.widestHold(CauseCircuitOpen))
	c.Do = s.circuitAdvice(c.JobID, "")
	return c
}

func describeProviderFailing(s *jobState) Cause {
	row := s.widestHold(CauseProviderFailing)
	c := s.describeCircuit(row)
	if row.Tenant == "" && row.Destination == "" && row.Recipient == 0 {
		c.Text = "The " + row.Channel + " provider is failing. " + c.Text
	}

	c.Do = s.circuitAdvice(c.JobID, " and the provider's status page")
	return c
}

func (s *jobState) describeHold(row *store.HoldRow) Cause {
	h := HoldFromRow(row)
	if s.ForTenant {
		if h.AllTenants && h.Provider != s.Job.Provider && len(s.providers) == 0 {
			h.Provider = "" // it may be another tenant's account
		}
		h = h.forTenant(s.Job.Tenant)
	}

	h.FailedOver = false // this job still waits for the provider
	return Cause{Text: h.Summary() + ".", JobID: h.JobID}
}

func (s *jobState) describeCircuit(row *store.HoldRow) Cause {
	c := s.describeHold(row)
	probeAt := row.ProbeAt
	switch {
	case s.Job.Priority == priorityHigh: // only each worker knows whether its circuit holds HIGH jobs
		c.Text += " This job has HIGH priority, so it bypasses the circuit unless a HIGH job has also failed, " +
			"or the provider has rejected the credentials or requested a delay."
	case s.Job.LastError != "":
		probeAt = row.RetryAt
	}

	if probeAt.After(s.Now) {
		c.Text += " The next probe is expected at " + formatTime(probeAt) + "."
		c.Until = probeAt
	}
	return c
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
func (s *snapshot) holdProblems(channel string, circuitReported bool) []Problem {
	var problems []Problem
	var firsts []Hold // the first hold of each problem
	for i := range s.holds {
		h := HoldFromRow(&s.holds[i])
		if h.Channel != channel || !h.CircuitOpen || h.Scope == "recipient" {
			continue
		}
		if circuitReported && h.Tenant == "" && h.Destination == "" {
			continue
		}

		h, visible := s.visibleHold(h)
		if !visible {
			continue
		}

		if group := slices.IndexFunc(firsts, h.resembles); group >= 0 {
			if s.tenant == nil || h.Scope != "provider" { // the others may be other tenants' accounts
				problems[group].Count++
			}
			continue
		}

		firsts = append(firsts, h)
		problems = append(problems, Problem{
			Code:    ProblemJobsHeld,
			Level:   LevelWarning,
			Channel: channel,
			Tenant:  h.Tenant,
			JobID:   h.JobID,
			Since:   h.Since,
			Count:   1,
			Text:    h.Summary() + ".",
			Advice:  Advice{Do: "Check the last error. Delivery resumes when a probe succeeds."},
		})
	}

	for i := range problems {
		if firsts[i].FailedOver {
			problems[i].Code = ProblemFailedOver
			problems[i].Do = "Check the provider's credentials and status page. It is used again when a probe succeeds."
		}
		if others := problems[i].Count - 1; others > 0 {
			problems[i].Text += " The same applies to " + count(others, "other "+firsts[i].Scope) + "."
		}
	}
	return problems
}

// visibleHold returns h as the report's reader may see it, or false if it does not concern that reader.
func (s *snapshot) visibleHold(h Hold) (Hold, bool) {
	if s.tenant == nil {
		return h, true
	}
	if h.FailedOver {
		return Hold{}, false
	}

	if h.Scope == "provider" {
		// A tenant gets one problem for the whole channel.
		h = h.forTenant(*s.tenant)
		h.Tenant = ""
		h.Provider = ""
		return h, true
	}

	return h, !h.AllTenants && h.Tenant == *s.tenant
}

func (h Hold) resembles(other Hold) bool {
	return h.Scope == other.Scope && h.Cause == other.Cause && h.Provider == other.Provider && h.FailedOver == other.FailedOver
}
