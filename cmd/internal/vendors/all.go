package vendors

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"sync"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/lazyregexp"
	"github.com/notifyq/notifyq/internal/wire/httpclient"
	"github.com/notifyq/notifyq/providers/apns"
	"github.com/notifyq/notifyq/providers/chatwebhook"
	"github.com/notifyq/notifyq/providers/fcm"
	"github.com/notifyq/notifyq/providers/mailgun"
	"github.com/notifyq/notifyq/providers/postmark"
	"github.com/notifyq/notifyq/providers/resend"
	"github.com/notifyq/notifyq/providers/sendgrid"
	"github.com/notifyq/notifyq/providers/ses"
	"github.com/notifyq/notifyq/providers/slack"
	"github.com/notifyq/notifyq/providers/sns"
	"github.com/notifyq/notifyq/providers/telegram"
	"github.com/notifyq/notifyq/providers/twilio"
	"github.com/notifyq/notifyq/providers/vonage"
	"github.com/notifyq/notifyq/providers/webpush"
)

const (
	exampleSender = "Shop <no-reply@shop.example>"
	channelChat   = notifyq.Channel("CHAT") // must be added to CHANNELS
)

// All is every vendor, in the order of the help. To add one, add an entry.
func All() []Vendor { return slices.Clone(catalog()) }

// catalog is built once, because loading the settings looks up a vendor for many of them.
var catalog = sync.OnceValue(func() []Vendor {
	return slices.Concat(emailVendors(), smsVendors(), pushVendors(), chatVendors())
})

func emailVendors() []Vendor {
	return []Vendor{
		{
			Name:         "resend",
			Channel:      notifyq.ChannelEmail,
			Payload:      resend.Check,
			Notification: resend.CheckRecipient,
			Settings: []Setting{
				{
					Name:    "RESEND_API_KEY",
					Meaning: "Resend API key with sending access",
					Example: "re_0123456789",
					Secret:  true,
				},
				{Name: "RESEND_FROM", Meaning: "sender address, on a verified domain", Example: exampleSender},
				batchSizeSetting("RESEND_BATCH_SIZE", 100),
				endpointSetting("RESEND_URL", resend.DefaultURL),
			},
			New: func(set Values, env Env) (notifyq.Provider, error) {
				return resend.New(resend.Config{
					Key:       set["RESEND_API_KEY"],
					From:      set["RESEND_FROM"],
					URL:       set["RESEND_URL"],
					BatchSize: set.number("RESEND_BATCH_SIZE"),
					Transport: env.Transport,
					Senders:   env.Senders,
				})
			},
		},
		{
			Name:         "postmark",
			Channel:      notifyq.ChannelEmail,
			Payload:      postmark.Check,
			Notification: postmark.CheckRecipient,
			Settings: []Setting{
				{
					Name:    "POSTMARK_TOKEN",
					Meaning: "Postmark server API token",
					Example: "01234567-89ab-cdef-0123-456789abcdef",
					Secret:  true,
				},
				{
					Name:    "POSTMARK_FROM",
					Meaning: "sender address, with a confirmed domain or sender signature",
					Example: exampleSender,
				},
				{
					Name:     "POSTMARK_STREAM",
					Meaning:  "message stream ID",
					Example:  "outbound",
					Optional: true,
					Check:    checkIdentifier,
				},
				batchSizeSetting("POSTMARK_BATCH_SIZE", 500),
				endpointSetting("POSTMARK_URL", postmark.DefaultURL),
			},
			New: func(set Values, env Env) (notifyq.Provider, error) {
				return postmark.New(postmark.Config{
					Token:     set["POSTMARK_TOKEN"],
					From:      set["POSTMARK_FROM"],
					Stream:    set["POSTMARK_STREAM"],
					URL:       set["POSTMARK_URL"],
					BatchSize: set.number("POSTMARK_BATCH_SIZE"),
					Transport: env.Transport,
					Senders:   env.Senders,
				})
			},
		},
		{
			Name:    "sendgrid",
			Channel: notifyq.ChannelEmail,
			Payload: sendgrid.Check,
			Settings: []Setting{
				{
					Name:    "SENDGRID_API_KEY",
					Meaning: "SendGrid API key with permission to send mail",
					Example: "SG.0123456789",
					Secret:  true,
				},
				{Name: "SENDGRID_FROM", Meaning: "verified sender address", Example: exampleSender},
				endpointSetting("SENDGRID_URL", "https://api.eu.sendgrid.com"),
			},
			New: func(set Values, env Env) (notifyq.Provider, error) {
				return sendgrid.New(sendgrid.Config{
					Key:       set["SENDGRID_API_KEY"],
					From:      set["SENDGRID_FROM"],
					URL:       set["SENDGRID_URL"],
					Transport: env.Transport,
					Senders:   env.Senders,
				})
			},
		},
		{
			Name:    "mailgun",
			Channel: notifyq.ChannelEmail,
			Payload: mailgun.Check,
			Settings: []Setting{
				{
					Name:    "MAILGUN_API_KEY",
					Meaning: "Mailgun account API key or domain sending key",
					Example: "key-0123456789",
					Secret:  true,
				},
				{Name: "MAILGUN_DOMAIN", Meaning: "sending domain", Example: "mg.shop.example"},
				{Name: "MAILGUN_FROM", Meaning: "sender address", Example: exampleSender},
				endpointSetting("MAILGUN_URL", "https://api.eu.mailgun.net"),
			},
			New: func(set Values, env Env) (notifyq.Provider, error) {
				return mailgun.New(mailgun.Config{
					Key:       set["MAILGUN_API_KEY"],
					Domain:    set["MAILGUN_DOMAIN"],
					From:      set["MAILGUN_FROM"],
					URL:       set["MAILGUN_URL"],
					Transport: env.Transport,
					Senders:   env.Senders,
				})
			},
		},
		amazonSES(),
	}
}

