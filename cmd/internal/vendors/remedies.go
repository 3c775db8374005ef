package vendors

import (
	"cmp"
	"errors"
	"regexp"
	"slices"
	"strings"

	"github.com/notifyq/notifyq"
)

// remedy is the advice for some of a provider's errors.
type remedy struct {
	// codes lists error codes, separated by spaces. Empty matches every error of the class.
	codes string

	text string

	// permanent selects permanent errors instead of misconfigured ones.
	permanent bool
}

var noAWSKeys = remedy{codes: noCode, text: "set AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, or give the worker a profile or a role"}

var awsKeys = remedy{
	codes: "IncompleteSignature IncompleteSignatureException InvalidSignatureException SignatureDoesNotMatch InvalidClientTokenId " +
		"UnrecognizedClientException ExpiredToken ExpiredTokenException InvalidToken",
	text: "check AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY; SMTP credentials do not work, and temporary keys need AWS_SESSION_TOKEN",
}

// remedies has a list for each kind of provider. The first match applies.
var remedies = map[string][]remedy{
	"smtp": {
		{
			codes: "5.7.139",
			text: "Microsoft 365 needs OAuth: set SMTP_TOKEN_URL, SMTP_TOKEN_SCOPE, SMTP_CLIENT_ID and SMTP_CLIENT_SECRET, " +
				"remove the password from SMTP_URL, and allow SMTP AUTH for its user",
		},
		{
			codes: "535 5.7.3 5.7.8",
			text:  "check the login in SMTP_URL; with OAuth, check SMTP_TOKEN_SCOPE and that the application may send as that user",
		},
		// These replies have no enhanced code, so they may concern the client.
		{
			codes:     "550 553 554",
			permanent: true,
			text:      "if the message is right, check the login in SMTP_URL, and that the server relays for this machine",
		},
	},
	"http": {{text: "check the user and password in PROVIDER_URL, and the gateway's account"}},
	"resend": {
		{
			codes: "401 missing_api_key invalid_api_key restricted_api_key suspended_api_key invalid_permission",
			text:  "RESEND_API_KEY must be a key (re_…) with sending access",
		},
		{codes: "daily_quota_exceeded monthly_quota_exceeded", text: "wait for the quota, or raise it in Resend"},
		{text: "verify the domain of RESEND_FROM in Resend, and check that RESEND_API_KEY may send from it"},
	},
	"postmark": {
		{codes: "10", text: "POSTMARK_TOKEN must be a server's API token, not the account's"},
		{codes: "300 400 401", text: "confirm the domain or the sender signature of POSTMARK_FROM in Postmark"},
		{codes: "1235 1236", text: "POSTMARK_STREAM must be the ID of one of the server's streams, such as outbound"},
		{text: "check that the account of POSTMARK_TOKEN is approved and may send"},
	},
	"sendgrid": {
		{
			codes: "400 403",
			text:  "verify SENDGRID_FROM under Sender Authentication, and give SENDGRID_API_KEY the Mail Send permission",
		},
		{text: "SENDGRID_API_KEY must be the whole key (SG.…) of an account with credit; an EU subuser needs SENDGRID_URL=https://api.eu.sendgrid.com"},
	},
	"mailgun": {
		{
			codes: "401 404",
			text:  "check MAILGUN_API_KEY and MAILGUN_DOMAIN; MAILGUN_URL must be https://api.eu.mailgun.net for an EU domain, and unset for a US one",
		},
		{text: "check MAILGUN_FROM, and that MAILGUN_DOMAIN is verified; a sandbox domain sends only to its authorized recipients"},
	},
	"ses": {
		noAWSKeys, awsKeys,
		{
			codes: "MessageRejected MailFromDomainNotVerifiedException",
			text:  "verify SES_FROM in the region SES_REGION; in the sandbox, verify the recipient too",
		},
		{
			codes: "NotFoundException BadRequestException ConfigurationSetDoesNotExist",
			text:  "SES_CONFIGURATION_SET and any template must exist in the region SES_REGION",
		},
		{text: "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, a profile or a role must allow ses:SendEmail and ses:SendRawEmail"},
	},
	"sns": {
		noAWSKeys, awsKeys,
		{
			codes: "InvalidParameter UserError",
			text:  "SNS_FROM must be one of the account's numbers or sender IDs in the region SNS_REGION",
		},
		{text: "AWS_ACCESS_KEY_ID and AWS_SECRET_ACCESS_KEY, a profile or a role must allow sns:Publish"},
	},
	"twilio": {
		{
			codes: "401 20003 20008",
			text:  "TWILIO_SECRET must be the live auth token of TWILIO_ACCOUNT_SID, or the secret of TWILIO_API_KEY_SID if that is set",
		},
		{codes: "21609", text: "TWILIO_STATUS_URL, or else PUBLIC_URL, must be a public URL"},
		{codes: "572006", text: "upgrade the account of TWILIO_ACCOUNT_SID; a trial cannot send your own text"},
		{
			codes: "21408 21608 572002",
			text:  "enable the country in Twilio's geo permissions; a trial account sends only to verified numbers",
		},
		{text: "check that the account is active, and that TWILIO_FROM is one of its senders; a number begins with + and the country code"},
	},
	"vonage": {
		{
			codes: "4 401",
			text:  "check VONAGE_API_KEY and VONAGE_API_SECRET; the key is the shorter one, and the signature secret does not work",
		},
		{codes: "15", text: "VONAGE_FROM must be one of the account's numbers, or a sender ID in a country that allows it"},
		{codes: "29", text: "add the recipient to the trial account's test numbers, or add credit"},
		{text: "check the account's balance, VONAGE_API_KEY, VONAGE_API_SECRET, VONAGE_FROM and VONAGE_STATUS_URL"},
	},
	"fcm": {
		{codes: "SENDER_ID_MISMATCH", text: "FCM_SERVICE_ACCOUNT and FCM_PROJECT_ID must belong to the app's Firebase project"},
		{
			codes: "THIRD_PARTY_AUTH_ERROR APNS_AUTH_ERROR",
			text:  "upload the APNs key or the Web Push key in the Firebase project's settings",
		},
		{
			codes: "PERMISSION_DENIED SERVICE_DISABLED CONSUMER_INVALID RESOURCE_PROJECT_INVALID",
			text:  "check FCM_PROJECT_ID, enable the Firebase Cloud Messaging API in that project, and allow FCM_SERVICE_ACCOUNT to use it",
		},
		{
			codes: noCode,
			text:  "set FCM_SERVICE_ACCOUNT to a service account's key file, and check that the worker can reach Google",
		},
		{text: "FCM_SERVICE_ACCOUNT must have a key that has not been deleted; also check the clock"},
	},
	"apns": {
		{
			codes: "BadDeviceToken BadEnvironmentKeyInToken BadEnvironmentKeyIdInToken",
			text:  "APNS_URL must be https://api.sandbox.push.apple.com for a development build, and unset for TestFlight and the App Store; APNS_KEY must allow that environment",
		},
		{
			codes: "BadTopic TopicDisallowed DeviceTokenNotForTopic InvalidPushType",
			text:  "APNS_TOPIC must be the app's bundle ID without the team ID, followed by .voip if APNS_TYPE is voip",
		},
		{text: "APNS_KEY_ID must be the ID in the name of APNS_KEY's file, and APNS_TEAM_ID the team that owns it"},
	},
	"webpush": {
		{text: "WEBPUSH_KEY must be the private half of the key with which the browser subscribed, and WEBPUSH_SUBJECT a public address"},
		{
			codes:     noCode,
			permanent: true,
			text:      "if the push service has a private address, add its range to WEBPUSH_ALLOW_CIDRS",
		},
	},
	"slack": {
		{
			codes:     "not_in_channel channel_not_found",
			permanent: true,
			text:      "use the channel's ID, and invite the bot of SLACK_TOKEN to the channel",
		},
		{codes: "unknown_method", text: "SLACK_URL must end in /api"},
		{text: "SLACK_TOKEN must be the app's Bot User OAuth Token (xoxb-…) with the chat:write scope; reinstall the app after adding a scope"},
	},
	"chatwebhook": {
		{text: "the payload's subscription.url must be the webhook's whole URL; CHATWEBHOOK_ALLOW_CIDRS is needed only for a private server"},
		{
			codes:     noCode,
			permanent: true,
			text:      "if the chat server has a private address, add its range to CHATWEBHOOK_ALLOW_CIDRS",
		},
	},
	"telegram": {
		{
			codes:     "chat_not_found not_started not_member",
			permanent: true,
			text:      "use the chat's numeric ID; the user must first start the bot of TELEGRAM_TOKEN, or add it to the group",
		},
		{text: "TELEGRAM_TOKEN must be the bot's current token from @BotFather"},
	},
}

