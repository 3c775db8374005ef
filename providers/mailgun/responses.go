package mailgun

import (
	"encoding/json"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

const (
	responseCodeDocs = "[response codes](https://documentation.mailgun.com/docs/mailgun/quickstart-guide/responses)"
	messageDocs      = "[messages](https://documentation.mailgun.com/docs/mailgun/api-reference/send/mailgun/messages)"
)

// responses is matched in order; the first matching row applies. docs/providers/mailgun.md shows the same table.
var responses = vendorapi.Responses{
	{Status: "2xx", Outcome: vendorapi.Accepted, Why: "`id` becomes the `ProviderID`", Source: messageDocs},
	{
		Status:  "4xx",
		Codes:   "limit",
		Outcome: vendorapi.Throttled,
		Scope:   notifyq.ScopeProvider,
		Why:     "a sending limit is reached; the message says when to retry",
		Source:  "[a report](https://github.com/mailgun/mailgun-java/issues/50)",
	},
	{
		Status:  "400",
		Codes:   "account, sender",
		Outcome: vendorapi.Misconfigured,
		Why:     "the account or domain is not allowed to send, or the sender is invalid",
		Source:  responseCodeDocs,
	},
	{Status: "401", Outcome: vendorapi.Misconfigured, Scope: notifyq.ScopeProvider, Why: "invalid key", Source: responseCodeDocs},
	{
		Status:  "402, 403",
		Outcome: vendorapi.Misconfigured,
		Why:     "account problem, unverified domain, or a recipient that a sandbox does not allow",
		Source:  responseCodeDocs + "; RFC 9110, 15.5.3",
	},
	{
		Status:  "404",
		Outcome: vendorapi.Misconfigured,
		Why:     "the domain is unknown, was only just added, or is in the other region",
		Source:  responseCodeDocs,
	},
	vendorapi.WrongURL,
	vendorapi.NotProcessed,
	{
		Status:  "420, 429",
		Outcome: vendorapi.Throttled,
		Scope:   notifyq.ScopeProvider,
		Why:     "rate-limited until `X-RateLimit-Reset`",
		Source:  responseCodeDocs,
	},
	{Status: "4xx", Outcome: vendorapi.Permanent, Why: "invalid notification", Source: responseCodeDocs},
	{
		Status:  "5xx",
		Outcome: vendorapi.Ambiguous,
		Why:     "a retry may send a duplicate; emails have been delivered despite a 5xx",
		Source:  responseCodeDocs + "; [a report](https://feedback.mailgun.com/users/921341509-marketsmart)",
	},
	vendorapi.NoHTTP,
}

var (
	limitMessage = regexp.MustCompile(`(?i)(recipient|request|rate|bytes)s?[a-z-]* limit( \(\d+\))? exceeded|` +
		`try again (after|later)|enabled in \d+ seconds|on probation`)
	senderMessage  = regexp.MustCompile(`(?i)^'?from'? parameter`)
	accountMessage = regexp.MustCompile(`(?i)not allowed to send|test purposes only|activate your|business verification|domain not found|` +
		`(account|domain)\b.* (disabled|suspended|unverified)`)

	waitSeconds = regexp.MustCompile(`(?i)(?:try again after|enabled in) (\d{1,9}) seconds`)
	waitDate    = regexp.MustCompile(`(?i)try again after (\w{3}, \d\d? \w{3} \d{4} [\d:]{8}) (?:UTC|GMT)`)
)

// parseResponse derives a code from the error message, because Mailgun has none.
func parseResponse(_ http.Header, body []byte) (id, code string) {
	var found struct{ ID string }
	_ = json.Unmarshal(body, &found) // a malformed body leaves the fields empty

	if found.ID != "" {
		return strings.Trim(found.ID, "<>"), ""
	}

	text := vendorapi.ErrorMessage(body)
	switch {
	case limitMessage.MatchString(text):
		code = "limit"
	case senderMessage.MatchString(text):
		code = "sender"
	case accountMessage.MatchString(text):
		code = "account"
	}
	return "", code
}

// waitInBody returns the delay that an error message names, or 0.
func waitInBody(body []byte, now time.Time) time.Duration {
	if match := waitSeconds.FindSubmatch(body); match != nil {
		seconds, _ := strconv.Atoi(string(match[1]))
		return time.Duration(seconds) * time.Second
	}

	if match := waitDate.FindSubmatch(body); match != nil {
		if until, err := time.Parse("Mon, 2 Jan 2006 15:04:05", string(match[1])); err == nil {
			return max(until.Sub(now), 0)
		}
	}
	return 0
}
