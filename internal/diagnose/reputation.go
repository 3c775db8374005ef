package diagnose

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/notifyq/notifyq/internal/base/shell"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

const (
	fewestBounces    = 10
	fewestComplaints = 3

	// minSampledComplaints keeps a few complaints that happen to be close together from raising an alarm for a large sender.
	minSampledComplaints = 10

	maxAlarms       = 20 // problems that Health reports of each code
	maxTenantAlarms = 3  // how many of them an operator sees for one tenant
)

// reputationRule uses the thresholds of the alert rules. They are below the rates at which vendors review an account:
// 5% for bounces and 0.1% for complaints.
type reputationRule struct {
	code         notifyqtype.ProblemCode
	name         string
	state        string
	fix          string
	minReports   int
	warningRate  float64
	criticalRate float64
}

var reputationRules = []reputationRule{{
	code:         notifyqtype.ProblemBounceRate,
	name:         "bounce",
	state:        "bounced",
	fix:          "find the source of the invalid addresses",
	minReports:   fewestBounces,
	warningRate:  0.02,
	criticalRate: 0.04,
}, {
	code:         notifyqtype.ProblemComplaintRate,
	name:         "complaint",
	state:        "complained",
	fix:          "check that the recipients opted in",
	minReports:   fewestComplaints,
	warningRate:  0.0005,
	criticalRate: 0.0008,
}}

// RateLevel returns the level that a bounce or complaint rate reaches, however few reports it has.
func RateLevel(code notifyqtype.ProblemCode, rate float64) notifyqtype.HealthLevel {
	i := slices.IndexFunc(reputationRules, func(r reputationRule) bool { return r.code == code })
	r := &reputationRules[i]

	switch {
	case rate >= r.criticalRate:
		return notifyqtype.HealthCritical
	case rate >= r.warningRate:
		return notifyqtype.HealthWarning
	}
	return notifyqtype.HealthOK
}

// evaluate returns a problem without text, and whether the rate is high enough to report it.
func (r *reputationRule) evaluate(channel string, c store.DeliveryCounts) (problem notifyqtype.Problem, percent float64, high bool) {
	problem = notifyqtype.Problem{Code: r.code, Channel: notifyqtype.Channel(channel), Count: c.HardBounced}
	if r.code == notifyqtype.ProblemComplaintRate {
		problem.Count = c.Complained
	}

	rate := float64(problem.Count) / float64(max(c.Sent, 1))
	problem.Level = RateLevel(r.code, rate)
	high = problem.Count >= r.minReports && problem.Level != notifyqtype.HealthOK
	return problem, 100 * rate, high
}

