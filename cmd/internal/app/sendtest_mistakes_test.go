package app_test

import (
	"cmp"
	"io"
	"log"
	"net/http"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/cmd/internal/settings"
	"github.com/notifyq/notifyq/cmd/internal/vendors"
	"github.com/notifyq/notifyq/internal/test/level"
)

// accepting has each provider's response to a message that it accepts.
var accepting = map[string]string{
	"http": `200 {}`, "resend": `200 {"id":"1"}`, "postmark": `200 {"ErrorCode":0,"MessageID":"1"}`, "sendgrid": "202 ", "mailgun": `200 {"id":"<1>"}`,
	"ses": `200 {"MessageId":"1"}`, "sns": `200 <r><PublishResult><MessageId>1</MessageId></PublishResult></r>`, "twilio": `201 {"sid":"1"}`,
	"vonage": `200 {"messages":[{"status":"0","message-id":"1"}]}`, "fcm": `200 {"name":"1"}`, "apns": "200 ", "webpush": "201 ",
	"slack": `200 {"ok":true,"ts":"1"}`, "telegram": `200 {"ok":true,"result":{"message_id":1}}`,
}

const webPage = "<!DOCTYPE html><html><title>Welcome</title></html>"

// settingMistake is a wrong setting, the vendor's response to it, and what send-test makes of them.
type settingMistake struct {
	provider, name string
	// settings are separated by |. {url} and {tls} are the vendor's address without and with TLS, and {file} has a secret.
	settings string
	response string // status and body; the default accepts the message
	code     int
	// want is part of the output. If it is empty, the vendor must get the same credentials as without the mistake.
	want string
}