func amazonSES() Vendor {
	return Vendor{
		Name:         "ses",
		Channel:      notifyq.ChannelEmail,
		Payload:      ses.Check,
		Notification: ses.CheckRecipient,
		Settings: append([]Setting{
			{Name: "SES_REGION", Meaning: "AWS region in which the sender is verified", Example: "eu-central-1"},
			{Name: "SES_FROM", Meaning: "verified sender address", Example: exampleSender},
			{
				Name:     "SES_CONFIGURATION_SET",
				Meaning:  "configuration set that publishes delivery reports",
				Example:  "shop",
				Optional: true,
				Check:    checkIdentifier,
			},
			endpointSetting("SES_URL", "https://email.eu-central-1.amazonaws.com"),
		}, awsSettings()...),
		New: func(set Values, env Env) (notifyq.Provider, error) {
			return ses.New(ses.Config{
				Region:           set["SES_REGION"],
				From:             set["SES_FROM"],
				ConfigurationSet: set["SES_CONFIGURATION_SET"],
				URL:              set["SES_URL"],
				Credentials:      set.awsCredentials(),
				Transport:        env.Transport,
				Senders:          env.Senders,
			})
		},
	}
}

func smsVendors() []Vendor {
	return []Vendor{
		{
			Name:    "sns",
			Channel: notifyq.ChannelSMS,
			Payload: sns.Check,
			Settings: append([]Setting{
				{Name: "SNS_REGION", Meaning: "AWS region with SMS support", Example: "eu-central-1"},
				{
					Name:     "SNS_FROM",
					Meaning:  "sender: one of the account's phone numbers, or an alphanumeric sender ID",
					Example:  "MyShop",
					Optional: true,
				},
				{
					Name:     "SNS_TYPE",
					Meaning:  "message type: Transactional or Promotional",
					Example:  sns.Transactional,
					Optional: true,
				},
				endpointSetting("SNS_URL", "https://sns.eu-central-1.amazonaws.com"),
			}, awsSettings()...),
			New: func(set Values, env Env) (notifyq.Provider, error) {
				return sns.New(sns.Config{
					Region:      set["SNS_REGION"],
					From:        set["SNS_FROM"],
					Type:        set["SNS_TYPE"],
					URL:         set["SNS_URL"],
					Credentials: set.awsCredentials(),
					Transport:   env.Transport,
				})
			},
		},
		{
			Name:    "twilio",
			Channel: notifyq.ChannelSMS,
			Payload: twilio.Check,
			Settings: []Setting{
				{
					Name:    "TWILIO_ACCOUNT_SID",
					Meaning: "Twilio account SID",
					Example: "AC0123456789abcdef0123456789abcdef",
				},
				{
					Name:     "TWILIO_API_KEY_SID",
					Meaning:  "API key SID; if unset, TWILIO_SECRET must be the account's auth token",
					Example:  "SK0123456789abcdef0123456789abcdef",
					Optional: true,
				},
				{
					Name:    "TWILIO_SECRET",
					Meaning: "API key secret, or the account's auth token",
					Example: "0123456789abcdef",
					Secret:  true,
				},
				{
					Name:    "TWILIO_FROM",
					Meaning: "sender: a phone number, short code, sender ID or messaging service SID",
					Example: "+15550100",
				},
				{
					Name:     "TWILIO_STATUS_URL",
					Meaning:  "URL that receives Twilio's status callbacks; with REPORTS_TWILIO_TOKEN, it defaults to notifyq-api",
					Example:  "https://shop.example/twilio",
					Optional: true,
					Secret:   true,
				},
				endpointSetting("TWILIO_URL", twilio.DefaultURL),
			},
			New: func(set Values, env Env) (notifyq.Provider, error) {
				return twilio.New(twilio.Config{
					Account:   set["TWILIO_ACCOUNT_SID"],
					KeySID:    set["TWILIO_API_KEY_SID"],
					Secret:    set["TWILIO_SECRET"],
					From:      set["TWILIO_FROM"],
					StatusURL: cmp.Or(set["TWILIO_STATUS_URL"], env.TwilioStatusURL),
					URL:       set["TWILIO_URL"],
					Transport: env.Transport,
				})
			},
		},
		{
			Name:    "vonage",
			Channel: notifyq.ChannelSMS,
			Payload: vonage.Check,
			Settings: []Setting{
				{Name: "VONAGE_API_KEY", Meaning: "Vonage API key", Example: "01234567", Secret: true},
				{Name: "VONAGE_API_SECRET", Meaning: "Vonage API secret", Example: "0123456789abcdef", Secret: true},
				{
					Name:    "VONAGE_FROM",
					Meaning: "sender: one of the account's phone numbers, or an alphanumeric sender ID",
					Example: "MyShop",
				},
				{
					Name:     "VONAGE_STATUS_URL",
					Meaning:  "URL that receives delivery reports instead of the account's webhook",
					Example:  "https://shop.example/reports/vonage",
					Optional: true,
					Secret:   true,
				},
				endpointSetting("VONAGE_URL", vonage.DefaultURL),
			},
			New: func(set Values, env Env) (notifyq.Provider, error) {
				return vonage.New(vonage.Config{
					Key:       set["VONAGE_API_KEY"],
					Secret:    set["VONAGE_API_SECRET"],
					From:      set["VONAGE_FROM"],
					URL:       set["VONAGE_URL"],
					StatusURL: set["VONAGE_STATUS_URL"],
					Transport: env.Transport,
				})
			},
		},
	}
}

