package reports

import (
	"cmp"
	"regexp"
	"slices"
	"strings"
	"sync"

	"github.com/notifyq/notifyq"
)

// maxDiagnosticBytes bounds the text that is searched for the cause of a bounce.
const maxDiagnosticBytes = 2048

func lazyRegexp(pattern string) func() *regexp.Regexp {
	return sync.OnceValue(func() *regexp.Regexp { return regexp.MustCompile(pattern) })
}

var (
	// enhancedCode matches an RFC 3463 status code, but not part of an IP address.
	enhancedCode = lazyRegexp(`(?:^|[^\w.])([245]\.[0-7]\.\d{1,3})\.?(?:$|[^\w.])`)
	// addressOrHost matches names, whose words say nothing about the cause.
	addressOrHost = lazyRegexp(`\S+@\S+|[\w-]+(\.[\w-]+)+(/\S*)?`)
	// otherCause matches a temporary condition, or a problem with the sender or the message.
	otherCause = lazyRegexp(`^(smtp; ?)?4\d\d\b|\b(spam|junk|virus|block|black.?list|dnsbl|rbl\b|reputation|polic(y|ies)|denied|banned|` +
		`spf\b|dkim|dmarc|(un)?authenticat|tls\b|reverse dns|ptr\b|helo\b|sender|mail from|from address|relaying|relay not|to relay|` +
		`quota|full\b|storage|too (large|big|many)|size\b|content|rate\b|temporar|again later|gr[ae]ylist|message expired|timed out|loop)`)
	unknownUser = lazyRegexp(`(unknown|invalid|no such) (user|recipient|mailbox)|(user|recipient|mailbox) (unknown|not found)|` +
		`(user|recipient|mailbox|account)\b.{0,40}(does not|doesn't) exist|user doesn't have an? .{0,40}account`)
)

// failure is a mail server's reason for not delivering a message.
type failure struct{ status, diagnostic string }

// describe adds the failure to a vendor's report. It also checks a hard bounce, because vendors use that term for policy
// blocks too.
func (f failure) describe(r *notifyq.Report) {
	r.Code, r.Detail = cmp.Or(f.code(), r.Code), cmp.Or(f.diagnostic, r.Detail)
	if r.Kind == notifyq.ReportBounced {
		r.Kind = f.kind(true)
	}
}

// text returns the diagnostic on one line, in lower case.
func (f failure) text() string {
	return strings.ToLower(strings.Join(strings.Fields(f.diagnostic[:min(len(f.diagnostic), maxDiagnosticBytes)]), " "))
}

// code returns the most specific status code. The destination's own reply takes precedence over a relay's summary.
func (f failure) code() (code string) {
	for _, match := range enhancedCode().FindAllStringSubmatch(f.text()+"  "+f.status, 10) {
		if code == "" || strings.HasSuffix(code, ".0.0") || code == "5.1.0" && match[1] != "5.0.0" {
			code = match[1]
		}
	}
	return code
}

// kind returns ReportBounced only if the address itself is invalid. Wrongly suppressing an address does more harm than
// a second bounce.
func (f failure) kind(vendorSaysHard bool) notifyq.ReportKind {
	code, words := f.code(), addressOrHost().ReplaceAllString(f.text(), "")
	// These codes also have other causes. For example, a relay with broken DNS reports 5.1.2 or 5.4.4 for every domain.
	inconclusive := []string{"", "5.0.0", "5.1.0", "5.1.2", "5.1.3", "5.1.351", "5.2.0", "5.2.1", "5.3.0", "5.4.4", "5.5.0"}
	switch {
	case strings.HasPrefix(f.status, "4"), otherCause().MatchString(words):
		return notifyq.ReportSoftBounced
	case code == "5.1.1", code == "5.1.6", code == "5.1.10",
		slices.Contains(inconclusive, code) && (vendorSaysHard || unknownUser().MatchString(words)):
		return notifyq.ReportBounced
	default:
		return notifyq.ReportSoftBounced
	}
}

// feedbackKind converts an RFC 5965 feedback type. Types such as not-spam and auth-failure are not complaints.
func feedbackKind(feedbackType string) notifyq.ReportKind {
	switch feedbackType {
	case "abuse", "fraud", "other", "virus":
		return notifyq.ReportComplained
	case "opt-out":
		return notifyq.ReportUnsubscribed
	default:
		return ""
	}
}