// noCode stands for an error without a code in remedy.codes.
const noCode = "-"

func (r remedy) matches(err error) bool {
	code := cmp.Or(notifyq.CodeOf(err), noCode)
	if r.codes != "" && !slices.Contains(strings.Fields(r.codes), code) {
		return false
	}
	if r.permanent {
		return notifyq.IsPermanent(err)
	}

	// Outside a cloud, missing credentials look like an unreachable metadata service.
	mayLackCredentials := r.codes == noCode && notifyq.IsUnavailable(err)
	return notifyq.IsMisconfigured(err) || mayLackCredentials
}

// settingsInURL has the settings that are part of a provider's URL, besides its URL setting.
var settingsInURL = Values{"ses": "SES_REGION", "sns": "SNS_REGION", "twilio": "TWILIO_ACCOUNT_SID", "fcm": "FCM_PROJECT_ID"}

// Remedy returns advice that names the settings behind a failed delivery, or "". The provider may have a label.
func Remedy(provider string, err error) string {
	kind := kindOf(provider)
	code := notifyq.CodeOf(err)

	// Some errors suggest a wrong URL. One with a code is a response from the wrong server, and one without may also be a fault
	// of the network.
	var endpoint interface{ MayBeWrongURL() bool }
	if errors.As(err, &endpoint) && hasURLSetting(kind) {
		if code != "" {
			return withLabelPrefix(provider, wrongURLAdvice(kind))
		}

		names := urlSetting(kind)
		if region := settingsInURL[kind]; strings.HasSuffix(region, "_REGION") {
			names = region + ", " + names
		}

		return withLabelPrefix(provider, "check "+names+" and the network; a proxy needs PROVIDER_PROXY_URL, and a private CA needs SSL_CERT_FILE")
	}

	for _, r := range remedies[kind] {
		if r.matches(err) && (endpoint == nil || r.permanent) {
			return withLabelPrefix(provider, r.text)
		}
	}
	return ""
}

