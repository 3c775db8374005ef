package diagnose

import (
	"slices"
	"time"

	"github.com/google/uuid"
)

// Health is a report on the queue. The fields are documented on notifyq.Health.
type Health struct {
	Level     Level
	CheckedAt time.Time
	Problems  []Problem
	Reminders []Reminder
	Unchecked []string
	Channels  []Channel
}

// Problem is a condition that needs attention. The fields are documented on notifyq.Problem.
type Problem struct {
	Code  ProblemCode
	Level Level
	Text  string
	Advice
	Since time.Time
	Count int

	Channel  string
	Tenant   string
	Endpoint string
	Topic    string
	Status   string
	Error    string
	Group    string
	Category string
	JobID    uuid.UUID
}

// Level is the severity of a problem.
type Level string

// The values of notifyq.HealthLevel, least severe first.
const (
	LevelOK       Level = "ok"
	LevelWarning  Level = "warning"
	LevelUnknown  Level = "unknown"
	LevelCritical Level = "critical"
)

func (l Level) rank() int {
	return slices.Index([]Level{LevelOK, LevelWarning, LevelUnknown, LevelCritical}, l)
}

// ProblemCode identifies the kind of a problem.
type ProblemCode string

// The values of notifyq.ProblemCode.
const (
	ProblemUnchecked        ProblemCode = "unchecked"
	ProblemWritesBlocked    ProblemCode = "writes_blocked"
	ProblemNoWorker         ProblemCode = "no_worker"
	ProblemWorkersOffline   ProblemCode = "workers_offline"
	ProblemWorkersOutdated  ProblemCode = "workers_outdated"
	ProblemChannelPaused    ProblemCode = "channel_paused"
	ProblemCircuitOpen      ProblemCode = "circuit_open"
	ProblemChannelLagging   ProblemCode = "channel_lagging"
	ProblemChannelFailing   ProblemCode = "channel_failing"
	ProblemJobsHeld         ProblemCode = "jobs_held"
	ProblemFailedOver       ProblemCode = "failed_over"
	ProblemJobsStalled      ProblemCode = "jobs_stalled"
	ProblemJobsFailed       ProblemCode = "jobs_failed"
	ProblemRedriveFailed    ProblemCode = "redrive_failed"
	ProblemEndpointDisabled ProblemCode = "endpoint_disabled"
	ProblemEventsFailing    ProblemCode = "events_failing"
	ProblemEventsLagging    ProblemCode = "events_lagging"
	ProblemEventsParked     ProblemCode = "events_parked"
	ProblemTenantPaused     ProblemCode = "tenant_paused"
	ProblemTenantLimited    ProblemCode = "tenant_limited"
	ProblemBudgetLow        ProblemCode = "budget_low"
	ProblemBudgetExhausted  ProblemCode = "budget_exhausted"
	ProblemPolicyUnusable   ProblemCode = "policy_unusable"
	ProblemUnresolved       ProblemCode = "jobs_unresolved"
	ProblemUnrendered       ProblemCode = "jobs_unrendered"
	ProblemTemplateMissing  ProblemCode = "template_missing"
	ProblemBounceRate       ProblemCode = "bounce_rate"
	ProblemComplaintRate    ProblemCode = "complaint_rate"
	ProblemReportsRejected  ProblemCode = "reports_rejected"
	ProblemLinkMissing      ProblemCode = "link_missing"
	ProblemPayloadIgnored   ProblemCode = "payload_ignored"
	ProblemCategoryMismatch ProblemCode = "category_mismatch"
	ProblemSettingsDiffer   ProblemCode = "settings_differ"
	ProblemSecretUnreadable ProblemCode = "secret_unreadable"
	ProblemNotAllowed       ProblemCode = "not_allowed"
	ProblemWebhooksHeld     ProblemCode = "webhooks_held"

	ProblemPublishersCompete ProblemCode = "publishers_compete"
	ProblemNoRelay           ProblemCode = "no_relay"
	ProblemKeysBlocked       ProblemCode = "keys_blocked"
	ProblemRequestsMisrouted ProblemCode = "requests_misrouted"

	ProblemNoticesWaiting   ProblemCode = "notices_waiting"
	ProblemNoticesRefused   ProblemCode = "notices_refused"
	ProblemNoticesUnreached ProblemCode = "notices_unreached"

	ProblemSuppressionKeyLost ProblemCode = "suppression_key_lost"
	ProblemDatabaseCopied     ProblemCode = "database_copied"
)

// problemTable says what a tenant may see of each problem. A tenant's snapshot has only its own jobs, notices, redrives and
// webhook endpoints, so the problems about those are always its own.
var problemTable = map[ProblemCode]visibility{
	ProblemUnchecked:      withoutAdvice,
	ProblemWritesBlocked:  withoutAdvice,
	ProblemDatabaseCopied: withoutAdvice,
	ProblemNoWorker:       withoutAdvice,
	ProblemChannelPaused:  withoutAdvice,
	ProblemChannelLagging: withoutAdvice,
	ProblemJobsHeld:       withoutAdvice,
	ProblemJobsStalled:    withoutAdvice,
	ProblemTenantPaused:   withoutAdvice,
	ProblemTenantLimited:  withoutAdvice,
	ProblemPolicyUnusable: withoutAdvice,
	ProblemUnresolved:     withoutAdvice,
	ProblemUnrendered:     withoutAdvice,

	ProblemBudgetExhausted:  withoutAdvice,
	ProblemSecretUnreadable: withoutAdvice,
	ProblemNotAllowed:       withoutAdvice,
	ProblemNoticesWaiting:   withoutAdvice,

	ProblemChannelFailing:   withAdvice,
	ProblemJobsFailed:       withAdvice,
	ProblemRedriveFailed:    withAdvice,
	ProblemEndpointDisabled: withAdvice,
	ProblemEventsFailing:    withAdvice,
	ProblemReportsRejected:  withAdvice,
	ProblemBounceRate:       withAdvice,
	ProblemComplaintRate:    withAdvice,
	ProblemLinkMissing:      withAdvice,
	ProblemPayloadIgnored:   withAdvice,
	ProblemCategoryMismatch: withAdvice,
	ProblemNoticesRefused:   withAdvice,
	ProblemNoticesUnreached: withAdvice,

	ProblemWorkersOffline:  operatorOnly,
	ProblemWorkersOutdated: operatorOnly,
	ProblemSettingsDiffer:  operatorOnly,
	ProblemTemplateMissing: operatorOnly,
	ProblemCircuitOpen:     operatorOnly,
	ProblemBudgetLow:       operatorOnly,
	ProblemFailedOver:      operatorOnly,
	ProblemEventsLagging:   operatorOnly,
	ProblemWebhooksHeld:    operatorOnly,
	ProblemEventsParked:    operatorOnly,

	ProblemPublishersCompete: operatorOnly,
	ProblemNoRelay:           operatorOnly,
	ProblemKeysBlocked:       operatorOnly,
	ProblemRequestsMisrouted: operatorOnly,

	ProblemSuppressionKeyLost: operatorOnly,
}

func problemsForTenant(problems []Problem) []Problem {
	var visible []Problem
	for _, problem := range problems {
		switch problemTable[problem.Code] {
		case operatorOnly:
			continue
		case withoutAdvice, operatorsEvent:
			problem.Advice = problem.ofTenant()
		case withAdvice, withRelatedJob:
		}
		visible = append(visible, problem)
	}

	return visible
}
