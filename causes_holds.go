package notifyq

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/store"
)

// holdCauses explains the holds on a pending job. It reports the widest hold for each code, and a lowered rate only if no
// circuit is open.
func holdCauses(job *Job, at *store.Situation) (causes []Cause) {
	// Older workers write no holds, and their shared circuit covers the whole channel. A worker's own report is not enough,
	// because it has no scope and can precede the hold.
	if !at.ScopedCircuits && !at.DoubtedAt.IsZero() {
		_, open := channelWorkers(job.Channel, at.Workers)
		return []Cause{channelCircuitCause(job, at, open)}
	}
	holds := slices.SortedFunc(slices.Values(at.Holds), func(a, b store.HoldRow) int { return cmp.Compare(b.Kind, a.Kind) })
	holds = slices.DeleteFunc(holds, func(h store.HoldRow) bool { // of a provider that the job does not need
		return h.Provider != "" && h.Provider != job.Provider && (h.FailedOver || (h.Kind == store.ScopeProvider && !h.Wide))
	})
	add := func(code CauseCode) {
		if i := slices.IndexFunc(holds, func(h store.HoldRow) bool { return holdCode(&h) == code }); i >= 0 {
			causes = append(causes, holdCause(job, at, &holds[i]))
		}
	}
	add(CauseProviderLeftAlone)
	if job.NextAttemptAt.After(at.Now) && job.LastError == "" {
		return causes // the hold may end long before the job is due
	}
	add(CauseCircuitOpen)
	if len(causes) == 0 {
		add(CauseThrottled)
	}
	return causes
}

func holdCode(h *store.HoldRow) CauseCode {
	switch {
	case !h.Open:
		return CauseThrottled
	case h.Wide, h.Kind == store.ScopeProvider:
		return CauseProviderLeftAlone
	}
	return CauseCircuitOpen
}

func holdCause(job *Job, at *store.Situation, row *store.HoldRow) Cause {
	h := holdFromRow(row)
	if at.ForTenant && h.AllTenants { // the cause and the extent come from other tenants' calls
		h.Cause, h.Tenant, h.AllTenants = "", job.Tenant, false
	}
	h.FailedOver = false // this job still waits for the provider
	c := Cause{Code: holdCode(row), Text: h.summary() + ".", JobID: h.JobID}
	if !h.CircuitOpen {
		c.Do = "The rate recovers automatically. If this persists, ask the provider for a higher limit."
		return c
	}
	if c.Code == CauseProviderLeftAlone && row.Tenant == "" && row.Destination == "" && row.Recipient == 0 {
		c.Text = "The " + row.Channel + " provider is failing. " + c.Text
	}
	c.Until, c.Do = h.ProbeAt, circuitAdvice(job, &c)
	switch {
	case job.Priority == PriorityHigh: // only each worker knows whether its circuit holds HIGH jobs
		c.Text += " This job has HIGH priority, so it bypasses the circuit unless a HIGH job has also failed, " +
			"or the provider has rejected the credentials or requested a delay."
	case job.LastError != "":
		c.Until = utc(row.RetryAt)
	}
	if !c.Until.After(at.Now) {
		c.Until = time.Time{}
		return c
	}
	c.Text += " The next probe is expected at " + clock(c.Until) + "."
	return c
}

func channelCircuitCause(job *Job, at *store.Situation, open []store.LeftAlone) Cause {
	c := Cause{
		Code: CauseProviderLeftAlone, Until: utc(at.ProbeAt), Text: fmt.Sprintf("The %s provider is failing. Its circuit is open, so only probes are sent.", job.Channel),
	}
	for _, l := range open {
		c.JobID = cmp.Or(c.JobID, l.Job)
		if at.ProbeAt.IsZero() && (c.Until.IsZero() || l.Until.Before(c.Until)) {
			c.Until = utc(l.Until)
		}
	}
	if c.Until.After(at.Now) {
		c.Text += " The next probe is at " + clock(c.Until) + "."
	}
	c.Do = circuitAdvice(job, &c)
	return c
}

func circuitAdvice(job *Job, c *Cause) string {
	advice := "Check the referenced job's last error"
	switch c.JobID {
	case uuid.Nil:
		return "Check the provider's status page."
	case job.ID:
		advice = "Check the job's last error"
	}
	if c.Code == CauseProviderLeftAlone {
		advice += " and the provider's status page"
	}
	return advice + "."
}
