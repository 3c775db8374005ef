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
	fewestBounces    = 10
	fewestComplaints = 3

	// fewestSampled keeps a few complaints that happen to be close together from raising an alarm for a large sender.
	fewestSampled = 10

	maxAlarms       = 20 // problems that Health reports of each code
	maxTenantAlarms = 3  // how many of them an operator sees for one tenant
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

var reputationRules = []reputationRule{{
	code:     ProblemBounceRate,
	name:     "bounce",
	state:    "bounced",
	fix:      "find the source of the invalid addresses",
	least:    fewestBounces,
	warning:  0.02,
	critical: 0.04,
}, {
	code:     ProblemComplaintRate,
	name:     "complaint",
	state:    "complained",
	fix:      "check that the recipients opted in",
	least:    fewestComplaints,
	warning:  0.0005,
	critical: 0.0008,
}}

// RateLevel returns the level that a bounce or complaint rate reaches, however few reports it has.
func RateLevel(code ProblemCode, rate float64) Level {
	i := slices.IndexFunc(reputationRules, func(r reputationRule) bool { return r.code == code })
	r := &reputationRules[i]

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
	high = p.Count >= r.least && p.Level != LevelOK
	return p, 100 * rate, high
}

// reputationProblems judges each group, category and tenant by its own jobs, so that other traffic cannot dilute its rate.
func (s *snapshot) reputationProblems() []Problem {
	var problems []Problem
	for i := range reputationRules {
		rule := &reputationRules[i]
		named := s.limitAlarms(rule.alarms(s.reputations))
		problems = append(problems, named...)
		if s.tenant == nil {
			problems = append(problems, rule.channelAlarms(s, named)...)
		}
	}
	return problems
}

// The widths of a scope, narrowest first.
const (
	widthGroup = iota
	widthCategory
	widthTenant
)

func width(r *store.Reputation) int {
	switch {
	case r.Group != nil && *r.Group != "":
		return widthGroup
	case r.Category != nil:
		return widthCategory
	default:
		return widthTenant
	}
}

// alarms omits a scope if the alarms of narrower ones account for its reports.
func (r *reputationRule) alarms(scopes []store.Reputation) []Problem {
	scopes = slices.Clone(scopes)
	slices.SortStableFunc(scopes, func(a, b store.Reputation) int { return cmp.Compare(width(&a), width(&b)) })

	type sender struct{ tenant, channel string }
	explained := map[sender][widthTenant + 1]int{} // the reports that earlier alarms account for, by width

	var problems []Problem
	for _, scope := range scopes {
		p, percent, high := r.judge(*scope.Channel, scope.DeliveryCounts)
		key := sender{tenant: *scope.Tenant, channel: p.Channel}
		counts := explained[key]
		w := width(&scope)

		unexplained := p.Count
		if w > widthGroup { // the alarms of groups say nothing about jobs without a group
			grouped, _, _ := r.judge(p.Channel, scope.InGroups)
			unexplained -= min(counts[widthGroup], grouped.Count)
		}
		if w > widthCategory {
			unexplained -= counts[widthCategory]
		}

		tooFewSampled := scope.Sampled && p.Count < min(fewestSampled, scope.RecentComplaints)
		if !high || unexplained < r.least || tooFewSampled {
			continue
		}

		counts[w] += unexplained
		explained[key] = counts
		problems = append(problems, r.describe(p, &scope, percent))
	}

	return problems
}

func (r *reputationRule) describe(p Problem, scope *store.Reputation, percent float64) Problem {
	p.Tenant = *scope.Tenant
	if scope.Group != nil {
		p.Group = *scope.Group
	}
	if scope.Category != nil {
		p.Category = *scope.Category
	}

	jobs := p.Channel + " jobs of the default tenant"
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

	base := "sent"
	if scope.Sampled {
		base = "sampled"
	}

	p.Text = fmt.Sprintf("%s have a %s rate of %.2f%%: %d of %d %s.", jobs, r.name, percent, p.Count, scope.Sent, base)
	p.Advice = r.advice(&p, scope.Created.Since)
	return p
}

// advice suggests pausing the problem's group. If there is none, or no command can name it, it suggests listing the jobs.
func (r *reputationRule) advice(p *Problem, since time.Time) Advice {
	if p.Group != "" {
		words := append([]string{"group", "pause"}, option("tenant", p.Tenant)...)
		if pause := pathCommand(p.Group, words...); pause != "" {
			return Advice{Do: "Pause the group, and " + r.fix + ".", Command: pause}
		}
	}

	words := slices.Concat(
		[]string{"notifyq", "list", "-delivery-state", r.state, "-channel", p.Channel},
		option("tenant", p.Tenant),
		option("category", p.Category),
		option("since", since.Format(time.RFC3339)),
	)
	return Advice{Do: "List the jobs, and " + r.fix + ".", Command: shell.Join(words...)}
}

// limitAlarms keeps the worst alarms. The last one says how many it omits.
func (s *snapshot) limitAlarms(problems []Problem) []Problem {
	slices.SortStableFunc(problems, func(a, b Problem) int { return cmp.Or(b.Level.rank()-a.Level.rank(), b.Count-a.Count) })

	var kept []Problem
	ofTenant := map[string]int{}
	for _, p := range problems {
		ofTenant[p.Tenant]++
		if len(kept) < maxAlarms && (s.tenant != nil || ofTenant[p.Tenant] <= maxTenantAlarms) {
			kept = append(kept, p)
		}
	}

	if omitted := len(problems) - len(kept); omitted > 0 {
		kept[len(kept)-1].Text += " This report omits at least " + count(omitted, "similar problem") + "."
	}
	return kept
}

// countedSent returns how many of a channel's jobs are known to be sent. The workers' counts lag, which would raise the
// channel's rate to 100% where only bounces are reported.
func (s *snapshot) countedSent(channel string) int {
	sent := 0
	largest := map[string]int{} // by tenant, whose scopes overlap
	for i := range s.reputations {
		r := &s.reputations[i]
		if *r.Channel == channel && r.Sent > largest[*r.Tenant] {
			sent += r.Sent - largest[*r.Tenant]
			largest[*r.Tenant] = r.Sent
		}
	}
	return sent
}

// channelAlarms covers the reports that the named alarms do not, such as those without a job or those of many small senders.
func (r *reputationRule) channelAlarms(s *snapshot, named []Problem) []Problem {
	var problems []Problem
	for i := range s.channels {
		name := s.channels[i].Name
		rates := s.channels[i].Reports
		rates.Sent = max(rates.Sent, s.countedSent(name))
		p, percent, high := r.judge(name, store.DeliveryCounts{
			Sent:        rates.Sent,
			HardBounced: rates.Bounced,
			Complained:  rates.Complained,
		})

		unexplained := p.Count
		for j := range named {
			if named[j].Channel == name {
				unexplained -= named[j].Count
			}
		}

		if high && unexplained >= r.least {
			p.Text = fmt.Sprintf("The %s channel's %s rate over the last day is %.2f%%.", name, r.name, percent)
			p.Advice = Advice{
				Do:      "Compare the tenants, and " + r.fix + ".",
				Command: shell.Join("notifyq", "deliverability", "-channel", name, "-since", "2d"),
			}
			problems = append(problems, p)
		}
	}

	return problems
}
