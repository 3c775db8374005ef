package store

import "strings"

// Routing selects which of a channel's providers a job goes to. The zero value means the usual order. It is stored as
// the suffix of the job's subqueue, so jobs that wait for one provider form their own flows and block no others.
type Routing struct {
	Provider string
	// Pinned means that the provider may have accepted the job, so no other may be called. Otherwise it is only tried first.
	Pinned bool
}

// A subqueue's scope contains no "@", and a provider's name does not start with "=".
const (
	routingMark = "@"
	pinMark     = "="
)

// SplitSubqueue separates a subqueue into its scope and its routing.
func SplitSubqueue(subqueue string) (scope string, r Routing) {
	scope, routing, _ := strings.Cut(subqueue, routingMark)
	r.Provider, r.Pinned = strings.CutPrefix(routing, pinMark)
	return scope, r
}

// Subqueue is the inverse of SplitSubqueue.
func (r Routing) Subqueue(scope string) string {
	switch {
	case r.Provider == "":
		return scope
	case r.Pinned:
		return scope + routingMark + pinMark + r.Provider
	}
	return scope + routingMark + r.Provider
}

// lastCallSQL selects what a redrive keeps of outcome o. A dead letter may have been accepted, so it stays with its provider.
// chr(64) is routingMark, which would be expanded to the schema.
const lastCallSQL = `o.last_error, o.error_code, o.provider,
           coalesce(case when o.status = {dead_lettered} then chr(64) || '` + pinMark + `' || o.provider end, '') as subqueue`
