package store

import (
	"fmt"
	"time"

	"github.com/google/uuid"
)

// A job event stores no redundant data: its ID derives from the job and its body from the row. Computing both in Go
// costs a tenth as much as in SQL.

// eventID is event_id() of the schema: the job's UUIDv7 with version 8 and, in place of its 12 sub-millisecond bits, the status
// (2 bits) and the redrive count (10 bits).
func eventID(job uuid.UUID, status int16, redrives int32) uuid.UUID {
	bits := uint16(status-StatusSent)<<10 | uint16(redrives) //nolint:gosec // a CHECK bounds both
	job[6], job[7] = 0x80|byte(bits>>8), byte(bits)
	return job
}

// eventBody builds the webhook body. It uses only immutable columns, so every attempt sends the same bytes.
func eventBody(id, job uuid.UUID, status, attempts int16, at time.Time) []byte {
	word := [...]string{StatusSent: "SENT", StatusFailed: "FAILED", StatusDeadLettered: "DEAD_LETTERED"}[status]
	return fmt.Appendf(make([]byte, 0, 192), `{"eventId":"%s","jobId":"%s","status":"%s","attemptCount":%d,"timestamp":"%s"}`,
		id, job, word, attempts, at.UTC().Format("2006-01-02T15:04:05.000Z"))
}