// Unconfirmed returns advice if a provider's receipt does not show that a message is on its way, and "" otherwise.
func Unconfirmed(provider string, receipt notifyq.Receipt) string {
	kind := kindOf(provider)
	v := Find(kind)
	switch {
	case kind == "http" && receipt.Warning != "": // a gateway need not return an ID
		return withLabelPrefix(provider, wrongURLAdvice(kind))
	case v == nil || !hasURLSetting(kind):
		return ""
	case receipt.ProviderID == "":
		return withLabelPrefix(provider, "the response has no message ID; "+wrongURLAdvice(kind))
	}

	return ""
}

func urlSetting(kind string) string {
	if kind == "http" {
		return "PROVIDER_URL"
	}
	return strings.ToUpper(kind) + "_URL"
}

// hasURLSetting is false for a provider that takes its URL from each job.
func hasURLSetting(kind string) bool {
	v := Find(kind)
	if v == nil { // the HTTP gateway
		return true
	}
	return slices.ContainsFunc(v.Settings, func(s Setting) bool { return s.Name == urlSetting(kind) })
}

// wrongURLAdvice is the advice for a response that did not come from the provider's API.
func wrongURLAdvice(kind string) string {
	name := urlSetting(kind)
	v := Find(kind)
	if v == nil {
		return name + " must be the gateway's endpoint, with its scheme and its whole path"
	}

	i := slices.IndexFunc(v.Settings, func(s Setting) bool { return s.Name == name })
	text := name + " must be unset, or a base URL such as " + v.Settings[i].Example
	if other := settingsInURL[kind]; other != "" {
		text += "; also check " + other
	}
	return text
}

func kindOf(provider string) string { return provider[strings.LastIndexByte(provider, '_')+1:] }

// withLabelPrefix gives the settings in text the prefix of the provider's label, if it has one.
func withLabelPrefix(provider, text string) string {
	label, kind, ok := strings.Cut(strings.ToUpper(provider), "_")
	if !ok {
		return text
	}
	own := regexp.MustCompile(`\b((` + regexp.QuoteMeta(kind) + `|AWS)_[A-Z_]+|PROVIDER_URL)\b`)
	return own.ReplaceAllString(text, label+"_$0")
}
