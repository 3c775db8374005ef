package diagnose

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/notifyq/notifyq/internal/base/shell"
	"github.com/notifyq/notifyq/internal/store"
)

const (
	fewestBounces, fewestComplaints = 10, 3
	// fewestSampled keeps a few complaints that happen to be close together from raising an alarm for a large sender.
	fewestSampled = 10
	// Of each code, Health reports up to maxAlarms problems. An operator sees up to maxTenantAlarms for one tenant.
	maxAlarms, maxTenantAlarms = 20, 3
)

// reputationRule uses the thresholds of the alert rules. They are below the rates at which vendors review an account:
// 5% for bounces and 0.1% for complaints.
type reputationRule struct {
	code     ProblemCode
	name     string
	state    string
	fix      string
	least    int
	warning  float64
	critical float64
}

var reputationRules = []reputationRule{
	{ProblemBounceRate, "bounce", "bounced", "find the source of the invalid addresses", fewestBounces, 0.02, 0.04},
	{ProblemComplaintRate, "complaint", "complained", "check that the recipients opted in", fewestComplaints, 0.0005, 0.0008},
}

// RateLevel returns the level that a bounce or complaint rate reaches, however few reports it has.
func RateLevel(code ProblemCode, rate float64) Level {
	r := &reputationRules[slices.IndexFunc(reputationRules, func(r reputationRule) bool { return r.code == code })]
	switch {
	case rate >= r.critical:
		return LevelCritical
	case rate >= r.warning:
		return LevelWarning
	}
	return LevelOK
}

// judge returns a problem without text, and whether the rate is high enough to report it.
func (r *reputationRule) judge(channel string, c store.DeliveryCounts) (p Problem, percent float64, high bool) {
	p = Problem{Code: r.code, Channel: channel, Count: c.HardBounced}
	if r.code == ProblemComplaintRate {
		p.Count = c.Complained
	}

	rate := float64(p.Count) / float64(max(c.Sent, 1))
	p.Level = RateLevel(r.code, rate)
	return p, 100 * rate, p.Count >= r.least && p.Level != LevelOK
}

// reputationProblems judges each group, category and tenant by its own jobs, so that other traffic cannot dilute its rate.
func (s *snapshot) reputationProblems() (all []Problem) {
	for i := range reputationRules {
		rule := &reputationRules[i]
		named := s.limitAlarms(rule.alarms(s.reputations))
		all = append(all, named...)
		if s.tenant == nil {
			all = append(all, rule.channelAlarms(s, named)...)
		}
	}
	return all
}

// width orders scopes from groups to whole tenants.
func width(r *store.Reputation) int {
	return slices.Index([]bool{r.Group != nil && *r.Group != "", r.Category != nil, true}, true)
}

// alarms omits a scope if the alarms of narrower ones account for its reports.
func (r *reputationRule) alarms(scopes []store.Reputation) (all []Problem) {
	type sender struct{ tenant, channel string }
	explained := map[sender][3]int{} // by width
	for _, scope := range slices.SortedStableFunc(slices.Values(scopes), func(a, b store.Reputation) int { return width(&a) - width(&b) }) {
		p, percent, high := r.judge(*scope.Channel, scope.DeliveryCounts)
		key, w := sender{*scope.Tenant, p.Channel}, width(&scope)
		counts := explained[key]
		left := p.Count
		if w > 0 { // the alarms of groups say nothing about jobs without a group
			grouped, _, _ := r.judge(p.Channel, scope.InGroups)
			left -= min(counts[0], grouped.Count)
		}
		if w > 1 {
			left -= counts[1]
		}

		if !high || left < r.least || (scope.Sampled && p.Count < min(fewestSampled, scope.RecentComplaints)) {
			continue
		}

		counts[w] += left
		explained[key] = counts
		all = append(all, r.describe(p, &scope, percent))
	}

	return all
}

