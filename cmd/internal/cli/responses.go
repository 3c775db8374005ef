package cli

import (
	"encoding/json"
	"time"
)

// job holds the members of the API's job object that the CLI reads.
type job struct {
	ID, Status, Tenant, IdempotencyKey, Recipient, Channel, Priority string
	AttemptCount, MaxAttempts, RedriveCount                          int
	LastError, Reason, ProviderID                                    string // empty if null
	ErrorCode, Provider, Warning, DeliveryState                      string
	Group, Category, TimeZone, FallbackID, FallbackFor, DigestID     string
	Sensitive, FallbackStarted                                       bool
	Digest                                                           digest
	DigestSize, Replaced, InFlight                                   int
	ScheduledAt, NextAttemptAt, ExpiresAt, CreatedAt, UpdatedAt      time.Time
	SentAt, FailedAt, DeadLetteredAt, CancelledAt, LastRedrivenAt    time.Time
	raw                                                              json.RawMessage
}

// UnmarshalJSON also keeps the raw object for -o json.
func (j *job) UnmarshalJSON(text []byte) error {
	type members job
	err := json.Unmarshal(text, (*members)(j))
	j.raw = append(json.RawMessage(nil), text...)
	return err
}

// endedAt returns when the job finished, or zero if it has not.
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
	ErrorCode, Provider  string
}

type explanation struct {
	Job    job
	Causes []cause
}

type cause struct {
	Code, Text, Do, Command, By, Reason, JobID string
	Until                                      time.Time
}

type channelState struct {
	Channel      string
	Paused       bool
	Workers, Due int
	WaitSeconds  float64
}

type knownWorker struct {
	Name, Version     string
	Channels          []string
	StartedAt, GoneAt time.Time
	SeenAt            time.Time
	Unresponsive      bool
	Alive, Draining   bool
	LeftAlone         []struct{ Channel, JobID string }
}

// failureKind is a group of failures with the same error.
type failureKind struct {
	Status, Channel, Error, JobID string
	Count                         int
	LatestAt                      time.Time
}

type endpoint struct {
	Name, Reason             string
	Failures                 int
	FailingSince, DisabledAt time.Time
}

// items is an unpaginated list response.
type items[T any] struct{ Items []T }
