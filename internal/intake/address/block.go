package address

import (
	"strings"
	"unicode"
	"unicode/utf8"
)

// The rules of BlockRule.
const (
	rulePattern     = "must be one whole address, because a domain or a pattern blocks nobody"
	ruleNumberOnly  = "is a phone number, which blocks nobody on an email channel"
	ruleMailboxOnly = "is an email address, which blocks nobody on an SMS channel"
	ruleList        = "must be a single email address"
)

// maxCountryCodeDigits is the E.164 limit.
const maxCountryCodeDigits = 3

// BlockRule returns why a suppression of text would not stop the messages that it is meant for, or "". For example, entries
// match whole addresses, so *@example.com matches nobody.
//
// It does not require a valid address. Jobs can have a malformed one, or an ID that only a gateway knows.
func BlockRule(channel, text string) string {
	text = Bare(text)
	local, domain, hasAt := strings.Cut(text, "@")
	if isWildcard(text) || (hasAt && isWildcard(local)) {
		return rulePattern
	}

	parent, _, _ := strings.Cut(channel, ".")
	switch strings.ToUpper(parent) {
	case email:
		return emailBlockRule(text, local, domain, hasAt)
	case sms:
		return smsBlockRule(text, local, hasAt)
	default:
		return ""
	}
}

func emailBlockRule(text, local, domain string, hasAt bool) string {
	switch {
	case IsDomain(text):
		return rulePattern
	case !hasAt && strings.Contains(text, "*"):
		return rulePattern
	case !hasAt && strings.HasPrefix(Number(text), "+"):
		return ruleNumberOnly
	case !hasAt:
		return ""
	case strings.Contains(domain, "@"):
		return ruleList
	case local == "", domain == "", strings.ContainsAny(domain, "*%"):
		return rulePattern
	default:
		return ""
	}
}

func smsBlockRule(text, local string, hasAt bool) string {
	if hasAt {
		if strings.ContainsAny(local, "0123456789") && !strings.ContainsFunc(local, unicode.IsLetter) {
			return "" // a carrier's mail gateway, such as 4155550123@sms.example
		}
		return ruleMailboxOnly
	}

	isCountryCode := strings.HasPrefix(text, "+") && len(text) <= 1+maxCountryCodeDigits
	if isCountryCode || strings.ContainsAny(text, "*%") {
		return rulePattern
	}
	return ""
}

// isWildcard reports whether text means "anything" in a glob, a regular expression or SQL.
func isWildcard(text string) bool {
	return text == "*" || text == "**" || text == ".*" || text == ".+" || text == "%"
}

// IsDomain reports whether text starts with a domain name and has no mailbox, like example.com, .example.com or
// https://example.com/.
func IsDomain(text string) bool {
	if strings.Contains(text, "@") {
		return false
	}

	text = strings.TrimPrefix(strings.TrimPrefix(text, "https://"), "http://")
	if end := strings.IndexAny(text, " ,;"); end >= 0 {
		text = text[:end]
	}

	labels := strings.Split(strings.Trim(text, "./"), ".")
	for _, label := range labels {
		if !isDomainLabel(label) {
			return false
		}
	}

	top := labels[len(labels)-1]
	isTopLevel := strings.HasPrefix(top, "xn--") || !strings.ContainsAny(top, "0123456789-")
	return len(labels) > 1 && isTopLevel && utf8.RuneCountInString(top) > 1
}