// reputationProblems judges each group, category and tenant by its own jobs, so that other traffic cannot dilute its rate.
func (s *snapshot) reputationProblems() []notifyqtype.Problem {
	var problems []notifyqtype.Problem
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

func scopeWidth(r *store.Reputation) int {
	switch {
	case r.Group != nil && *r.Group != "":
		return widthGroup
	case r.Category != nil:
		return widthCategory
	default:
		return widthTenant
	}
}

// alarms returns a problem for each scope with a high rate, unless the alarms of narrower scopes account for its reports. For
// example, if one group caused 95 of a tenant's 100 bounces, only the group is reported.
func (r *reputationRule) alarms(scopes []store.Reputation) []notifyqtype.Problem {
	scopes = slices.Clone(scopes)
	slices.SortStableFunc(scopes, func(a, b store.Reputation) int { return cmp.Compare(scopeWidth(&a), scopeWidth(&b)) })

	type sender struct{ tenant, channel string }
	explained := map[sender][widthTenant + 1]int{} // the reports that earlier alarms account for, by width

	var problems []notifyqtype.Problem
	for _, scope := range scopes {
		problem, percent, high := r.evaluate(*scope.Channel, scope.DeliveryCounts)
		key := sender{tenant: *scope.Tenant, channel: string(problem.Channel)}
		counts := explained[key]
		w := scopeWidth(&scope)

		unexplained := problem.Count
		if w > widthGroup { // the alarms of groups say nothing about jobs without a group
			grouped, _, _ := r.evaluate(string(problem.Channel), scope.InGroups)
			unexplained -= min(counts[widthGroup], grouped.Count)
		}
		if w > widthCategory {
			unexplained -= counts[widthCategory]
		}

		tooFewSampled := scope.Sampled && problem.Count < min(minSampledComplaints, scope.RecentComplaints)
		if !high || unexplained < r.minReports || tooFewSampled {
			continue
		}

		counts[w] += unexplained
		explained[key] = counts
		problems = append(problems, r.describe(problem, &scope, percent))
	}

	return problems
}

func (r *reputationRule) describe(problem notifyqtype.Problem, scope *store.Reputation, percent float64) notifyqtype.Problem {
	problem.Tenant = *scope.Tenant
	if scope.Group != nil {
		problem.Group = *scope.Group
	}
	if scope.Category != nil {
		problem.Category = *scope.Category
	}

	jobs := string(problem.Channel) + " jobs of the default tenant"
	if problem.Tenant != "" {
		jobs = string(problem.Channel) + ` jobs of tenant "` + problem.Tenant + `"`
	}

	switch {
	case problem.Group != "":
		jobs += ` in group "` + problem.Group + `"`
	case problem.Category != "":
		jobs += ` in category "` + problem.Category + `"`
	case scope.Category != nil:
		jobs += " without a group or category"
	}

	base := "sent"
	if scope.Sampled {
		base = "sampled"
	}

	problem.Text = fmt.Sprintf("%s have a %s rate of %.2f%%: %d of %d %s.", jobs, r.name, percent, problem.Count, scope.Sent, base)
	adviseProblem(&problem, r.advice(&problem, scope.Created.Since))
	return problem
}

// advice suggests pausing the problem's group. If there is none, or no command can name it, it suggests listing the jobs.
func (r *reputationRule) advice(problem *notifyqtype.Problem, since time.Time) Advice {
	if problem.Group != "" {
		words := append([]string{"group", "pause"}, tenantFlag(problem.Tenant)...)
		if pause := pathCommand(problem.Group, words...); pause != "" {
			return Advice{Do: "Pause the group, and " + r.fix + ".", Command: pause}
		}
	}

	words := slices.Concat(
		[]string{"notifyq", "list", "-delivery-state", r.state, "-channel", string(problem.Channel)},
		optionalFlag("tenant", problem.Tenant),
		optionalFlag("category", problem.Category),
		optionalFlag("since", since.Format(time.RFC3339)),
	)
	return Advice{Do: "List the jobs, and " + r.fix + ".", Command: shell.Join(words...)}
}

// limitAlarms keeps the worst alarms. The last one says how many it omits.
func (s *snapshot) limitAlarms(problems []notifyqtype.Problem) []notifyqtype.Problem {
	slices.SortStableFunc(problems, func(a, b notifyqtype.Problem) int {
		return cmp.Or(severity(b.Level)-severity(a.Level), b.Count-a.Count)
	})

	var kept []notifyqtype.Problem
	ofTenant := map[string]int{}
	for _, problem := range problems {
		ofTenant[problem.Tenant]++
		withinTenantShare := s.tenant != nil || ofTenant[problem.Tenant] <= maxTenantAlarms
		if len(kept) < maxAlarms && withinTenantShare {
			kept = append(kept, problem)
		}
	}

	if omitted := len(problems) - len(kept); omitted > 0 {
		kept[len(kept)-1].Text += " This report omits at least " + countNoun(omitted, "similar problem") + "."
	}
	return kept
}

// countedSent returns how many of a channel's jobs are known to be sent. The workers' counts lag, which would raise the
// channel's rate to 100% where only bounces are reported.
func (s *snapshot) countedSent(channel string) int {
	sent := 0

	// A tenant's scopes overlap, so only its largest scope counts.
	largest := map[string]int{}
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
func (r *reputationRule) channelAlarms(snap *snapshot, named []notifyqtype.Problem) []notifyqtype.Problem {
	var problems []notifyqtype.Problem
	for i := range snap.channels {
		name := snap.channels[i].Name
		rates := store.SharedReports(snap.channels[i].Reports, snap.channels[i].AccountReports)
		rates.Sent = max(rates.Sent, snap.countedSent(name))
		problem, percent, high := r.evaluate(name, store.DeliveryCounts{
			Sent:        rates.Sent,
			HardBounced: rates.Bounced,
			Complained:  rates.Complained,
		})

		unexplained := problem.Count
		for j := range named {
			if string(named[j].Channel) == name {
				unexplained -= named[j].Count
			}
		}

		if high && unexplained >= r.minReports {
			problem.Text = fmt.Sprintf("The %s channel's %s rate over the last day is %.2f%%.", name, r.name, percent)
			adviseProblem(&problem, Advice{
				Do:      "Compare the tenants, and " + r.fix + ".",
				Command: shell.Join("notifyq", "deliverability", "-channel", name, "-since", "2d"),
			})
			problems = append(problems, problem)
		}
	}

	return problems
}
