package scenarios

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"time"

	"github.com/notifyq/notifyq"
)

type usageKey struct {
	tenant  string
	channel notifyq.Channel
}

// Usage equals the acknowledged or proven jobs.
func usageCountsSentJobs(l *ledger, fail failFunc) {
	want := map[usageKey]int{}
	for _, j := range l.jobs {
		if j.sent() && j.Tenant != "" {
			want[usageKey{j.Tenant, j.Channel}]++
		}
	}
	if !maps.Equal(l.usage, want) {
		fail("the usage is %v, want %v", l.usage, want)
	}
}

// Deliverability counts each acknowledged job, and each job with a delivery, bounce or complaint, once. A cancelled job that
// another report proves is not SENT, so it may be missing. An erased job's bounce may no longer count as hard.
func deliverabilityCountsReportedJobs(l *ledger, fail failFunc) {
	type key struct{ tenant, channel, group, category, count string }
	got := map[key]int{}
	least := map[key]int{}
	most := map[key]int{}
	for _, c := range l.deliveries {
		for name, n := range map[string]int{
			"sent": c.Sent, "delivered": c.Delivered, "bounced": c.HardBounced, "any bounce": c.Bounced, "complained": c.Complained, "dropped": c.Dropped,
		} {
			got[key{c.Tenant, string(c.Channel), c.Group, c.Category, name}] += n
		}
	}
	for _, j := range filter(l.jobs, (*job).sent) {
		add := func(name string, certain bool) {
			k := key{j.Tenant, j.channel(), j.Group, j.Category, name}
			got[k] += 0
			most[k]++
			if certain {
				least[k]++
			}
		}
		counted := j.Status == notifyq.StatusSent
		for _, r := range j.reports { // a script reports each job at most once
			switch r.kind {
			case notifyq.ReportDelivered, notifyq.ReportComplained:
				counted = true
				add(string(r.kind), true)
			case notifyq.ReportBounced, notifyq.ReportSoftBounced:
				counted = true
				add("any bounce", true)
				if r.kind == notifyq.ReportBounced {
					add("bounced", j.ErasedAt.IsZero())
				}
			case notifyq.ReportDropped:
				add("dropped", counted)
			default:
			}
		}
		add("sent", counted || j.called((*call).acknowledged))
	}
	for k, n := range got {
		if n < least[k] || n > most[k] {
			fail("%v is %d, want %d to %d", k, n, least[k], most[k])
		}
	}
}

// quota returns the tenant's own quota, or else the default one.
func (s settings) quota(tenant string, channel notifyq.Channel) step {
	own := s.find("quota tenant=%s channel=%s", tenant, channel)
	if daily := s.find("defaults").text("daily-email"); !own.exists() && daily != "" && tenant != "" && channel == notifyq.ChannelEmail {
		return newStep("quota max=%s", daily)
	}
	return own
}

// backlog returns the tenant's own backlog limit, or else the default one.
func (s settings) backlog(tenant string) step {
	own := s.find("backlog tenant=%s", tenant)
	if most := s.find("defaults").text("backlog"); !own.exists() && most != "" && tenant != "" {
		return newStep("backlog max=%s", most)
	}
	return own
}

// exceedsCap reports whether a step adds a policy or a manual suppression for which its tenant has no room.
func (s settings) exceedsCap(added step) bool {
	counts := func(st step) bool {
		return st.has("tenant") && st.text("tenant") == added.text("tenant") && (st.verb == "policy" || st.text("reason") == "manual")
	}
	stored, most := filter(s.all(added.verb), counts), s.find("defaults").number("cap")
	return most > 0 && counts(added) && len(stored) >= most && !slices.ContainsFunc(stored, added.sameTarget)
}

// exceeds reports whether c goes over a limit, given the earlier calls that count against it. Only HIGH jobs may use the
// reserve. A HIGH job in the same run may have been admitted later than c, although it was called first.
func exceeds(limit step, c *call, earlier []*call) bool {
	all, ahead := map[*job]bool{}, map[*job]bool{}
	for _, e := range earlier {
		all[e.job] = true
		if e.start.run < c.start.run || e.Priority != notifyq.PriorityHigh {
			ahead[e.job] = true
		}
	}
	return len(all) >= limit.number("max") || c.Priority != notifyq.PriorityHigh && len(ahead) >= limit.number("max")-limit.number("reserve")
}

// samePeriod reports whether two times count against the same quota. Advancing moves usage back from the real date, so that
// date decides where the month begins.
func samePeriod(quota step, earlier, later time.Time) bool {
	days := int(later.Truncate(day).Sub(earlier.Truncate(day)) / day)
	return days == 0 || quota.has("monthly") && days < time.Now().UTC().Day()
}

// Sent jobs and jobs in doubt never exceed a quota. A new quota also counts the jobs that were sent earlier in its period.
func quotasHold(l *ledger, fail failFunc) {
	periodsHold(l, fail, func(s settings, c *call) step { return s.quota(c.Tenant, c.Channel) }, false)
}

