package telegram

import (
	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

const (
	requestDocs   = "[requests](https://core.telegram.org/bots/api#making-requests)"
	rateLimitDocs = "[limits](https://core.telegram.org/bots/faq#my-bot-is-hitting-limits-how-do-i-avoid-this)"
	errorDocs     = "[a list of errors](https://github.com/vrumger/telegram-errors)"
)

// responses is matched in order; the first matching row applies. docs/providers/telegram.md shows the same table.
var responses = vendorapi.Responses{
	{
		Status:  "2xx",
		Outcome: vendorapi.Accepted,
		Why:     "`message_id` becomes the `ProviderID`",
		Source:  "[sendMessage](https://core.telegram.org/bots/api#sendmessage)",
	},
	{
		Status:  "401",
		Outcome: vendorapi.Misconfigured,
		Scope:   notifyq.ScopeProvider,
		Why:     "invalid token; a malformed token returns 404",
		Source:  errorDocs,
	},
	{
		Status:  "4xx",
		Codes:   "logged_out, frozen",
		Outcome: vendorapi.Misconfigured,
		Scope:   notifyq.ScopeProvider,
		Why:     "the bot is logged out of this server, or frozen",
		Source:  errorDocs,
	},
	{
		Status:  "400",
		Codes:   "flood",
		Outcome: vendorapi.Throttled,
		Scope:   notifyq.ScopeRecipient,
		Why:     "too many messages",
		Source:  errorDocs,
	},
	{
		Status:  "403",
		Codes:   "blocked, kicked, not_started, not_member, deactivated, migrated, chat_not_found, forbidden",
		Outcome: vendorapi.Permanent,
		Why:     "the bot cannot write to the chat",
		Source:  errorDocs,
		Suppress: vendorapi.Suppress{
			"blocked":     notifyq.SuppressionStop,
			"kicked":      notifyq.SuppressionStop,
			"deactivated": notifyq.SuppressionInvalid,
		},
	},
	{
		Status:  "403",
		Outcome: vendorapi.Misconfigured,
		Why:     "a proxy or firewall blocked the request",
		Source:  "RFC 9110, 15.5.4",
	},
	vendorapi.WrongURL,
	vendorapi.NotProcessed,
	{
		Status:  "429",
		Outcome: vendorapi.Throttled,
		Scope:   notifyq.ScopeRecipient,
		Why:     "rate-limited for `retry_after` seconds",
		Source:  "[parameters](https://core.telegram.org/bots/api#responseparameters); " + rateLimitDocs,
	},
	{
		Status:  "4xx",
		Outcome: vendorapi.Permanent,
		Why:     "invalid notification or chat: `chat_not_found`, `migrated`",
		Source:  requestDocs + "; " + errorDocs,
	},
	{Status: "5xx", Outcome: vendorapi.Ambiguous, Why: "a retry may send a duplicate", Source: "RFC 9110, 15.6"},
	vendorapi.NoHTTP,
}