func settingMistakes() []settingMistake {
	apnsKey := vendors.Find("apns").Settings[0].Valid()
	awsError := func(code, message string) string {
		return "<ErrorResponse><Error><Code>" + code + "</Code><Message>" + message + "</Message></Error></ErrorResponse>"
	}
	return []settingMistake{
		{"http", "no scheme", "PROVIDER_URL=gateway.example/send", "", 2, "PROVIDER_URL: must begin with https://"},
		{"http", "http:// for a TLS port", "PROVIDER_URL=http://{tls}", "", 1, "misconfigured; check the account and the settings\nError code:  400"},
		{"http", "https:// for a plain port", "PROVIDER_URL=https://{url}", "", 1, "check PROVIDER_URL"},
		{"http", "private CA", "PROVIDER_URL=https://{tls}", "", 1, "SSL_CERT_FILE"},
		{"http", "wrong path", "", "404 ", 1, "PROVIDER_URL must be the gateway's endpoint"},
		{"http", "wrong password", "PROVIDER_URL=http://u:canary@{url}", "401 ", 1, "password in PROVIDER_URL"},
		{"http", "a web page", "", "200 " + webPage, 1, "unconfirmed"},
		{"http", "a confirmation in HTML", "", "200 <p>OK</p>", 0, "accepted"},
		{"http", "a web server's 400", "", "400 " + webPage, 1, "PROVIDER_URL must be"},

		{"resend", "quotes and a newline", "RESEND_API_KEY= \"re_0123456789\"\n", "", 0, ""},
		{"resend", "Bearer prefix", "RESEND_API_KEY=Bearer re_0123456789", "", 0, ""},
		{"resend", "a path as the key", "RESEND_API_KEY={file}", `400 {"name":"validation_error","message":"API key is invalid"}`, 1, "RESEND_API_KEY"},
		{"resend", "unverified domain", "", `403 {"name":"validation_error","message":"The shop.example domain is not verified."}`, 1, "domain of RESEND_FROM"},
		{"resend", "path in the URL", "RESEND_URL=http://{url}/emails", `405 {"name":"method_not_allowed"}`, 1, "RESEND_URL must be unset"},
		{"resend", "a web page", "", "200 " + webPage, 1, "RESEND_URL must be"},
		{"resend", "another service", "", `200 {"status":"ok"}`, 1, "no message ID; RESEND_URL must be"},

		{"postmark", "account token", "POSTMARK_TOKEN=canary", `401 {"ErrorCode":10,"Message":"Request does not contain a valid Server token."}`, 1, "POSTMARK_TOKEN must be a server's"},
		{"postmark", "test token", "POSTMARK_TOKEN=POSTMARK_API_TEST", "", 0, "POSTMARK_TOKEN is the vendor's test value"},
		{"postmark", "unconfirmed sender", "", `422 {"ErrorCode":400,"Message":"The 'From' address is not a Sender Signature on your account."}`, 1, "signature of POSTMARK_FROM"},
		{"postmark", "stream's name", "POSTMARK_STREAM=Transactional", `422 {"ErrorCode":1235,"Message":"The stream provided does not exist on this server."}`, 1, "POSTMARK_STREAM must be"},
		{"postmark", "a web page", "", "200 " + webPage, 1, "POSTMARK_URL must be"},

		{"sendgrid", "Bearer prefix", "SENDGRID_API_KEY=Bearer SG.0123456789", "", 0, ""},
		{"sendgrid", "key's ID, or EU subuser", "SENDGRID_API_KEY=canary", `401 {"errors":[{"message":"The provided authorization grant is invalid, expired, or revoked"}]}`, 1, "SENDGRID_API_KEY must be"},
		{"sendgrid", "unverified sender", "", `403 {"errors":[{"message":"The from address does not match a verified Sender Identity.","field":"from"}]}`, 1, "verify SENDGRID_FROM"},
		{"sendgrid", "a web page", "", "200 " + webPage, 1, "SENDGRID_URL must be"},

		{"mailgun", "public key", "MAILGUN_API_KEY=pubkey-canary", "401 Forbidden", 1, "check MAILGUN_API_KEY"},
		{"mailgun", "EU domain", "", "401 Forbidden", 1, "MAILGUN_URL must be https://api.eu.mailgun.net"},
		{"mailgun", "URL as the domain", "MAILGUN_DOMAIN=https://api.mailgun.net/v3/mg.shop.example", "", 2, "MAILGUN_DOMAIN: must be a domain"},
		{"mailgun", "path in the URL", "MAILGUN_URL=http://{url}/v3/mg.shop.example", "200 Mailgun Magnificent API", 1, "MAILGUN_URL must be unset"},
		{"mailgun", "sandbox domain", "", `403 {"message":"Sandbox subdomains are for test purposes only."}`, 1, "MAILGUN_DOMAIN is verified"},

		{"eu_ses", "availability zone, with a label", "EU_SES_REGION=eu-central-1a|EU_SES_URL=https://{url}", "", 1, "check EU_SES_REGION, EU_SES_URL and"},
		{"ses", "no credentials", "AWS_ACCESS_KEY_ID=|AWS_SECRET_ACCESS_KEY=", "", 1, "set AWS_ACCESS_KEY_ID and"},
		{"ses", "SMTP credentials", "", `403 {"__type":"InvalidSignatureException","message":"The request signature we calculated does not match."}`, 1, "check AWS_ACCESS_KEY_ID"},
		{"ses", "swapped keys", "AWS_ACCESS_KEY_ID=canary|AWS_SECRET_ACCESS_KEY=AKIAIOSFODNN7EXAMPLE", `403 {"__type":"UnrecognizedClientException"}`, 1, "check AWS_ACCESS_KEY_ID"},
		{"ses", "sender verified in another region", "", `400 {"__type":"MessageRejected","message":"Email address is not verified."}`, 1, "verify SES_FROM in the region SES_REGION"},

		{"sns", "number without +", "SNS_FROM=15555550100", "", 0, ""},
		{"sns", "another account's number", "SNS_FROM=+15555550100", "400 " + awsError("InvalidParameter", "Invalid origination number"), 1, "SNS_FROM must be"},
		{"sns", "no permission", "", "403 " + awsError("AuthorizationError", "User is not authorized to perform: SNS:Publish"), 1, "must allow sns:Publish"},
		{"sns", "lower-case type", "SNS_TYPE=transactional", "", 2, "SNS_TYPE: must be Transactional or Promotional"},

		{"twilio", "API key SID as the account", "TWILIO_ACCOUNT_SID=SK0123456789abcdef0123456789abcdef", "", 2, "TWILIO_ACCOUNT_SID: must"},
		{"twilio", "key's secret without its SID", "TWILIO_SECRET=canary", `401 {"code":20003,"message":"Authenticate"}`, 1, "secret of TWILIO_API_KEY_SID"},
		{"twilio", "number without +", "TWILIO_FROM=447700900123", `400 {"code":21212,"message":"Invalid From Number"}`, 1, "a number begins with +"},
		{"twilio", "test number", "TWILIO_FROM=+15005550006", "", 0, "TWILIO_FROM is the vendor's test value"},

		{"vonage", "swapped key and secret", "VONAGE_API_KEY=canary|VONAGE_API_SECRET=01234567", `200 {"messages":[{"status":"4","error-text":"Bad Credentials"}]}`, 1, "check VONAGE_API_KEY and"},
		{"vonage", "number without +", "VONAGE_FROM=447700900123", "", 0, ""},
		{"vonage", "sender ID in the US", "", `200 {"messages":[{"status":"15","error-text":"Illegal Sender Address - rejected"}]}`, 1, "VONAGE_FROM must be"},
		{"vonage", "a web page", "", "200 " + webPage, 1, "VONAGE_URL must be"},

		{"fcm", "google-services.json", `FCM_SERVICE_ACCOUNT={"project_info":{"project_id":"canary"}}`, "", 2, "FCM_SERVICE_ACCOUNT: must"},
		{"fcm", "no credentials", "FCM_SERVICE_ACCOUNT=", "", 1, "set FCM_SERVICE_ACCOUNT to"},
		{"fcm", "legacy server key", "FCM_SERVICE_ACCOUNT=AAAAcanary:APA91b", "", 2, "FCM_SERVICE_ACCOUNT: must"},
		{"fcm", "app ID as the project", "FCM_PROJECT_ID=1:1234:android:ab12", `403 {"error":{"status":"PERMISSION_DENIED"}}`, 1, "check FCM_PROJECT_ID"},
		{"fcm", "another project's account", "", `403 {"error":{"details":[{"errorCode":"SENDER_ID_MISMATCH"}]}}`, 1, "FCM_SERVICE_ACCOUNT and FCM_PROJECT_ID must"},

		{"apns", `key with literal \n`, "APNS_KEY=" + strings.ReplaceAll(apnsKey, "\n", `\n`), "", 0, "accepted"},
		{"apns", "certificate", "APNS_KEY=-----BEGIN CERTIFICATE-----canary", "", 2, "APNS_KEY: must"},
		{"apns", "development build", "", `400 {"reason":"BadDeviceToken"}`, 1, "APNS_URL must be https://api.sandbox.push.apple.com"},
		{"apns", "swapped IDs", "APNS_KEY_ID=DEF123GHIJ|APNS_TEAM_ID=ABC123DEFG", `403 {"reason":"InvalidProviderToken"}`, 1, "APNS_KEY_ID must be"},
		{"apns", "team ID in the topic", "APNS_TOPIC=DEF123GHIJ.example.shop.app", `400 {"reason":"TopicDisallowed"}`, 1, "APNS_TOPIC must be"},

		{"webpush", "public key", "WEBPUSH_KEY=" + browserKey, "", 2, "WEBPUSH_KEY: must"},
		{"webpush", "no mailto:", "WEBPUSH_SUBJECT=ops@shop.example", "", 2, "WEBPUSH_SUBJECT: must be a mailto: address"},
		{"webpush", "localhost as the subject", "WEBPUSH_SUBJECT=https://localhost:3000", `403 {"reason":"BadJwtToken"}`, 1, "WEBPUSH_SUBJECT a public address"},
		{"webpush", "another key pair", "", `403 {"reason":"VapidPkHashMismatch"}`, 1, "WEBPUSH_KEY must be"},
		{"webpush", "private push service", "WEBPUSH_ALLOW_CIDRS=", "", 1, "add its range to WEBPUSH_ALLOW_CIDRS"},

		{"slack", "Bearer prefix", "SLACK_TOKEN=Bearer xoxb-0123456789", "", 0, ""},
		{"slack", "webhook URL", "SLACK_TOKEN=https://hooks.slack.com/services/canary", `200 {"ok":false,"error":"invalid_auth"}`, 1, "SLACK_TOKEN must be"},
		{"slack", "user token", "SLACK_TOKEN=xoxp-canary", `200 {"ok":false,"error":"metadata_must_be_sent_from_app"}`, 1, "SLACK_TOKEN must be"},
		{"slack", "bot not invited", "", `200 {"ok":false,"error":"not_in_channel"}`, 1, "invite the bot"},

		{"telegram", "bot prefix", "TELEGRAM_TOKEN=bot123456:ABC-DEF0123456789", "", 0, ""},
		{"telegram", "half of the token", "TELEGRAM_TOKEN=canary", "", 2, "TELEGRAM_TOKEN: must be digits, a colon"},
		{"telegram", "revoked token", "TELEGRAM_TOKEN=1:canary", `401 {"ok":false,"description":"Unauthorized"}`, 1, "TELEGRAM_TOKEN must be"},
		{"telegram", "bot not started", "", `400 {"ok":false,"description":"Bad Request: chat not found"}`, 1, "first start the bot"},
	}
}

