package sendgrid

import (
	"encoding/json"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/retryafter"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

const (
	statuses     = "[errors](https://www.twilio.com/docs/sendgrid/api-reference/how-to-use-the-sendgrid-v3-api/errors)"
	responseDocs = "[responses](https://www.twilio.com/docs/sendgrid/api-reference/how-to-use-the-sendgrid-v3-api/responses)"
	rateLimits   = "[limits](https://www.twilio.com/docs/sendgrid/api-reference/how-to-use-the-sendgrid-v3-api/rate-limits)"
)

// responses is matched in order; the first matching row applies. docs/providers/sendgrid.md shows the same table.
var responses = vendorapi.Responses{
	{
		Status:  "2xx",
		Outcome: vendorapi.Accepted,
		Why:     "`X-Message-Id` becomes the `ProviderID`",
		Source:  "[send](https://www.twilio.com/docs/sendgrid/api-reference/mail-send/mail-send)",
	},
	{
		Status:  "401",
		Outcome: vendorapi.Misconfigured,
		Scope:   notifyq.ScopeProvider,
		Why:     "invalid key or no credit",
		Source:  responseDocs,
	},
	{
		Status:  "400, 403",
		Codes:   "account",
		Outcome: vendorapi.Misconfigured,
		Scope:   notifyq.ScopeProvider,
		Why:     "the account is over its quota or not allowed to send",
		Source:  statuses,
	},
	{
		Status:  "400",
		Codes:   "sender",
		Outcome: vendorapi.Misconfigured,
		Why:     "invalid or unverified sender",
		Source:  statuses,
	},
	{
		Status:  "403",
		Outcome: vendorapi.Misconfigured,
		Why:     "unverified sender, or blocked after repeated bad requests",
		Source:  responseDocs,
	},
	{
		Status:  "451",
		Outcome: vendorapi.Misconfigured,
		Scope:   notifyq.ScopeProvider,
		Why:     "data residency rules require another region",
		Source:  statuses,
	},
	vendorapi.WrongURL,
	vendorapi.NotProcessed,
	{
		Status:  "429",
		Outcome: vendorapi.Throttled,
		Scope:   notifyq.ScopeProvider,
		Why:     "rate-limited until `X-RateLimit-Reset`",
		Source:  rateLimits,
	},
	{Status: "4xx", Outcome: vendorapi.Permanent, Why: "invalid notification", Source: statuses},
	{
		Status:  "503",
		Outcome: vendorapi.ServerError,
		Scope:   notifyq.ScopeProvider,
		Why:     "the API is not available",
		Source:  responseDocs,
	},
	{Status: "5xx", Outcome: vendorapi.Ambiguous, Why: "a retry may send a duplicate", Source: statuses},
	vendorapi.NoHTTP,
}

var (
	senderMessage  = regexp.MustCompile(`(?i)\bfrom (email|address|object)\b|sender identity`)
	accountMessage = regexp.MustCompile(`(?i)credits exceeded|messaging limits|not authorized to send|wrong credentials|authorization grant`)
)

// parseResponse derives a code from the error message, because SendGrid has none.
func parseResponse(header http.Header, body []byte) (id, code string) {
	var found struct {
		Errors []struct{ Message, Field string }
	}
	_ = json.Unmarshal(body, &found) // a malformed body leaves the fields empty

	for _, e := range found.Errors {
		switch {
		case accountMessage.MatchString(e.Message):
			return "", "account"
		case strings.HasPrefix(e.Field, "from."), senderMessage.MatchString(e.Message):
			return "", "sender"
		}
	}

	return header.Get("X-Message-Id"), ""
}

// errorMessage adds the path of a nested field. A message such as "Does not contain a valid address." does not say which one.
func errorMessage(body []byte) string {
	var found struct{ Errors []struct{ Field string } }
	_ = json.Unmarshal(body, &found) // a malformed body leaves the fields empty

	text := vendorapi.ErrorMessage(body)
	if len(found.Errors) == 0 || !strings.Contains(found.Errors[0].Field, ".") {
		return text
	}
	return vendorapi.JoinMessages(text, "see "+found.Errors[0].Field)
}

// retryDelay returns Retry-After or, if the rate limit is exhausted, the time until it resets.
func retryDelay(header http.Header, now time.Time) time.Duration {
	if asked := retryafter.Of(header, now); asked > 0 || header.Get("X-RateLimit-Remaining") != "0" {
		return asked
	}

	reset, err := strconv.ParseInt(header.Get("X-RateLimit-Reset"), 10, 64)
	if err != nil {
		return 0
	}

	return min(max(time.Unix(reset, 0).Sub(now), 0), retryafter.Max)
}