func pushVendors() []Vendor {
	return []Vendor{
		{
			Name:    "fcm",
			Channel: notifyq.ChannelPush,
			Payload: fcm.Check,
			Settings: []Setting{
				{
					Name:     "FCM_SERVICE_ACCOUNT",
					Meaning:  "path or contents of a service account's JSON key file; if unset, Application Default Credentials are used",
					Example:  "/run/secrets/service-account.json",
					Sample:   sampleAccount,
					Optional: true,
					Secret:   true,
					Open:     fileOrContents("{", fixJSON),
				},
				{
					Name:     "FCM_PROJECT_ID",
					Meaning:  "Firebase project; defaults to the project of the credentials",
					Example:  "shop-1234",
					Optional: true,
				},
				endpointSetting("FCM_URL", fcm.DefaultURL),
			},
			New: func(set Values, env Env) (notifyq.Provider, error) {
				return fcm.New(fcm.Config{
					ServiceAccount: set["FCM_SERVICE_ACCOUNT"],
					ProjectID:      set["FCM_PROJECT_ID"],
					URL:            set["FCM_URL"],
					Transport:      env.Transport,
				})
			},
		},
		{
			Name:      "apns",
			Channel:   notifyq.ChannelPush,
			Payload:   apns.Check,
			Recipient: apns.DeviceToken,
			Settings: []Setting{
				{
					Name:    "APNS_KEY",
					Meaning: "path or contents of the APNs signing key (.p8 file)",
					Example: "/run/secrets/AuthKey_ABC123DEFG.p8",
					Sample:  sampleKey,
					Secret:  true,
					Open:    fileOrContents("-----BEGIN", strings.TrimSpace),
				},
				{Name: "APNS_KEY_ID", Meaning: "key ID, as shown in the name of the .p8 file", Example: "ABC123DEFG"},
				{Name: "APNS_TEAM_ID", Meaning: "Apple Developer team ID", Example: "DEF123GHIJ"},
				{Name: "APNS_TOPIC", Meaning: "bundle ID of the app", Example: "example.shop.app"},
				{
					Name:     "APNS_TYPE",
					Meaning:  "push type: alert, background or voip; if unset, background for silent messages and alert otherwise",
					Example:  apns.Alert,
					Optional: true,
				},
				{
					Name:     "APNS_URL",
					Meaning:  "overrides the APNs URL; use the sandbox URL for development builds",
					Example:  apns.SandboxURL,
					Optional: true,
					Secret:   true,
				},
			},
			New: func(set Values, env Env) (notifyq.Provider, error) {
				return apns.New(apns.Config{
					Key:       set["APNS_KEY"],
					KeyID:     set["APNS_KEY_ID"],
					TeamID:    set["APNS_TEAM_ID"],
					Topic:     set["APNS_TOPIC"],
					Type:      set["APNS_TYPE"],
					URL:       set["APNS_URL"],
					Transport: env.Transport,
				})
			},
		},
		{
			Name:         "webpush",
			Channel:      notifyq.ChannelPush,
			Payload:      webpush.Check,
			Notification: webpush.CheckEndpoint,
			Settings: []Setting{
				{
					Name:    "WEBPUSH_KEY",
					Meaning: "VAPID private key, as generated by npx web-push generate-vapid-keys",
					Example: "yfWPiYE-n46HLnH0…",
					Sample:  sampleVAPID,
					Secret:  true,
				},
				{
					Name:    "WEBPUSH_SUBJECT",
					Meaning: "your contact address for push services: a mailto: or https: URL",
					Example: "mailto:ops@shop.example",
				},
				{ // There is no URL setting, because each subscription names its push service.
					Name:     "WEBPUSH_ALLOW_CIDRS",
					Meaning:  "private CIDR ranges in which push endpoints are allowed",
					Example:  "10.0.0.0/8,fd00::/8",
					Optional: true,
				},
			},
			New: func(set Values, env Env) (notifyq.Provider, error) {
				allowed, err := set.networks("WEBPUSH_ALLOW_CIDRS")
				if err != nil {
					return nil, err
				}

				return webpush.New(webpush.Config{
					Key:        set["WEBPUSH_KEY"],
					Subject:    set["WEBPUSH_SUBJECT"],
					AllowCIDRs: allowed,
					BlockCIDRs: env.BlockCIDRs,
					Transport:  env.Transport,
				})
			},
		},
	}
}