const browserKey = "BCVxsr7N_eNgVRqvHtD0zTZsEc6-VV-JvLexhqUzORcxaOzi6-AYWXvTBHm4bjyPjs7Vd8pZGH6SRpkNtoIAiw4"

func TestSendTestUnderstandsAMistakeOrNamesTheSetting(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	secure := httptest.NewUnstartedServer(http.NotFoundHandler())
	secure.Config.ErrorLog = log.New(io.Discard, "", 0)
	secure.StartTLS()
	defer secure.Close()
	file := filepath.Join(t.TempDir(), "canary")
	require.NoError(t, os.WriteFile(file, []byte("canary"), 0o600))
	for _, m := range settingMistakes() {
		t.Run(m.provider+"/"+m.name, func(t *testing.T) {
			m.settings = strings.NewReplacer("{tls}", secure.Listener.Addr().String(), "{file}", file).Replace(m.settings)
			out, code, credentials := m.try(t)
			require.Equal(t, m.code, code, out)
			require.Contains(t, out, m.want)
			require.NotContains(t, out, "canary")
			require.NotContains(t, out, "check the recipient")
			if m.want == "" {
				wantOut, _, wantCredentials := settingMistake{provider: m.provider}.try(t)
				require.Equal(t, wantOut, out)
				require.Equal(t, wantCredentials, credentials)
			}
		})
	}
	for provider := range accepting {
		out, code, _ := settingMistake{provider: provider}.try(t)
		require.Zero(t, code, out)
		require.NotRegexp(t, "(?i)warning|remedy", out)
	}
}

