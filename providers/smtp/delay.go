package smtp

import (
	"net/mail"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/notifyq/notifyq/internal/wire/retryafter"
)

const delayPrefix = `(?i)\b(?:(?:again|retry|enabled|resets?) (?:in|after)|wait(?: for)?|gr[ae]ylisted for):? `

var (
	delayAmount = regexp.MustCompile(delayPrefix + `(\d+(?:\.\d+)?) ?(s|secs?|seconds?|m|mins?|minutes?|h|hours?|days?)\b`)
	delayDate   = regexp.MustCompile(delayPrefix + `(\w{3}, \d\d? \w{3} \d{4} \d\d:\d\d:\d\d (?:UTC|GMT|[+-]\d{4}))`)
	delayUnits  = map[string]time.Duration{"s": time.Second, "m": time.Minute, "h": time.Hour, "d": 24 * time.Hour}
)

// statedDelay returns the delay in a reply such as "try again in 15 seconds", or 0 if there is none.
func statedDelay(text string, now time.Time) time.Duration {
	if found := delayAmount.FindStringSubmatch(text); found != nil {
		amount, _ := strconv.ParseFloat(found[1], 64) // +Inf on overflow
		if unit, ok := delayUnits[strings.ToLower(found[2][:1])]; ok {
			return time.Duration(min(amount*float64(unit), float64(retryafter.Max)))
		}
	}

	if found := delayDate.FindStringSubmatch(text); found != nil {
		if date, err := mail.ParseDate(found[1]); err == nil {
			return min(max(date.Sub(now), 0), retryafter.Max)
		}
	}
	return 0
}