func chatVendors() []Vendor {
	return []Vendor{
		{
			Name:    "slack",
			Channel: channelChat,
			Payload: slack.Check,
			Settings: []Setting{
				{
					Name:    "SLACK_TOKEN",
					Meaning: "Slack bot token with the chat:write scope",
					Example: "xoxb-0123456789",
					Secret:  true,
				},
				endpointSetting("SLACK_URL", slack.DefaultURL),
			},
			New: func(set Values, env Env) (notifyq.Provider, error) {
				return slack.New(slack.Config{
					Token:     set["SLACK_TOKEN"],
					URL:       set["SLACK_URL"],
					Transport: env.Transport,
				})
			},
		},
		{
			Name:    "telegram",
			Channel: channelChat,
			Payload: telegram.Check,
			Settings: []Setting{
				{
					Name:    "TELEGRAM_TOKEN",
					Meaning: "Telegram bot token",
					Example: "123456:ABC-DEF0123456789",
					Secret:  true,
				},
				endpointSetting("TELEGRAM_URL", telegram.DefaultURL),
			},
			New: func(set Values, env Env) (notifyq.Provider, error) {
				return telegram.New(telegram.Config{
					Token:     set["TELEGRAM_TOKEN"],
					URL:       set["TELEGRAM_URL"],
					Transport: env.Transport,
				})
			},
		},
		{
			Name:    "chatwebhook",
			Channel: channelChat,
			Payload: chatwebhook.Check,
			Settings: []Setting{
				{
					Name:     "CHATWEBHOOK_ALLOW_CIDRS",
					Meaning:  "private CIDR ranges in which chats' webhooks are allowed",
					Example:  "10.0.0.0/8",
					Optional: true,
				},
			},
			New: func(set Values, env Env) (notifyq.Provider, error) {
				allowed, err := set.networks("CHATWEBHOOK_ALLOW_CIDRS")
				if err != nil {
					return nil, err
				}
				return chatwebhook.New(chatwebhook.Config{AllowCIDRs: allowed, BlockCIDRs: env.BlockCIDRs, Transport: env.Transport})
			},
		},
	}
}