// try runs send-test against a fake vendor. credentials has the request's path and, without any signature, its Authorization.
func (m settingMistake) try(t *testing.T) (out string, code int, credentials string) {
	kind := settings.KindOf(m.provider)
	seen := make(chan string, 1)
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		if r.URL.Path == "/token" {
			_, _ = io.WriteString(w, `{"access_token":"canary","expires_in":3600}`)
			return
		}
		authorization, _, _ := strings.Cut(r.Header.Get("Authorization"), "/")
		seen <- r.URL.Path + " " + authorization
		if m.response == "" {
			w.Header().Set("X-Message-Id", "1")
			w.Header().Set("Apns-Id", "1")
		}
		status, body, _ := strings.Cut(cmp.Or(m.response, accepting[kind]), " ")
		number, _ := strconv.Atoi(status)
		w.WriteHeader(number)
		_, _ = io.WriteString(w, body)
	}))
	defer server.Close()
	environ := strings.Split(strings.ReplaceAll(m.settings, "{url}", server.Listener.Addr().String()), "|")
	valid, args := validSettings(kind, server.URL)
	for _, setting := range valid {
		environ = append(environ, strings.ToUpper(strings.TrimSuffix(m.provider, kind))+setting)
	}
	out, code = run(t, settings.RoleWorker, append(environ, "PROVIDER_"+args[0]+"="+m.provider), append([]string{"send-test"}, args...)...)
	close(seen)
	return out, code, <-seen
}

// validSettings returns the settings of a provider whose API is at url, and the arguments of send-test.
func validSettings(kind, url string) (environ, args []string) {
	v := vendors.Find(kind)
	if v == nil {
		return []string{"PROVIDER_URL=" + url}, []string{"SMS", "+442079460123"}
	}
	given := vendors.Values{
		strings.ToUpper(kind) + "_URL": url, "AWS_ACCESS_KEY_ID": "AKIDEXAMPLE", "AWS_SECRET_ACCESS_KEY": "canary", "WEBPUSH_ALLOW_CIDRS": "127.0.0.0/8",
	}
	if kind == "fcm" {
		given["FCM_SERVICE_ACCOUNT"] = strings.Replace(v.Settings[0].Valid(), "https://token.example", url+"/token", 1)
	}
	for _, s := range v.Settings {
		if value := given[s.Name]; value != "" {
			environ = append(environ, s.Name+"="+value)
		} else if !s.Optional {
			environ = append(environ, s.Name+"="+s.Valid())
		}
	}
	if kind == "webpush" {
		return environ, []string{"PUSH", url, `{"text":"y","subscription":{"keys":{"auth":"BTBZMqHH6r4Tts7J_aSIgg","p256dh":"` + browserKey + `"}}}`}
	}
	recipients := map[string]string{"EMAIL": "ann@example.test", "SMS": "+442079460123", "PUSH": "00fc13adff785122b4ad", "CHAT": "4711"}
	return environ, []string{string(v.Channel), recipients[string(v.Channel)]}
}
