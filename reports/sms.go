package reports

import (
	"strings"
	"time"
	"unicode"

	"github.com/notifyq/notifyq"
)

// deadNumberPeriod limits the suppression of a phone number, because carriers misreport and reassign numbers.
const deadNumberPeriod = 30 * 24 * time.Hour

// normalizeKeyword returns an inbound text in upper case, without surrounding spaces and punctuation.
func normalizeKeyword(text string) string {
	text = strings.TrimFunc(text, func(r rune) bool { return unicode.IsSpace(r) || unicode.IsPunct(r) })
	return strings.ToUpper(text)
}

// replyKind recognizes a reply that consists of an opt-out or opt-in keyword.
func replyKind(text string) notifyq.ReportKind {
	switch normalizeKeyword(text) {
	case "STOP", "STOPALL", "STOP ALL", "UNSUBSCRIBE", "CANCEL", "END", "QUIT", "REVOKE", "OPTOUT", "OPT OUT", "OPT-OUT",
		"ARRET", "ARRÊT", "ARRE\u0302T", "ARRETER", "ARRÊTER", "DESABONNER", "DÉSABONNER": // Canadian senders must accept French
		return notifyq.ReportStopped
	case "START", "UNSTOP":
		return notifyq.ReportRestarted
	default:
		return ""
	}
}

// withStop returns the report of a failed message and a report of the opt-out that caused it.
func withStop(failed notifyq.Report, number string) []notifyq.Report {
	stop := failed
	stop.Kind = notifyq.ReportStopped
	return append(reportsFor(failed, number), reportsFor(stop, number)...)
}

// phoneNumber returns a number in E.164, or "" for another kind of address, such as "whatsapp:+15550100". A messaging
// service may send a text as RCS, so that is the same channel.
func phoneNumber(text string) string {
	digits := strings.TrimPrefix(strings.TrimPrefix(text, "rcs:"), "+")
	if digits == "" || strings.Trim(digits, "0123456789") != "" {
		return ""
	}
	return "+" + digits
}