// networks returns no ranges for a setting that is unset.
func (set Values) networks(name string) ([]netip.Prefix, error) {
	if set[name] == "" {
		return nil, nil
	}

	ranges, err := httpclient.ParseNetworks(set[name])
	if err != nil {
		return nil, &notifyq.InvalidError{Field: "AllowCIDRs", Rule: err.Error()}
	}
	return ranges, nil
}

// batchSizeSetting returns the setting that enables batches. The provider enforces the limit.
func batchSizeSetting(name string, limit int) Setting {
	meaning := fmt.Sprintf("emails per request, at most %d; batching is off if unset, because a retried batch can cause duplicates", limit)
	return Setting{
		Name:     name,
		Meaning:  meaning,
		Example:  "100",
		Optional: true,
		Check: func(value string) error {
			if _, err := strconv.Atoi(value); err != nil {
				return errors.New("must be a whole number")
			}
			return nil
		},
	}
}

// number returns a validated number, or 0 if it is unset.
func (set Values) number(name string) int {
	n, _ := strconv.Atoi(set[name])
	return n
}

// endpointSetting returns a URL setting. It is secret because the path may contain a credential.
func endpointSetting(name, example string) Setting {
	return Setting{
		Name:     name,
		Meaning:  "overrides the vendor's API URL, for example to select a region",
		Example:  example,
		Optional: true,
		Secret:   true,
	}
}

// awsSettings returns the standard AWS environment variables.
func awsSettings() []Setting {
	return []Setting{
		{
			Name:     "AWS_ACCESS_KEY_ID",
			Meaning:  "AWS access key ID, for ses, sns and brokers on AWS; if unset, the default credential chain is used",
			Example:  "AKIDEXAMPLE",
			Optional: true,
			Secret:   true,
			Check:    checkVisibleASCII,
			Requires: "AWS_SECRET_ACCESS_KEY",
		},
		{
			Name:     "AWS_SECRET_ACCESS_KEY",
			Meaning:  "AWS secret access key",
			Example:  "0123456789abcdef",
			Optional: true,
			Secret:   true,
			Check:    checkVisibleASCII,
			Requires: "AWS_ACCESS_KEY_ID",
		},
		{
			Name:     "AWS_SESSION_TOKEN",
			Meaning:  "AWS session token, required with temporary credentials",
			Example:  "0123456789abcdef",
			Optional: true,
			Secret:   true,
			Check:    checkVisibleASCII,
		},
	}
}

// awsCredentials returns the configured key, or nil for the default credential chain.
func (set Values) awsCredentials() func(context.Context) (id, secret, session string, err error) {
	if set["AWS_ACCESS_KEY_ID"] == "" {
		return nil
	}
	return func(context.Context) (id, secret, session string, err error) {
		return set["AWS_ACCESS_KEY_ID"], set["AWS_SECRET_ACCESS_KEY"], set["AWS_SESSION_TOKEN"], nil
	}
}

var (
	visibleForm    = regexp.MustCompile(`^[!-~]+$`)
	identifierForm = lazyregexp.New(`^[A-Za-z0-9_-]{1,64}$`)
)

func checkVisibleASCII(value string) error {
	if !visibleForm.MatchString(value) {
		return errors.New("must be printable ASCII without spaces")
	}
	return nil
}

func checkIdentifier(value string) error {
	if !identifierForm.MatchString(value) {
		return errors.New("must be 1 to 64 letters, digits, '_' and '-'")
	}
	return nil
}