func (r *reputationRule) describe(p Problem, scope *store.Reputation, percent float64) Problem {
	p.Tenant = *scope.Tenant
	p.Group = *cmp.Or(scope.Group, new(""))
	p.Category = *cmp.Or(scope.Category, new(""))
	jobs := p.Channel + " jobs of the default tenant"
	base := "sent"

	if p.Tenant != "" {
		jobs = p.Channel + ` jobs of tenant "` + p.Tenant + `"`
	}

	switch {
	case p.Group != "":
		jobs += ` in group "` + p.Group + `"`
	case p.Category != "":
		jobs += ` in category "` + p.Category + `"`
	case scope.Category != nil:
		jobs += " without a group or category"
	}

	if scope.Sampled {
		base = "sampled"
	}

	p.Text = fmt.Sprintf("%s have a %s rate of %.2f%%: %d of %d %s.", jobs, r.name, percent, p.Count, scope.Sent, base)
	if p.Group != "" {
		p.Advice = Advice{"Pause the group, and " + r.fix + ".", pathCommand(p.Group, append([]string{"group", "pause"}, option("tenant", p.Tenant)...)...)}
	}

	if p.Command == "" { // there is no group, or no command can name it
		p.Advice = Advice{"List the jobs, and " + r.fix + ".", shell.Join(slices.Concat(
			[]string{"notifyq", "list", "-delivery-state", r.state, "-channel", p.Channel}, option("tenant", p.Tenant),
			option("category", p.Category), option("since", scope.Created.Since.Format(time.RFC3339)))...)}
	}
	return p
}

// limitAlarms keeps the worst alarms. The last one says how many it omits.
func (s *snapshot) limitAlarms(all []Problem) (kept []Problem) {
	slices.SortStableFunc(all, func(a, b Problem) int { return cmp.Or(b.Level.rank()-a.Level.rank(), b.Count-a.Count) })
	ofTenant := map[string]int{}
	for _, p := range all {
		ofTenant[p.Tenant]++
		if len(kept) < maxAlarms && (s.tenant != nil || ofTenant[p.Tenant] <= maxTenantAlarms) {
			kept = append(kept, p)
		}
	}

	if omitted := len(all) - len(kept); omitted > 0 {
		kept[len(kept)-1].Text += " This report omits at least " + count(omitted, "similar problem") + "."
	}
	return kept
}

// countedSent returns how many of a channel's jobs are known to be sent. The workers' counts lag, which would raise the
// channel's rate to 100% where only bounces are reported.
func (s *snapshot) countedSent(channel string) (sent int) {
	largest := map[string]int{} // by tenant, whose scopes overlap
	for i := range s.reputations {
		if r := &s.reputations[i]; *r.Channel == channel && r.Sent > largest[*r.Tenant] {
			sent = sent + r.Sent - largest[*r.Tenant]
			largest[*r.Tenant] = r.Sent
		}
	}
	return sent
}

// channelAlarms covers the reports that the named alarms do not, such as those without a job or those of many small senders.
func (r *reputationRule) channelAlarms(s *snapshot, named []Problem) (all []Problem) {
	for i := range s.channels {
		name := s.channels[i].Name
		rates := s.channels[i].Reports
		rates.Sent = max(rates.Sent, s.countedSent(name))
		p, percent, high := r.judge(name, store.DeliveryCounts{
			Sent:        rates.Sent,
			HardBounced: rates.Bounced,
			Complained:  rates.Complained,
		})

		left := p.Count
		for j := range named {
			if named[j].Channel == name {
				left -= named[j].Count
			}
		}

		if high && left >= r.least {
			p.Text = fmt.Sprintf("The %s channel's %s rate over the last day is %.2f%%.", name, r.name, percent)
			p.Advice = Advice{"Compare the tenants, and " + r.fix + ".", shell.Join("notifyq", "deliverability", "-channel", name, "-since", "2d")}
			all = append(all, p)
		}
	}

	return all
}
