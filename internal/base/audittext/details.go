package audittext

import (
	"strconv"
	"time"

	"github.com/google/uuid"
)

// Details describes an action, as in "channel: EMAIL; perSecond: 5". Each method returns it with one more value, unless that is
// zero.
//
// Erasure does not search details, and tenants can read them. Never add an address, a user, a URL or an error text.
type Details string

// OfReplay describes which deliveries of a webhook endpoint were resent.
func OfReplay(event uuid.UUID, state string) Details {
	details := Details("").With("state", state)
	if event == uuid.Nil {
		return details
	}
	return details.With("event", event.String())
}

// With adds a name and its value.
func (d Details) With(name, value string) Details {
	if value == "" {
		return d
	}
	if d != "" {
		d += "; "
	}
	return d + Details(name+": "+value)
}

// WithHidden adds that a value was given, without the value.
func (d Details) WithHidden(name string, given bool) Details {
	if !given {
		return d
	}
	return d.With(name, "(not recorded)")
}

// WithCount adds a number.
func (d Details) WithCount(name string, n int) Details {
	if n == 0 {
		return d
	}
	return d.With(name, strconv.Itoa(n))
}

// WithTime adds a time.
func (d Details) WithTime(name string, t time.Time) Details {
	if t.IsZero() {
		return d
	}
	return d.With(name, t.UTC().Format(time.RFC3339))
}

// WithRate adds the rate of a redrive. Zero is added too, because it means no limit.
func (d Details) WithRate(perSecond float64) Details {
	if perSecond == 0 {
		return d.With("perSecond", "unlimited")
	}
	return d.With("perSecond", strconv.FormatFloat(perSecond, 'f', -1, 64))
}
