package store

import (
	"strconv"
	"strings"

	"github.com/notifyq/notifyq/internal/store/schema"
)

// The states of a job, as the database stores them.
const (
	StatusPending int16 = iota
	StatusProcessing
	StatusSent
	StatusFailed
	StatusDeadLettered
	StatusCancelled
)

// Stored values of on_ambiguous, the policy for unknown outcomes.
const (
	ambiguousRetry int16 = iota
	ambiguousPark
)

// maxRedrives keeps the redrive count small enough for an event ID; see eventID.
const maxRedrives = 1000

// named lists numeric placeholders, such as {processing}. They become literals, because the planner cannot match a
// parameter to a partial index.
var named = [...]struct {
	name   string
	number int16
}{
	{"pending", StatusPending},
	{"processing", StatusProcessing},
	{"sent", StatusSent},
	{"failed", StatusFailed},
	{"dead_lettered", StatusDeadLettered},
	{"cancelled", StatusCancelled},
	{"retry", ambiguousRetry},
	{"park", ambiguousPark},
	{"gated", gatedFlag},
	{"packed", packedFlag},
	{"low", 1},
	{"normal", 2},
	{"high", 3},
	{"beyond_horizon", int16(FaultHorizon)},
	{"expired_before_due", int16(FaultExpiry)},
	{"max_redrives", maxRedrives},
}

// newExpander replaces the placeholders common to all statements: named numbers, guard statuses and '@'. '@' qualifies
// a relation or function with the schema, so that search_path never matters.
func newExpander(name string, guards Guards) *strings.Replacer {
	pairs := []string{
		"@", schema.Quote(name) + ".",
		"{cancellable}", literals(guards.Cancel),
		"{redrivable}", literals(guards.Redrive),
		"{lease_expired}", leaseExpired,
		"{resumed}", `left(q.resume_on, 1) in ('', '` + Settled + `')`,
		"{operation_id}", operationID,
	}
	for _, n := range named {
		pairs = append(pairs, "{"+n.name+"}", literals([]int16{n.number}))
	}
	return strings.NewReplacer(pairs...)
}

func literals(numbers []int16) string {
	words := make([]string, len(numbers))
	for i, n := range numbers {
		words[i] = strconv.Itoa(int(n))
	}
	return strings.Join(words, ", ")
}
