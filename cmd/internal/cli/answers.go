package cli

import (
	"encoding/json"
	"time"
)

// job is one as the API shows it, as far as it is read here.
type job struct {
	ID, Status, Tenant, IdempotencyKey, Recipient, Channel, Priority string
	AttemptCount, MaxAttempts, RedriveCount                          int
	LastError, Reason, ProviderID                                    string // null is empty
	ScheduledAt, NextAttemptAt, ExpiresAt, CreatedAt, UpdatedAt      time.Time
	SentAt, FailedAt, DeadLetteredAt, CancelledAt, LastRedrivenAt    time.Time
	raw                                                              json.RawMessage
}

// UnmarshalJSON keeps the whole as well.
func (j *job) UnmarshalJSON(text []byte) error {
	type members job
	err := json.Unmarshal(text, (*members)(j))
	j.raw = append(json.RawMessage(nil), text...)
	return err
}

// endedAt is when it got its status; zero if it is live.
func (j *job) endedAt() time.Time {
	for _, t := range []time.Time{j.SentAt, j.FailedAt, j.DeadLetteredAt, j.CancelledAt} {
		if !t.IsZero() {
			return t
		}
	}
	return time.Time{}
}

type attempt struct {
	RedriveCount, Number int
	StartedAt, EndedAt   time.Time
	Class, Error, Worker string
}

type explanation struct {
	Job    job
	Causes []cause
}

type cause struct {
	Code, Text, Do, By, Reason, JobID string
	Until                             time.Time
}

type channelState struct {
	Channel                        string
	Paused                         bool
	PausedBy, Reason               string
	PausedAt, DoubtedAt, NextTryAt time.Time
	Workers, Due                   int
	WaitSeconds                    float64
	doubtedFor                     string // a job whose last error tells why
}

type knownWorker struct {
	Name, Version     string
	Channels          []string
	StartedAt, GoneAt time.Time
	Alive, Draining   bool
	LeftAlone         []struct{ Channel, JobID string }
}

// failureKind are failures with equal errors.
type failureKind struct {
	Status, Channel, Error, JobID string
	Count                         int
	LatestAt                      time.Time
}

type receiver struct {
	Name, Reason             string
	Failures                 int
	FailingSince, DisabledAt time.Time
}

// items is a list that is no page.
type items[T any] struct{ Items []T }
