package action

import (
	"fmt"
	"strings"
	"time"
	"unicode/utf8"

	"github.com/notifyq/notifyq/internal/base/textrule"
	"github.com/notifyq/notifyq/internal/intake/address"
	"github.com/notifyq/notifyq/notifyqtype"
)

// Size limits of stored text.
const (
	MaxCodeBytes  = 64  // a vendor's name or error code
	MaxTextBytes  = 255 // an ID, a name or a reason
	maxErrorBytes = 2048
)

const MaxGroupBytes = 255

// CheckRecipient validates the text and length of a recipient or recipient key.
func CheckRecipient(field string, channel notifyqtype.Channel, recipient string) error {
	return CheckName(field, recipient, address.MaxBytes(string(channel), recipient))
}

func CheckOptionalUser(user string) error {
	if user == "" {
		return nil
	}
	return CheckName("User", user, notifyqtype.MaxUserBytes)
}

// CheckOptionalName validates a channel or category that may be empty.
func CheckOptionalName(field, name string) error {
	if name == "" {
		return nil
	}
	return CheckChannel(field, notifyqtype.Channel(name))
}

func CheckText(field, value string, maxBytes int) error {
	return InvalidIf(field, textrule.Text(value, maxBytes))
}

// CheckName is like CheckText but also rejects blank values.
func CheckName(field, value string, maxBytes int) error {
	return InvalidIf(field, textrule.Name(value, maxBytes))
}

func CheckChannel(field string, c notifyqtype.Channel) error {
	return InvalidIf(field, textrule.Channel(string(c)))
}

// CheckCategory validates a category's name, which has the rules of a channel's.
func CheckCategory(field, name string) error { return InvalidIf(field, textrule.Channel(name)) }

func CheckLimitedTenant(tenant string) error {
	if tenant == "" {
		return Invalid("Tenant", "must not be empty")
	}
	return CheckText("Tenant", tenant, notifyqtype.MaxTenantBytes)
}

// CheckTime rejects times that RFC 3339 cannot represent. It rounds first, because rounding can change the year.
func CheckTime(field string, t time.Time) error {
	if year := WholeMicros(t).Year(); year < 1 || year > 9999 {
		return Invalid(field, "must be between the years 1 and 9999")
	}
	return nil
}

// WholeMicros rounds t up to PostgreSQL's precision, so that returned and stored times match. Rounding down could
// deliver early.
func WholeMicros(t time.Time) time.Time {
	if t.IsZero() {
		return t
	}

	whole := t.Truncate(time.Microsecond)
	if whole.Before(t) {
		whole = whole.Add(time.Microsecond)
	}

	return whole.UTC()
}

// The range of every rate that is not zero.
const (
	MinRatePerSecond = 0.001
	MaxRatePerSecond = 1_000_000
)

// IsValidRate accepts zero, which means no limit, and rejects NaN.
func IsValidRate(perSecond float64) bool {
	return perSecond == 0 || (perSecond >= MinRatePerSecond && perSecond <= MaxRatePerSecond)
}

const (
	maxRateLimit       = 10_000
	maxRateLimitWindow = 31 * 24 * time.Hour
)

// CheckRateLimit validates a limit of a worker or a category. prefix begins the name of each field.
func CheckRateLimit(prefix string, most int, window time.Duration, channel notifyqtype.Channel) error {
	if most < 1 || most > maxRateLimit {
		return Invalid(prefix+"Max", "must be between 1 and 10,000")
	}
	if window < time.Second || window > maxRateLimitWindow {
		return Invalid(prefix+"Window", "must be between 1s and 744h")
	}
	return CheckOptionalName(prefix+"Channel", string(channel))
}

func CheckDuration(field string, d, least, most time.Duration) error {
	if d < least || d > most {
		return Invalid(field, fmt.Sprintf("must be between %v and %v", least, most))
	}
	return nil
}

func IsWholeSecondsUpTo(d, limit time.Duration) bool {
	return d >= 0 && d <= limit && d%time.Second == 0
}

func CheckOperation(op notifyqtype.Operation) error {
	if err := CheckText("Actor", op.Actor, MaxTextBytes); err != nil {
		return err
	}
	return CheckText("Reason", op.Reason, MaxTextBytes)
}

// CleanError sanitizes external error text for storage: valid UTF-8 without NUL, at most 2 KB.
func CleanError(text string) string { return CleanText(text, maxErrorBytes) }

func CleanText(text string, maxBytes int) string {
	text = truncateUTF8(text, 2*maxBytes) // bounds the cost of the next steps
	text = strings.ToValidUTF8(text, "\uFFFD")
	text = strings.ReplaceAll(text, "\x00", "\uFFFD")
	return truncateUTF8(text, maxBytes)
}

// truncateUTF8 truncates text to at most maxBytes at a rune boundary.
func truncateUTF8(text string, maxBytes int) string {
	if len(text) <= maxBytes {
		return text
	}

	for maxBytes > 0 && !utf8.RuneStart(text[maxBytes]) {
		maxBytes--
	}
	return text[:maxBytes]
}