// A budget is a quota that all tenants share.
func budgetsHold(l *ledger, fail failFunc) {
	periodsHold(l, fail, func(s settings, c *call) step { return s.budget(c.Channel) }, true)
}

func (s settings) budget(channel notifyq.Channel) step { return s.find("budget channel=%s", channel) }

func (r *runner) setBudget(ctx context.Context, s step) (err error) {
	if channel := notifyq.Channel(s.text("channel")); s.verb == "budget" {
		err = r.app.SetBudget(ctx, channel, notifyq.Budget{Daily: int64(s.number("max")), Reserve: int64(s.number("reserve"))}, op)
	} else if r.current().budget(channel).exists() {
		err = r.app.DeleteBudget(ctx, channel, op)
	}
	return cmp.Or(err, r.set(ctx, s))
}

func periodsHold(l *ledger, fail failFunc, limitOf func(settings, *call) step, shared bool) {
	for i, c := range l.calls {
		quota := func(s settings) step { return limitOf(s, c) }
		counted := filter(l.calls[:i], func(e *call) bool {
			return (shared || e.Tenant == c.Tenant) && e.Channel == c.Channel &&
				l.runs[c.start.run].always(func(s settings) bool { return samePeriod(quota(s), l.runs[e.start.run].start.at, c.start.at) })
		})
		used := filter(counted, func(e *call) bool {
			admitted := l.runs[e.start.run].always(func(s settings) bool { return quota(s).has("max") })
			// A new budget learns of earlier jobs without a tenant from the per-minute counts, which these workers do not write.
			billed := e.start.run < c.start.run && e.Tenant != ""
			return e.acknowledged() && (admitted || billed) || e.unknown() && admitted && !e.job.dropped()
		})
		holdsUnit := l.lostClaim(c.job) || slices.ContainsFunc(counted, func(e *call) bool { return e.job == c.job && e.unknown() })
		if !holdsUnit && l.runs[c.start.run].always(func(s settings) bool { return quota(s).has("max") && exceeds(quota(s), c, used) }) {
			fail("%v exceeds the quota", c)
		}
	}
}

// No window has more first calls than a rate limit or a category's limit allows.
func windowsHold(l *ledger, fail failFunc) {
	firstCalls := filter(l.calls, func(c *call) bool { return c == c.job.calls[0] && !l.lostClaim(c.job) })
	for i, c := range firstCalls {
		start := l.runs[c.start.run].settings[0]
		limits := start.all("limit")
		if p := start.policy(c.job); p.has("max") && !p.has("essential") {
			limits = append(limits, p)
		}
		for _, limit := range limits {
			counted := filter(firstCalls[:i], func(e *call) bool { return l.shareWindow(limit, e, c) })
			if len(counted) > 0 && exceeds(limit, c, counted) {
				fail("%v exceeds %q", c, limit)
			}
		}
	}
}

// shareWindow reports whether a limit must count the earlier call e against c.
func (l *ledger) shareWindow(limit step, e, c *call) bool {
	inForce := func(s settings) bool {
		return slices.ContainsFunc(s.all("limit"), func(other step) bool { return other.String() == limit.String() }) ||
			s.policy(c.job).String() == limit.String()
	}
	channel := "channel"
	if limit.verb == "policy" {
		// A fallback counts in place of its primary.
		replaced := slices.ContainsFunc(e.job.fallbacks, func(f *job) bool { return f.FallbackStarted })
		channel = "limit-on"
		if e.Category != c.Category || replaced {
			return false
		}
	}
	erased := slices.ContainsFunc(l.withdrawals, func(w *withdrawal) bool { return w.erases() && l.mayWithdraw(w, e.job) })
	return e.Tenant == c.Tenant && e.Recipient == c.Recipient && limit.coversChannel(channel, c.job.channel()) && !erased && !l.mayHaveLeft(e.job) &&
		c.start.at.Sub(l.runs[e.start.run].start.at) < limit.duration("window") &&
		!slices.ContainsFunc(l.runs[e.start.run:c.start.run+1], func(r *run) bool { return !r.always(inForce) })
}

// A request is accepted only while its tenant's backlog has room. Only HIGH requests may use the reserve.
func backlogsHold(l *ledger, fail failFunc) {
	for _, r := range l.requests {
		var limit step
		for _, h := range filter(l.history, func(h settingsAt) bool { return h.since.seq < r.begin.seq }) {
			limit = h.backlog(r.text("tenant"))
		}
		room := limit.number("max")
		if r.text("priority") != "high" {
			room -= limit.number("reserve")
		}
		if limit.has("max") && r.backlog >= room && !r.has("replace") {
			fail("%s was accepted with %d unfinished jobs, despite %q", r.key, r.backlog, limit)
		}
	}
}
