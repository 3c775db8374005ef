package diagnosis

import (
	"cmp"
	"slices"
	"time"
)

// Snapshot is the input to the rules. Callers leave out the parts that they could not load.
type Snapshot struct {
	Now          time.Time
	Channels     []Channel
	Holds        []Hold
	Workers      []Worker
	WorkersKnown bool // distinguishes "no workers" from "not loaded"
	Failures     []FailureGroup
	Endpoints    []Endpoint
}

// Channel is a channel's state and backlog.
type Channel struct {
	Name              string
	Paused            bool
	SharedCircuitOpen bool
	Workers, Due      int
	Lag               time.Duration
}

// Worker is a registered worker.
type Worker struct {
	Alive, Draining bool
	Channels        []string
	OpenCircuits    map[string]string // channel name to the ID of a failing job, which may be empty
}

// FailureGroup is a set of jobs that failed with the same error.
type FailureGroup struct{ LatestAt time.Time }

// Endpoint is a webhook endpoint.
type Endpoint struct {
	Disabled bool
	Failures int // consecutive
}

// Circuit reports whether the channel's circuit is open, either in the shared state or on every running worker that
// serves the channel. It also returns a failing job if a worker reports one.
func (c Channel) Circuit(workers []Worker) (open bool, jobID string) {
	serving, blocked := 0, 0
	for _, w := range workers {
		if !w.Alive {
			continue
		}
		id, isOpen := w.OpenCircuits[c.Name]
		jobID = cmp.Or(jobID, id)
		if !w.Draining && slices.Contains(w.Channels, c.Name) {
			serving++
			if isOpen {
				blocked++
			}
		}
	}
	return c.SharedCircuitOpen || (serving > 0 && blocked == serving), jobID
}
