package slack

import (
	"slices"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

const (
	postMessageDocs = "[chat.postMessage](https://docs.slack.dev/reference/methods/chat.postMessage)"
	webhookDocs     = "[webhooks](https://api.slack.com/changelog/2016-05-17-changes-to-errors-for-incoming-webhooks)"
	rateLimitDocs   = "[limits](https://docs.slack.dev/apis/web-api/rate-limits)"
)

// accepted and unreadable are synthetic codes, needed because Slack returns 200 for most errors.
const (
	codeAccepted   = "ok"
	codeUnreadable = "unreadable"
)

// responses is matched in order; the first matching row applies. docs/providers/slack.md shows the same table.
var responses = vendorapi.Responses{
	{
		Status:  "2xx",
		Codes:   codeAccepted,
		Outcome: vendorapi.Accepted,
		Why:     "`ts` becomes the `ProviderID`; a webhook has none",
		Source:  postMessageDocs,
	},
	{
		Status:  "2xx",
		Codes:   "ratelimited, rate_limited",
		Outcome: vendorapi.Throttled,
		Scope:   notifyq.ScopeRecipient,
		Why:     "too many messages",
		Source:  postMessageDocs,
	},
	{
		Status:  "2xx, 400",
		Codes:   "invalid_token, not_authed, invalid_auth, account_inactive, token_revoked, token_expired, not_allowed_token_type",
		Outcome: vendorapi.Misconfigured,
		Scope:   notifyq.ScopeProvider,
		Why:     "invalid token",
		Source:  postMessageDocs,
	},
	{
		Status:  "4xx",
		Codes:   "invalid_token, no_service, no_service_id, no_active_hooks, no_team, team_disabled",
		Outcome: vendorapi.Misconfigured,
		Scope:   notifyq.ScopeProvider,
		Why:     "the webhook or its workspace is disabled or does not exist",
		Source:  webhookDocs,
	},
	{
		Status:  "2xx",
		Codes:   "messages_tab_disabled, metadata_must_be_sent_from_app",
		Outcome: vendorapi.Misconfigured,
		Why:     "the app cannot send direct messages, or the token is not a bot token",
		Source:  postMessageDocs,
	},
	{
		Status:  "2xx",
		Codes:   "no_permission, missing_scope, access_denied, ekm_access_denied, team_access_not_granted, restricted_action, app_access_restricted",
		Outcome: vendorapi.Misconfigured,
		Why:     "missing permissions, possibly for some chats only",
		Source:  postMessageDocs,
	},
	{
		Status:  "2xx",
		Codes:   "accesslimited, enterprise_is_restricted, two_factor_setup_required, deprecated_endpoint, method_deprecated, unknown_method",
		Outcome: vendorapi.Misconfigured,
		Scope:   notifyq.ScopeProvider,
		Why:     "the workspace, network or URL does not allow the call",
		Source:  postMessageDocs,
	},
	{
		Status:  "2xx, 429",
		Codes:   "message_limit_exceeded",
		Outcome: vendorapi.Throttled,
		Scope:   notifyq.ScopeProvider,
		Why:     "the workspace's message limit is reached",
		Source:  postMessageDocs,
	},
	{
		Status:  "2xx",
		Codes:   "service_unavailable, team_added_to_org, org_login_required",
		Outcome: vendorapi.ServerError,
		Scope:   notifyq.ScopeProvider,
		Why:     "Slack is unavailable, or the workspace is being migrated",
		Source:  postMessageDocs,
	},
	{
		Status:  "2xx",
		Codes:   "request_timeout",
		Outcome: vendorapi.Retried,
		Why:     "the request was truncated",
		Source:  postMessageDocs,
	},
	{
		Status:  "2xx",
		Codes:   "internal_error, fatal_error, messaging_processing_failed",
		Outcome: vendorapi.Ambiguous,
		Why:     "the request may have partly succeeded",
		Source:  postMessageDocs,
	},
	{
		Status:  "2xx",
		Codes:   codeUnreadable,
		Outcome: vendorapi.Unreadable,
		Why:     "the message may have been posted",
		Source:  postMessageDocs,
	},
	{
		Status:   "2xx",
		Outcome:  vendorapi.Permanent,
		Why:      "invalid notification or Slack channel: `channel_not_found`, `not_in_channel`, `is_archived`",
		Source:   postMessageDocs,
		Suppress: vendorapi.Suppress{"is_archived": notifyq.SuppressionInvalid},
	},
	{
		Status:  "400",
		Codes:   "user_not_found",
		Outcome: vendorapi.Misconfigured,
		Why:     "the user to whom the webhook posts does not exist",
		Source:  webhookDocs,
	},
	{
		Status:  "401, 403, 410",
		Outcome: vendorapi.Misconfigured,
		Why:     "the webhook is not allowed to post, or its channel is archived",
		Source:  webhookDocs,
	},
	vendorapi.WrongURL,
	vendorapi.NotProcessed,
	{
		Status:  "429",
		Outcome: vendorapi.Throttled,
		Scope:   notifyq.ScopeRecipient,
		Why:     "too many messages",
		Source:  rateLimitDocs,
	},
	{Status: "4xx", Outcome: vendorapi.Permanent, Why: "invalid notification", Source: webhookDocs},
	{Status: "5xx", Outcome: vendorapi.Ambiguous, Why: "a retry may send a duplicate", Source: webhookDocs},
	vendorapi.NoHTTP,
}

// webhookResponses returns the table for an incoming webhook, which posts to one chat whatever the recipient is.
func webhookResponses() vendorapi.Responses {
	table := slices.Clone(responses)
	for i := range table {
		if table[i].Scope == notifyq.ScopeRecipient {
			table[i].Scope = notifyq.ScopeProvider
		}
	}
	return table
}
