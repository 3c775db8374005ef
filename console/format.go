package console

import (
	"fmt"
	"html/template"
	"math"
	"reflect"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
)

// templateFuncs are the functions available to templates.
var templateFuncs = template.FuncMap{
	"when": when, "markTimes": markTimes, "span": span, "number": anyNumber, "count": count, "state": state, "stateClass": stateClass, "states": func() []notifyq.Status { return states },
	"recipient": maskedRecipient, "masked": maskedText, "key": maskedKey, "assetVersion": func() string { return assetVersion },
	"form": func(v view, action, button, why string) reasonForm { return reasonForm{v, action, button, why} },
}

// reasonForm is the template data for a form that asks for a reason and confirms an action.
type reasonForm struct {
	view
	Action, Button, Why string
}

const readable = "2006-01-02 15:04:05 UTC"

// when renders a relative and an absolute time. The script adds the local time.
func when(now, t time.Time) template.HTML {
	if t.IsZero() {
		return "–"
	}
	return template.HTML(`<span class="when"><span class="ago">` + ago(now, t) + `</span> ` + clock(t) + `</span>`) //nolint:gosec // made of times
}

func clock(t time.Time) string {
	return `<time datetime="` + t.UTC().Format(time.RFC3339) + `">` + t.UTC().Format(readable) + `</time>`
}

// clocks matches the timestamps in Explain texts.
var clocks = regexp.MustCompile(`\d{4}-\d\d-\d\d \d\d:\d\d:\d\d UTC`)

// markTimes escapes text and wraps its timestamps in time elements. It drops the reference to the last error, which
// the page already shows.
func markTimes(text string) template.HTML {
	text = strings.Replace(text, ": see its last error.", ".", 1)
	return template.HTML(clocks.ReplaceAllStringFunc(template.HTMLEscapeString(text), func(found string) string { //nolint:gosec // escaped
		t, err := time.Parse(readable, found)
		if err != nil {
			return found
		}
		return clock(t)
	}))
}

func ago(now, t time.Time) string {
	d := now.Sub(t)
	switch {
	case d < 0 && d > -time.Second, d >= 0 && d < time.Second:
		return "now"
	case d < 0:
		return "in " + span(-max(d, -math.MaxInt64)) // negating MinInt64 would overflow
	default:
		return span(d) + " ago"
	}
}

// span formats a duration in a single unit.
func span(d time.Duration) string {
	switch {
	case d < time.Second:
		return "under a second"
	case d < 2*time.Minute:
		return strconv.Itoa(int(d/time.Second)) + " s"
	case d < 2*time.Hour:
		return strconv.Itoa(int(d/time.Minute)) + " min"
	case d < 48*time.Hour:
		return strconv.Itoa(int(d/time.Hour)) + " h"
	default:
		return strconv.Itoa(int(d/(24*time.Hour))) + " days"
	}
}

// anyNumber accepts any integer type, because templates cannot convert.
func anyNumber(n any) string { return number(int(reflect.ValueOf(n).Int())) }

// number formats n with thousands separators.
func number(n int) string {
	digits := strconv.Itoa(n)
	for i := len(digits) - 3; i > 0 && digits[i-1] != '-'; i -= 3 {
		digits = digits[:i] + "," + digits[i:]
	}
	return digits
}

// count formats n with a singular or plural noun.
func count(n int, what string) string {
	if n != 1 {
		what += "s"
	}
	return number(n) + " " + what
}

// states lists the statuses in lifecycle order.
var states = []notifyq.Status{
	notifyq.StatusPending, notifyq.StatusProcessing, notifyq.StatusSent, notifyq.StatusFailed, notifyq.StatusDeadLettered, notifyq.StatusCancelled,
}

// state returns the display name of a status.
func state(s notifyq.Status) string {
	switch s {
	case notifyq.StatusPending:
		return "Pending"
	case notifyq.StatusProcessing:
		return "Processing"
	case notifyq.StatusSent:
		return "Sent"
	case notifyq.StatusFailed:
		return "Failed"
	case notifyq.StatusDeadLettered:
		return "Dead-lettered"
	case notifyq.StatusCancelled:
		return "Cancelled"
	default:
		return fmt.Sprint(s)
	}
}

// stateClass returns the CSS class of a status.
func stateClass(s notifyq.Status) string {
	switch s {
	case notifyq.StatusSent:
		return "good"
	case notifyq.StatusFailed, notifyq.StatusDeadLettered:
		return "bad"
	case notifyq.StatusPending, notifyq.StatusProcessing:
		return "open"
	case notifyq.StatusCancelled:
	}
	return "off"
}

// by formats an actor and a reason, either of which may be empty.
func by(who, reason string) string {
	text := ""
	if who != "" {
		text = " by " + who
	}
	if reason != "" {
		text += ": “" + strings.TrimSpace(reason) + "”"
	}
	return text
}
