package console

import (
	"slices"
	"strings"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
)

// Of each severity, the overview shows problemsShown problems and folds up to problemsFolded more.
const (
	problemsShown  = 10
	problemsFolded = 40
)

// badge is a state and its CSS class.
type badge struct{ Text, Class string }

// rank orders badges from most to least severe.
func (b badge) rank() int { return slices.Index([]string{"bad", "warn", "off", "good"}, b.Class) }

var levelBadges = map[notifyq.HealthLevel]badge{
	notifyq.HealthOK:       {"Healthy", "good"},
	notifyq.HealthWarning:  {"Warning", "warn"},
	notifyq.HealthUnknown:  {"Unknown", "off"},
	notifyq.HealthCritical: {"Critical", "bad"},
}

// Level returns the badge for the queue's health.
func (o *overview) Level() badge { return levelBadges[o.Health.Level] }

// problem is a health problem with a link to the page where it can be resolved.
type problem struct {
	notifyq.Problem
	Link string // relative to the console's root; may be empty

	// ShowAdvice is false for a warning with a link, and if the previous problem has shown the same advice.
	ShowAdvice bool
}

// problemGroup holds the problems of one severity.
type problemGroup struct {
	Level   badge
	Total   int
	Omitted int
	Shown   []problem
	Folded  []problem
}

// ProblemGroups returns the problems by severity, most severe first.
func (o *overview) ProblemGroups(viewer Viewer) []*problemGroup {
	var group *problemGroup
	var advice string // of the previous problem, if it is visible
	var groups []*problemGroup
	for _, p := range o.Health.Problems {
		// The problems are sorted by severity, so a new level starts a new group.
		if group == nil || group.Level != levelBadges[p.Level] {
			group = &problemGroup{Level: levelBadges[p.Level]}
			groups = append(groups, group)
			advice = ""
		}

		if p.Error != "" {
			p.Text = strings.ReplaceAll(p.Text, "*", dots)
		}

		shown := problem{Problem: p, Link: problemLink(&p, viewer)}
		if p.Level == notifyq.HealthWarning && shown.Link != "" {
			advice = ""
		} else {
			shown.ShowAdvice = p.Do != advice
			advice = p.Do
		}

		group.Total++
		switch {
		case len(group.Shown) < problemsShown:
			group.Shown = append(group.Shown, shown)
		case len(group.Folded) < problemsFolded:
			group.Folded = append(group.Folded, shown)
		default:
			group.Omitted++
		}
	}

	return groups
}

func problemLink(p *notifyq.Problem, viewer Viewer) string {
	isOwnEndpoint := viewer.Tenant != nil && p.Endpoint != ""
	if p.Code == notifyq.ProblemSecretUnreadable || isOwnEndpoint {
		return webhookPath(p.Tenant, p.Endpoint, "")
	}
	if p.Topic != "" {
		return topicURL(p.Topic)
	}

	switch p.Code {
	case notifyq.ProblemUnchecked, notifyq.ProblemWritesBlocked, notifyq.ProblemReportsRejected, notifyq.ProblemTemplateMissing:
		return ""
	case notifyq.ProblemJobsFailed:
		return failureGroupURL(p.Status, p.Channel, p.JobID, p.Error)
	case notifyq.ProblemBounceRate, notifyq.ProblemComplaintRate:
		return reputationLink(p)
	case notifyq.ProblemChannelFailing:
		return activityURL("", p.Channel)
	case notifyq.ProblemUnresolved, notifyq.ProblemUnrendered:
		return activityURL(notifyq.StatusPending, p.Channel)
	case notifyq.ProblemJobsStalled:
		return activityURL(notifyq.StatusProcessing, p.Channel)
	case notifyq.ProblemTenantPaused, notifyq.ProblemTenantLimited:
		return "tenants" + tenantQuery(p.Tenant)
	case notifyq.ProblemPolicyUnusable, notifyq.ProblemLinkMissing:
		return "policies"
	case notifyq.ProblemPayloadIgnored, notifyq.ProblemCategoryMismatch:
		return "jobs/" + p.JobID.String()
	case notifyq.ProblemRedriveFailed:
		return "redrives"
	case notifyq.ProblemEndpointDisabled, notifyq.ProblemEventsParked:
		return parkedEventsURL(p.Endpoint)
	case notifyq.ProblemKeysBlocked:
		return blockedKeysURL
	case notifyq.ProblemPublishersCompete, notifyq.ProblemNoRelay, notifyq.ProblemWorkersOutdated, notifyq.ProblemSuppressionKeyLost,
		notifyq.ProblemRequestsMisrouted, notifyq.ProblemDatabaseCopied:
		return "" // no page has more than the advice
	case notifyq.ProblemEventsFailing, notifyq.ProblemEventsLagging:
		return "receivers"
	default:
		return waitingLink(p, viewer)
	}
}

// waitingLink returns the link for a problem that delays pending jobs.
func waitingLink(p *notifyq.Problem, viewer Viewer) string {
	switch {
	case viewer.Tenant != nil, p.Code == notifyq.ProblemChannelLagging:
		return activityURL(notifyq.StatusPending, p.Channel)
	case p.Code == notifyq.ProblemCircuitOpen && p.JobID != uuid.Nil:
		return "jobs/" + p.JobID.String()
	default:
		return "channels"
	}
}

// channelProblem describes a problem that would delay the channel's jobs, or returns "" if none is known.
func (req *request) channelProblem(channel notifyq.Channel) string {
	if channel == "" {
		return ""
	}

	for _, p := range req.overview().Health.Problems {
		if p.Channel == channel && channelStates[p.Code] != "" && p.Code != notifyq.ProblemChannelFailing {
			return p.Text
		}
	}
	return ""
}
