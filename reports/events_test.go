package reports

import (
	"fmt"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

func TestBounceNamesItsJobMessageAndAddress(t *testing.T) {
	t.Parallel()
	for provider, id := range map[string]string{
		"ses": "e1", "resend": "e1", "sendgrid": "e1", "generic": "e1", "postmark": "9007199254740993", "mailgun": "2030-01-31/e1",
	} {
		assert.Equal(t, []notifyq.Report{{
			Provider: provider, EventID: id, Kind: notifyq.ReportBounced, JobID: testID, ProviderID: "m1", Address: "ann@example.com",
			Channel: notifyq.ChannelEmail, At: testNow, Code: "5.1.1", Detail: unknownUserReply,
		}}, received(t, provider, samples[provider]))
	}
	want := notifyq.Report{
		Provider: "twilio", EventID: "m1", Kind: notifyq.ReportSoftBounced, JobID: testID, ProviderID: "m1", Address: "+15550100",
		Channel: notifyq.ChannelSMS, Code: "30006", SuppressFor: 30 * 24 * time.Hour,
	}
	assert.Equal(t, []notifyq.Report{want}, received(t, "twilio", samples["twilio"]))
	want.Provider = "vonage"
	want.Kind = notifyq.ReportBounced
	want.Code = "3"
	want.At = testNow
	assert.Equal(t, []notifyq.Report{want}, received(t, "vonage", samples["vonage"]))
}

func TestMetadataMayHaveAnyShape(t *testing.T) {
	t.Parallel()
	for metadata, named := range map[string]bool{
		`[{"name":"notifyq","value":"` + testJob + `"}]`: true, `[]`: false, `null`: false, `{"notifyq":7}`: false, `"x"`: false,
	} {
		reports := received(t, "resend", strings.Replace(samples["resend"], `{"notifyq":"`+testJob+`"}`, metadata, 1))
		assert.Equal(t, named, reports[0].JobID == testID, metadata)
	}
}

func TestTimesMayUseCommonSpellings(t *testing.T) {
	t.Parallel()
	for _, at := range []string{"2030-01-31 09:00:00Z", "2030-01-31t14:30:00+0530", "2030-01-31 10:00:00 +0100", "2030-01-31 09:00:00.000+00"} {
		for _, provider := range []string{"generic", "resend"} {
			assert.Equal(t, testNow, received(t, provider, strings.Replace(samples[provider], "2030-01-31T09:00:00Z", at, 1))[0].At, at)
		}
	}
}

func TestEventTypes(t *testing.T) {
	t.Parallel()
	const optOut = "dropped (may be an opt-out)"
	// Each case lists the values for the template's verbs, and maps to the kinds of its reports.
	for provider, c := range map[string]struct {
		template string
		cases    map[string]string
	}{
		"ses": {`{"notificationType":%q,"mail":{"destination":["a@b.c"]},"delivery":{"recipients":["a@b.c"]},
			"deliveryDelay":{"delayedRecipients":[{"emailAddress":"a@b.c"}]},"subscription":{"newTopicPreferences":{"unsubscribeAll":true}},
			"bounce":{"bounceType":%[2]q,"bounceSubType":%[3]q,"bouncedRecipients":[{"emailAddress":"a@b.c"}]},
			"complaint":{"complaintFeedbackType":%[2]q,"complaintSubType":%[3]q,"complainedRecipients":[{"emailAddress":"a@b.c"}]}}`, map[string]string{
			"Send": "accepted", "Delivery": "delivered", "DeliveryDelay": "delayed", "Reject": "dropped", "Rendering Failure": "dropped",
			"Bounce,Permanent,NoEmail": "bounced", "Bounce,Transient,MailboxFull": "soft_bounced", "Bounce,Undetermined": "soft_bounced",
			"Bounce,Transient,General": "", "Bounce,Permanent,Suppressed": "bounced",
			"Bounce,Permanent,OnAccountSuppressionList": optOut, "Complaint": "complained",
			"Complaint,not-spam": "", "Complaint,auth-failure": "", "Complaint,,OnAccountSuppressionList": optOut, "Open": "",
			"Subscription": "unsubscribed",
		}},
		"resend": {`{"type":"email.%s","data":{"to":["a@b.c"],"bounce":{"type":%q,"subType":%[3]q,"message":"Mind your reputation."}}}`, map[string]string{
			"sent": "accepted", "delivered": "delivered", "delivery_delayed": "delayed", "bounced,Permanent": "bounced", "opened": "",
			"bounced,Transient": "soft_bounced", "bounced,Permanent,Suppressed": optOut, "failed": "dropped", "suppressed": optOut,
			"complained": "complained",
		}},
		"sendgrid": {`[{"email":"a@b.c","event":%q,"type":%q,"bounce_classification":%[3]q}]`, map[string]string{
			"processed": "accepted", "delivered": "delivered", "deferred": "delayed", "bounce": "bounced", "bounce,blocked": "soft_bounced",
			"bounce,expired": "soft_bounced", "bounce,bounce,Reputation": "soft_bounced", "dropped": "dropped", "spamreport": "complained",
			"unsubscribe": "unsubscribed", "group_unsubscribe": "", "group_resubscribe": "resubscribed", "click": "",
			"bounce,bounce,Technical Failure": "soft_bounced", "bounce,bounce,Frequency or Volume Too High": "soft_bounced",
		}},
		"postmark": {`{"Recipient":"a@b.c","RecordType":%q,"Type":%q,"SuppressSending":true,"SuppressionReason":%[3]q}`, map[string]string{
			"Delivery": "delivered", "Bounce,Transient": "delayed", "Bounce,BadEmailAddress": "bounced", "Bounce,AutoResponder": "",
			"Bounce,SpamNotification": "soft_bounced", "Bounce,DMARCPolicy": "soft_bounced", "Bounce,TemplateRenderingFailed": "dropped",
			"Bounce,ManuallyDeactivated": optOut,
			"SpamComplaint":              "complained", "SubscriptionChange,,ManualSuppression": "unsubscribed", "SubscriptionChange,,HardBounce": "",
		}},
		"mailgun": {`{"recipient":"a@b.c","event":%q,"severity":%q,"reason":%[3]q}`, map[string]string{
			"accepted": "accepted", "delivered": "delivered", "failed,temporary,bounce": "delayed", "failed,permanent,bounce": "bounced",
			"failed,permanent,old": "soft_bounced", "failed,permanent,espblock": "soft_bounced", "failed,permanent,generic": "soft_bounced",
			"failed,permanent,suppress-unsubscribe": optOut,
			"failed,permanent,suppress-bounce":      "dropped", "rejected": "dropped", "complained": "complained", "unsubscribed": "unsubscribed",
			"opened": "",
		}},
		"twilio": {"MessageSid=m&MessageStatus=%s&ErrorCode=%s&To=%[3]s%%2B15550100", map[string]string{
			"queued": "accepted", "sent": "sent", "delivered": "delivered", "undelivered,30003": "soft_bounced", "new": "",
			"undelivered,30007": "soft_bounced", "undelivered,30034": "soft_bounced", "undelivered,30005": "soft_bounced", "failed,21408": "dropped",
			"failed,21610": "dropped stopped", "undelivered,30005,whatsapp:": "", "delivered,,rcs:": "delivered",
		}},
		"vonage": {"messageId=m&msisdn=15550100&status=%s&err-code=%s&text=%[3]s", map[string]string{
			"accepted": "accepted", "buffered": "delayed", "delivered,0": "delivered", "expired,2": "soft_bounced", "failed,6": "soft_bounced",
			"failed,4": "bounced", "rejected,11": "dropped", "failed,9": "soft_bounced stopped", "unknown,3": "", ",,Stop": "stopped",
			",,ARRET": "stopped", ",,Arr%C3%AAt": "stopped", ",,start": "restarted", ",,yes": "",
		}},
	} {
		for values, want := range c.cases {
			v := strings.Split(values+",,", ",")
			assert.Equal(t, want, kinds(received(t, provider, fmt.Sprintf(c.template, v[0], v[1], v[2]))), "%s: %s", provider, values)
		}
	}
	for _, reason := range []string{"Unsubscribed Address", "Spam Reporting Address"} {
		assert.Equal(t, optOut, kinds(received(t, "sendgrid", `[{"event":"dropped","email":"a@b.c","reason":"`+reason+`"}]`)))
	}
	assert.Empty(t, received(t, "ses", "Successfully validated SNS topic."))
	assert.Empty(t, received(t, "resend", `{"type":"contact.created","data":{"to":7}}`))
	assert.Empty(t, received(t, "generic", `{"kind":"opened"}`))
}

func TestOnlyAnAutomaticReplyIsSkippedAmongTransientBounces(t *testing.T) {
	t.Parallel()
	assert.Equal(t, "soft_bounced", kinds(received(t, "ses", strings.Replace(samples["ses"], "Permanent", "Transient", 1))))
}

func TestStopMayComeOverRCS(t *testing.T) {
	t.Parallel()
	reports := received(t, "twilio", "MessageSid=m&SmsStatus=received&Body=STOP&From=rcs:%2B15550100")
	assert.Equal(t, "stopped", kinds(reports))
	assert.Equal(t, "+15550100", reports[0].Address)
}

func TestOptOutsNameTheirList(t *testing.T) {
	t.Parallel()
	const change = `{"RecordType":"SubscriptionChange","Recipient":"a@b.c","ServerID":7,"SuppressionReason":"ManualSuppression",`
	const group = `[{"email":"a@b.c","asm_group_id":9,"notifyq":"` + testJob + `","event":`
	const topics = `{"eventType":"Subscription","mail":{"destination":["a@b.c"]},"subscription":{"newTopicPreferences":{"unsubscribeAll":false},`
	for _, c := range []struct{ provider, event, want string }{
		{"ses", topics + `"oldTopicPreferences":{"unsubscribeAll":true}}}`, "resubscribed: "},
		{"ses", topics + `"oldTopicPreferences":{"unsubscribeAll":false}}}`, ""},
		{"postmark", change + `"MessageStream":"news","SuppressSending":true,"MessageID":"m"}`, "unsubscribed:7/news "},
		{"postmark", change + `"MessageStream":"news","SuppressSending":false,"MessageID":null}`, "resubscribed:7/news "},
		{"postmark", change + `"MessageStream":"outbound","SuppressSending":true}`, "unsubscribed: "},
		{"postmark", change + `"MessageStream":"outbound","SuppressSending":false}`, "resubscribed:7/outbound resubscribed: "},
		{"sendgrid", group + `"group_unsubscribe"}]`, "unsubscribed:group 9 "},
		{"sendgrid", group + `"group_resubscribe"}]`, "resubscribed:group 9 "},
		{"sendgrid", group + `"unsubscribe"}]`, "unsubscribed: "},
		{"generic", `{"kind":"resubscribed","address":"a@b.c","channel":"EMAIL","list":"news","provider":"gw"}`, "resubscribed:news "},
	} {
		got := ""
		for _, r := range received(t, c.provider, c.event) {
			got += string(r.Kind) + ":" + r.List + " "
		}
		assert.Equal(t, c.want, got, c.event)
	}
}

func TestUnknownEventTypesMayHaveAnyShape(t *testing.T) {
	t.Parallel()
	assert.Empty(t, received(t, "postmark", `{"Details":{},"RecordType":"New"}`))
	assert.Empty(t, received(t, "mailgun", `{"reason":{},"event":"new"}`))
	newFixture(testSecret).expect(t, http.StatusBadRequest, signed("postmark", `{"Details":{},"RecordType":"Bounce"}`))
	newFixture(testSecret).expect(t, http.StatusBadRequest, signed("mailgun", `{"reason":{},"event":"failed"}`))
}

func TestTwilioRefusalOfANumberIsNoProofOfSending(t *testing.T) {
	t.Parallel()
	reports := received(t, "twilio", "MessageSid=m&MessageStatus=failed&ErrorCode=21211&To=%2B15550100")
	require.Equal(t, "dropped", kinds(reports))
	require.Equal(t, deadNumberPeriod, reports[0].SuppressFor)
}

func TestTwilioReplies(t *testing.T) {
	t.Parallel()
	for body, want := range map[string]string{
		"STOP": "stopped", "+stop.%0A": "stopped", "Revoke": "stopped", "Arret&OptOutType=STOP": "stopped", "START": "restarted",
		"yes": "restarted", "Stop+by+at+five": "", "Cancel&OptOutType=HELP": "", "": "",
	} {
		reports := received(t, "twilio", "MessageSid=m&SmsStatus=received&From=%2B15550100&To=%2B15550199&Body="+body)
		require.Equal(t, want, kinds(reports), body)
		for _, r := range reports {
			require.Equal(t, notifyq.Report{Provider: "twilio", EventID: "m", Kind: r.Kind, Address: "+15550100", Channel: notifyq.ChannelSMS}, r)
		}
	}
}

func TestOnlyAnInvalidAddressIsAHardBounce(t *testing.T) {
	t.Parallel()
	const hard, soft = "bounced", "soft_bounced"
	for reply, want := range map[string]struct{ vendor, mail string }{
		"550 5.1.1 <spam.sender@full.example>: no mailbox":            {hard, hard},
		"host mx.spam-filter.example[5.7.1.20] said: no such user":    {hard, hard},
		"550 5.1.1 User unknown in relay recipient table":             {hard, hard},
		"550 5.1.10 RecipientNotFound":                                {hard, hard},
		"550 5.4.1 Recipient address rejected: Access denied":         {hard, hard},
		"550 5.2.1 Account disabled":                                  {hard, hard},
		"550 5.1.2 Recipient address rejected: Domain does not exist": {hard, soft},
		"550 Invalid recipient domain":                                {hard, soft},
		"550 5.7.1 Recipient address rejected: Access denied":         {soft, soft},
		"550 Mailbox unavailable":                                     {hard, soft},
		"5.4.4 Host not found":                                        {hard, soft},
		"552 5.2.2 No room":                                           {soft, soft},
		"550 Mailbox full":                                            {soft, soft},
		"550 5.2.1 The user is receiving mail at a rate that is bad":  {soft, soft},
		"550 5.7.1 No": {soft, soft},
		"5.1.0 - Unknown address error 550-'5.7.26 No'":   {soft, soft},
		"550 5.1.1 Sender address rejected: User unknown": {soft, soft},
		"550 5.1.1 Your IP is blacklisted":                {soft, soft},
		"553 5.1.8 Domain does not exist":                 {soft, soft},
		"550 SPF check failed":                            {soft, soft},
		"554 Relay access denied":                         {soft, soft},
		"450 User unknown":                                {soft, soft},
		"554 4.4.7 Gave up":                               {soft, soft},
	} {
		change := strings.NewReplacer(unknownUserReply, reply, "Status: 5.1.1", "Status: 5.0.0").Replace
		for _, provider := range []string{"ses", "resend", "sendgrid", "postmark", "mailgun"} {
			assert.Equal(t, want.vendor, kinds(received(t, provider, change(samples[provider]))), "%s: %s", provider, reply)
		}
		assert.Equal(t, want.mail, kinds(received(t, "smtp", change(sampleDSN))), reply)
	}
}

func TestGenericErrorsNameTheField(t *testing.T) {
	t.Parallel()
	f := newFixture(testSecret)
	for report, want := range map[string]string{
		`{}`: "reports[1].kind", `{"kind":"sent","jobId":"canary"}`: "reports[1].jobId", `{"kind":"sent","at":"01/02/2030"}`: "reports[1].at",
		`{"kind":"sent","address":["canary"]}`: "reports[1].address", `{"kind":"sent","canary":1}`: "only the fields",
		`{"kind":"bounced","address":"ann@example.com"}`: "a channel", `{"kind":"sent","kind":"sent"}`: "duplicate",
		`{"kind":"bounced","suppressForSeconds":-1}`: "reports[1].suppressForSeconds", `{"kind":"sent","suppressForSeconds":1.5}`: "whole number",
		`{"kind":"sent"}`: "a jobId", `{"kind":"bounced","providerId":"m1","address":"ann@example.com"}`: "a channel",
	} {
		assert.Contains(t, f.expect(t, http.StatusBadRequest, signed("generic", "["+samples["generic"]+","+report+"]")), want)
	}
	f.storeErr = invalid("reports[0].EventID", "is too long")
	body := f.expect(t, http.StatusBadRequest, signed("generic", `[{"kind":"opened"},`+samples["generic"]+"]"))
	assert.Contains(t, body, "reports[1].eventId", "the index must count skipped reports")
}

func TestGenericReportMayHaveOnlyAProviderIDAndAnyNumberForm(t *testing.T) {
	t.Parallel()
	want := []notifyq.Report{{Provider: "generic", Kind: notifyq.ReportBounced, ProviderID: "m1", SuppressFor: time.Minute}}
	for _, seconds := range []string{"60", "60.0", "6e1", `"60"`} {
		assert.Equal(t, want, received(t, "generic", `{"kind":"bounced","providerId":"m1","suppressForSeconds":`+seconds+"}"), seconds)
	}
}

// The signatures were computed with OpenSSL from the text "&text=a_b_c&timestamp=1".
func TestVonageSignatureMethods(t *testing.T) {
	t.Parallel()
	for _, signature := range []string{
		"d81f539f34ad4e944cdb70629f1a4c82",
		"59e4af9b68b014e0dba242d034229767",
		"007d50b0e8bd6ce0b01f4e43def9d7d6c255e18b",
		"c001e64f94a5c1207127b20f2bdad83dca16e60e4b1ba3508d3e21a88457cda7",
		"0dfe389e095db0f2a41b985a2d569fc173233d1427317ecf6dc039cdc688fd116e152165680afd9b124570733d6bc175ba1e5a91fbb775694d44339d64b61497",
	} {
		fields := url.Values{"text": {"a&b=c"}, "timestamp": {"1"}, "sig": {strings.ToUpper(signature)}}
		assert.True(t, vonage{[]string{testSecret}}.verify(fields), signature)
		assert.False(t, vonage{[]string{otherSecret}}.verify(fields), signature)
	}
}
