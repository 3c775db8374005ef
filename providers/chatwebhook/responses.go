package chatwebhook

import (
	"bytes"
	"encoding/json"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/lazyregexp"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

const (
	discordDocs = "[Discord](https://discord.com/developers/docs/topics/opcodes-and-status-codes)"
	slackDocs   = "[Slack](https://docs.slack.dev/messaging/sending-messages-using-incoming-webhooks)"

	// codeFailed is the code of a 2xx whose body says that the request did not succeed.
	codeFailed = "failed"
	// deletedCodes has the codes of Discord, Slack and Teams for a webhook that no longer exists.
	deletedCodes  = "10015, no_service, WorkflowNotFound"
	disabledCodes = "no_active_hooks, WorkflowTriggerIsNotEnabled"

	maxDiscordCode    = 999_999
	maxSlackCodeBytes = 64
)

var suppressAsInvalid = vendorapi.Suppress{vendorapi.AnyCode: notifyq.SuppressionInvalid}

// responses is matched in order; the first matching row applies. docs/providers/chatwebhook.md shows the same table.
var responses = withRecipientScope(vendorapi.Responses{
	{
		Status:  "2xx",
		Codes:   codeFailed,
		Outcome: vendorapi.Permanent,
		Why:     "`success` or `ok` is false",
		Source:  "Rocket.Chat",
	},
	{
		Status:  "2xx",
		Outcome: vendorapi.Accepted,
		Why:     "Teams runs its workflow only afterwards",
		Source:  "RFC 9110, 15.3",
	},
	{
		Status:   "404",
		Codes:    deletedCodes,
		Outcome:  vendorapi.Permanent,
		Suppress: suppressAsInvalid,
		Why:      "deleted; suppresses the webhook",
		Source:   discordDocs + "; " + slackDocs,
	},
	{
		Status:   "410",
		Outcome:  vendorapi.Permanent,
		Suppress: suppressAsInvalid,
		Why:      "gone or archived; suppresses the webhook",
		Source:   "RFC 9110, 15.5.11",
	},
	{Status: "4xx", Codes: disabledCodes, Outcome: vendorapi.Misconfigured, Why: "turned off", Source: slackDocs},
	{
		Status:  "3xx, 401, 402, 403, 404, 405, 407",
		Outcome: vendorapi.Misconfigured,
		Why:     "the URL is wrong or revoked",
		Source:  "RFC 9110, 15.4, 15.5",
	},
	vendorapi.NotProcessed,
	{Status: "420, 429", Outcome: vendorapi.Throttled, Why: "too many messages", Source: "RFC 6585, 4"},
	{
		Status:  "400",
		Codes:   "220001",
		Outcome: vendorapi.Permanent,
		Why:     "a forum needs `thread_name` in `chatwebhook`",
		Source:  discordDocs,
	},
	{Status: "4xx", Outcome: vendorapi.Permanent, Why: "invalid message", Source: "RFC 9110, 15.5"},
	{Status: "503", Outcome: vendorapi.ServerError, Why: "unavailable", Source: "RFC 9110, 15.6.4"},
	{
		Status:  vendorapi.Others,
		Outcome: vendorapi.Ambiguous,
		Why:     "the message may have been posted",
		Source:  "RFC 9110, 15.6",
	},
})

func withRecipientScope(table vendorapi.Responses) vendorapi.Responses {
	for i := range table {
		table[i].Scope = notifyq.ScopeRecipient
	}
	return table
}

var (
	knownCodes = strings.Split(deletedCodes+", "+disabledCodes+", invalid_payload, invalid_blocks, invalid_token, no_text, action_prohibited, "+
		"channel_is_archived, channel_not_found, team_disabled, no_team", ", ")
	snowflake = lazyregexp.New(`^[0-9]{17,20}$`)
)

// parseResponse recognizes only known codes and numbers, so that a response cannot write text, such as its URL, into the job.
func parseResponse(_ http.Header, body []byte) (id, code string) {
	var found struct {
		ID      string
		Code    int                   // Discord
		Error   struct{ Code string } // Teams
		OK      *bool
		Success *bool
	}
	_ = json.Unmarshal(body, &found) // it skips the members of other types

	head := body[:min(len(body), maxSlackCodeBytes)]
	word := string(bytes.TrimSpace(head))

	switch {
	case slices.Contains(knownCodes, word): // Slack
		return "", word
	case slices.Contains(knownCodes, found.Error.Code):
		return "", found.Error.Code
	case found.OK != nil && !*found.OK, found.Success != nil && !*found.Success:
		return "", codeFailed
	case found.Code > 0 && found.Code <= maxDiscordCode:
		return "", strconv.Itoa(found.Code)
	case snowflake.MatchString(found.ID):
		return found.ID, ""
	}

	return "", ""
}

// retryAfter reads Discord's delay, which is more precise than its header.
func retryAfter(body []byte) time.Duration {
	var found struct {
		Seconds float64 `json:"retry_after"`
	}
	_ = json.Unmarshal(body, &found) // a malformed body leaves the fields empty

	const maxDelay = 24 * time.Hour
	seconds := min(max(found.Seconds, 0), maxDelay.Seconds())
	return time.Duration(seconds * float64(time.Second))
}
