package users

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
)

// Notice is an event that users are told about.
type Notice struct {
	// Key identifies the event, in 1 to 180 bytes. Each user gets it once, so a large audience can share a key across calls.
	// The idempotency keys of its jobs start with Key and a slash.
	Key string
	// Category must have been declared with [Client.SetCategory].
	Category string
	// To has the IDs of 1 to 1,000 users. Duplicates are ignored.
	To []string
	// Template defaults to Category. Data is a JSON object of at most 60 KiB with its variables.
	Template string
	Data     json.RawMessage
	// Extra adds members, such as attachments or a sender, to the payloads of a channel. Without Config.Templates, it holds
	// each channel's whole payload, and the inbox item's "title", "body" and "url".
	Extra map[notifyq.Channel]json.RawMessage
	// DigestKey separates a user's digests, such as one for each discussion. It has at most 180 bytes.
	DigestKey string
	// Local reads the date and clock of SendAt and ExpiresAt in each user's time zone. A user without one gets them unchanged.
	Local bool

	// The remaining fields are those of [notifyq.Notification]. A sensitive notice creates no inbox item.
	SendAt, ExpiresAt  time.Time
	Priority           notifyq.Priority
	Group              string
	Sensitive, Replace bool
}

// Result is the result of [Client.Notify].
type Result struct {
	// Jobs has the IDs of the new jobs, without their fallbacks.
	Jobs []uuid.UUID
	// Replayed lists the users who were given the notice by an earlier call.
	Replayed []string
	// Unreached lists the users who got neither a job nor an inbox item: they are unknown, have no contact or have opted out.
	Unreached []string
}

// Notify stores a notice's jobs and inbox items, all or none.
func (c *Client) Notify(ctx context.Context, n Notice) (Result, error) {
	return Result{}, errors.ErrUnsupported
}

// jobKey returns the idempotency key of a notice's job for one user. notice is user_notices.id.
func jobKey(key string, notice uuid.UUID, number int) string {
	return fmt.Sprintf("%s/%s/%d", key, notice, number)
}

// noticeOf returns the user_notices.id in a job's idempotency key, or uuid.Nil if Notify did not create the job.
func noticeOf(key string) uuid.UUID {
	parts := strings.Split(key, "/")
	if len(parts) < 3 {
		return uuid.Nil
	}
	id, err := uuid.Parse(parts[len(parts)-2])
	if err != nil {
		return uuid.Nil
	}
	return id
}
