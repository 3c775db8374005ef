package suppressioncsv

import (
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

const (
	unsubscribed = "out@x.test unsubscribe"
	mailchimp    = "Email Address,Phone Number,Address,MEMBER_RATING,OPTIN_TIME,CONFIRM_TIME,LEID"
	member       = "@x.test,+442079460123,1 High St,2,2020-01-02 03:04:05,,17"
)

// contactFiles pairs a file with its entries.
var contactFiles = [][2]string{
	{"Email,Email Marketing Consent\nin@x.test,SUBSCRIBED\nout@x.test,UNSUBSCRIBED\nb@x.test,NEVER_SUBSCRIBED\nc@x.test,", unsubscribed},
	{"EMAIL;EMAIL_BLACKLISTED;SMS_BLACKLISTED;OPT_IN;DOUBLE_OPT-IN\nin@x.test;No;Yes;No;No\nb@x.test;;;;", ""},
	{"Email,Accepts Email Marketing,Accepts SMS Marketing\nin@x.test,yes,no\nout@x.test,no,yes\n,no,yes", unsubscribed},
	{"Email,Accepts Marketing,Email Marketing State\nin@x.test,no,not_subscribed\nb@x.test,no,pending\nout@x.test,no,", unsubscribed},
	{
		"Email,Email Marketing Consent,Email Suppressions,Email List Suppressions\nin@x.test,SUBSCRIBED,[],[7]\n" +
			`b@x.test,SUBSCRIBED,"[{""reason"": ""HARD_BOUNCE""}]",` + "\n" + `c@x.test,UNSUBSCRIBED,"[{'reason':'SPAM_COMPLAINT'}]",`,
		"b@x.test bounce c@x.test complaint",
	},
	{
		"Email,Lead Status,Marketing contact status,Unsubscribed from all email,Opted out of email: Blog,Email hard bounce reason\n" +
			"in@x.test,New,Non-marketing contact,,true,\nout@x.test,Open,Marketing contact,true,,MAILBOX_FULL\n" +
			"b@x.test,,,,,UNKNOWN_USER\nc@x.test,,,,,MAILBOX_FULL\nd@x.test,,,,,SPAM",
		unsubscribed + " b@x.test bounce",
	},
	{"Email,Portal Bounce,Portal Unsubscribe,Portal Spam Report\nin@x.test,FALSE,FALSE,FALSE\nb@x.test,,TRUE,TRUE", "b@x.test complaint"},
	{"email,status\nin@x.test,active\nb@x.test,\nc@x.test,unconfirmed\nout@x.test,cancelled\nd@x.test,junk", unsubscribed + " d@x.test complaint"},
	{"first_name,email,status\nAnn,in@x.test,active", ""},
	{"email,state\nin@x.test,active\nout@x.test,cancelled", unsubscribed},
	{"email,Mitglied\nin@x.test,Subscribed\nout@x.test,Unsubscribed", unsubscribed},
	{"Email address,Email status,Email permission status\nin@x.test,Active,Implied\nout@x.test,Unsubscribed,", unsubscribed},
	{"Subscriber,Opens,Subscribed,Unsubscribed\nin@x.test,1,2020-01-02,\nout@x.test,0,2020-01-02,2021-01-02", unsubscribed},
	{"email,status,unsubscribed_at\nin@x.test,subscribed,2021-01-02\nb@x.test,active,NULL\nout@x.test,active,2021-01-02", unsubscribed},
	{"email,unsubscribed,unsubscribed_at\nin@x.test,false,2021-01-02\nout@x.test,true,", unsubscribed},
	{"email,Unsubscribe Date\nin@x.test,\nout@x.test,3/4/2021", unsubscribed},
	{"email,HasOptedOutOfEmail\nin@x.test,0\nout@x.test,1", unsubscribed},
	{"email,Do Not Email,Do Not Call\nin@x.test,,yes\nout@x.test,yes,", unsubscribed},
	{"email,Consent withdrawn\nin@x.test,no\nout@x.test,yes", unsubscribed},
	{"email,Consent (email),Consent (SMS)\nin@x.test,ja,nein\nout@x.test,nein,ja", unsubscribed},
	{"email,OK to email\nin@x.test,Y\nout@x.test,N", unsubscribed},
	{"E-Mail;Abgemeldet\nin@x.test;nein\nout@x.test;ja", unsubscribed},
	{"email,type\nin@x.test,subscribed\nb@x.test,pending\nc@x.test,\nout@x.test,unsubscribed", unsubscribed},
	{"email,Newsletter\nin@x.test,yes\nout@x.test,no", unsubscribed},
	{mailchimp + ",UNSUB_TIME,UNSUB_REASON\nout" + member + ",2021-01-02 03:04:05,SPAM", unsubscribed},
	{mailchimp + ",CLEAN_TIME,CLEAN_CAMPAIGN_TITLE\nb" + member + ",2021-01-02 03:04:05,Spam policy", "b@x.test bounce"},
	{mailchimp + ",Status,Type,Opt in\nin" + member + ",Gold,stop,no\nb" + member + ",cancelled,,", ""},
	{mailchimp + ",Status\nin" + member + ",subscribed\nout" + member + ",unsubscribed", unsubscribed},
}

var anyType = []notifyq.SuppressionReason{"", notifyq.SuppressionUnsubscribe, notifyq.SuppressionManual, notifyq.SuppressionBounce}

func TestContactExportsBlockOnlyThoseWhoOptedOut(t *testing.T) {
	t.Parallel()
	for _, c := range contactFiles {
		for _, reason := range anyType {
			got, err := summarize(c[0], Options{Reason: reason})
			assert.NoError(t, err, c[0])
			assert.Equal(t, c[1], got, c[0])
		}
	}
}

func TestUnreadableConsentIsRefusedByName(t *testing.T) {
	t.Parallel()
	for name, value := range map[string]string{
		"Email Marketing Consent": "secret", "EMAIL_BLACKLISTED": "2", "Status": "1", "status": "inactive", "STATUS": "active",
		"Subscription Status": "secret", "Order status": "cancelled", "Cookie consent": "no", "Opted out of email: Blog": "true",
		"unsubscribed": "secret", "UNSUB_TIME": "secret", "Active": "true", "SMS Marketing Consent": "UNSUBSCRIBED",
	} {
		for _, reason := range anyType {
			_, err := summarize("Email,"+name+"\na@x.test,"+value, Options{Reason: reason})
			if assert.ErrorIs(t, err, notifyq.ErrInvalid, name) {
				assert.Contains(t, err.Error(), `"`+name+`"`)
				assert.NotContains(t, err.Error(), "secret")
			}
		}
	}
}

func TestOptionsForContactExports(t *testing.T) {
	t.Parallel()
	const (
		shopify = "Email,Phone,Accepts Email Marketing,Accepts SMS Marketing\na@x.test,+442079460123,yes,no\nb@x.test,+442079460124,no,yes\nc@x.test,,yes,no"
		brevo   = "EMAIL;SMS;EMAIL_BLACKLISTED;SMS_BLACKLISTED\na@x.test;442079460123;No;Yes\nb@x.test;442079460124;Yes;No"
		stopped = "+442079460123 unsubscribe"
	)
	email, sms := Options{Channel: notifyq.ChannelEmail}, Options{Channel: notifyq.ChannelSMS}
	for _, c := range []struct {
		file          string
		options       Options
		want, refusal string
	}{
		{shopify, email, "b@x.test unsubscribe", ""},
		{shopify, sms, stopped, ""},
		{shopify, Options{}, "", "Channel"},
		{brevo, Options{}, "b@x.test unsubscribe", ""},
		{brevo, sms, stopped, ""},
		{"email,phone,status,sms_status\na@x.test,+442079460123,subscribed,unsubscribed\nb@x.test,+442079460124,bounced,", sms, stopped, ""},
		{mailchimp + ",UNSUB_TIME\na" + member + ",2021-01-02", sms, "", "UNSUB_TIME"},
		{mailchimp + "\na" + member, Options{Channel: notifyq.ChannelSMS, Reason: notifyq.SuppressionStop}, "", ""},
		{"OptedOutNumber,OptedOutTimestamp,EndUserOptedOut\n+442079460123,1700000000,false", Options{}, "+442079460123 stop", ""},
		{"Email,Total Orders\na@x.test,2", Options{}, "", "Total Orders"},
		{"Email,Total Orders\nout@x.test,2", Options{Reason: notifyq.SuppressionUnsubscribe}, unsubscribed, ""},
		{"Email,Unsubscribe reason\nout@x.test,", Options{Reason: notifyq.SuppressionUnsubscribe}, unsubscribed, ""},
		{"email,first_name,status,Category\na@x.test,Ann,unsubscribed,Retail", Options{}, "", `"Category"`},
		{"email,first_name,status,Channel\na@x.test,Ann,unsubscribed,Organic", Options{}, "", "channel"},
		{"email,first name,last name\na@x.test,Ann,Lee", Options{}, "", "type is required"},
		{"email,reason,Account status\na@x.test,spam,Gold", Options{}, "a@x.test complaint", ""},
		{"email,status,reason\na@x.test,active,bounce", Options{}, "a@x.test bounce", ""},
		{"Email,Type,BouncedAt,Inactive\na@x.test,HardBounce,2021-01-02,false\nb@x.test,HardBounce,2021-01-02,true", Options{}, "b@x.test bounce", ""},
		{"email,type,bounced_at\na@x.test,SoftBounce,2021-01-02\nb@x.test,Bounce,", Options{}, "b@x.test bounce", ""},
	} {
		got, err := summarize(c.file, c.options)
		if c.refusal != "" {
			assert.ErrorContains(t, err, c.refusal, c.file)
			continue
		}
		assert.NoError(t, err, c.file)
		assert.Equal(t, c.want, got, c.file)
	}
}

func firstEntry(t *testing.T, text string) notifyq.Suppression {
	t.Helper()
	f, err := openFile(strings.NewReader(text), Options{})
	require.NoError(t, err, text)
	s, err := f.next()
	require.NoError(t, err, text)
	return s
}

func TestAudienceFieldsAreNotOurColumns(t *testing.T) {
	t.Parallel()
	want := notifyq.Suppression{
		Channel: notifyq.ChannelEmail, Address: "a@x.test", Reason: notifyq.SuppressionUnsubscribe,
		CreatedAt: time.Date(2021, 1, 2, 3, 4, 5, 0, time.UTC),
	}
	for name, value := range map[string]string{
		"Category": "Retail", "Type": "bounce", "Status": "subscribed", "Reason": "stop", "Tenant": "Flat 2", "All tenants": "yes",
		"Channel": "Web", "Code": "550", "Date": "2019-01-01", "Expires": "2020-01-01", "Phone": "1", "Mail": "no", "Inactive": "no",
	} {
		assert.Equal(t, want, firstEntry(t, "Email Address,"+name+",UNSUB_TIME\na@x.test,"+value+",2021-01-02 03:04:05"), name)
		assert.Equal(t, want, firstEntry(t, "Email,"+name+",Email Marketing Consent,Email Marketing Consent Timestamp\n"+
			"a@x.test,"+value+",UNSUBSCRIBED,2021-01-02 03:04:05"), name)
	}
	want.Category, want.Tenant = "news", "acme"
	for _, columns := range []string{"status,date", "unsubscribed,created_at", "type,unsubscribed_at"} {
		assert.Equal(t, want, firstEntry(t, "Email,Category,Tenant,"+columns+"\na@x.test,news,acme,unsubscribed,2021-01-02 03:04:05"), columns)
	}
}

func TestABounceIsJudgedByItsDiagnostic(t *testing.T) {
	t.Parallel()
	for _, c := range [][2]string{
		{"email,type,reason\na@x.test,bounce,Mailbox full\nb@x.test,bounce,Gone away", "b@x.test bounce"},
		{"Email,Type,Details\na@x.test,HardBounce,smtp;552 5.2.2 over quota\nb@x.test,HardBounce,", "b@x.test bounce"},
		{"email,reason\na@x.test,554 Message not allowed\nb@x.test,550 No such user\nc@x.test,550 Sorry", "b@x.test bounce"},
		{"email,error\na@x.test,Mailbox full\nb@x.test,No such user", "b@x.test bounce"},
		{"email,reason\na@x.test,blocked by support", "a@x.test manual"},
		{"email,unsubscribed,type,error\nout@x.test,true,bounce,552 Mailbox full", unsubscribed},
	} {
		assertImports(t, c[0], c[1])
	}
}

func TestAStatedBounceThatIsABlockOrAFullMailboxIsSkipped(t *testing.T) {
	t.Parallel()
	const rows = "\na@x.test,552 5.1.1 Recipient overquota\nb@x.test,554 Message not allowed\nc@x.test,Message not allowed\nd@x.test,550 Gone"
	for _, header := range []string{"email,reason", "email,error", "email,bounce reason"} {
		got, err := summarize(header+rows, Options{Reason: notifyq.SuppressionBounce})
		assert.NoError(t, err, header)
		assert.Equal(t, "d@x.test bounce", got, header)
	}
}

func TestConsentUnderOtherHeadersAndInOtherLanguages(t *testing.T) {
	t.Parallel()
	for _, c := range [][3]string{
		{"Zustimmung", "ja", "nein"},
		{"Status", "Aktiv", "Abgemeldet"},
		{"Abgemeldet am", "", "02.01.2021"},
		{"Estado", "Suscrito", "Dado de baja"},
		{"Suscrito", "sí", "no"},
		{"Stato", "Iscritto", "Disiscritto"},
		{"Consenso", "sì", "no"},
		{"Uitgeschreven", "nee", "ja"},
		{"Desinscrit", "non", "oui"},
		{"Agreed to marketing", "true", "false"},
		{"Marketing communications", "true", "false"},
		{"Buyer Accepts Marketing", "true", "false"},
		{"donotbulkemail", "0", "1"},
		{"Segment", "active", "unsubscribed"},
		{"Type", "active", "unsubscribed"},
		{"Subscription Type", "opt-in", "opt-out"},
		{"unsubscribed_at;subscribed", "2020-01-02;true", "2020-01-02;false"},
		{"unsubscribed_at;resubscribed_at", "2020-01-02;2021-01-02", "2021-01-02;2020-01-02"},
		{"unsubscribed_at;status", ";confirmed", "2020-01-02;confirmed"},
	} {
		for _, reason := range anyType {
			got, err := summarize("email;"+c[0]+"\nin@x.test;"+c[1]+"\nout@x.test;"+c[2], Options{Reason: reason})
			assert.NoError(t, err, c[0])
			assert.Equal(t, unsubscribed, got, c[0])
		}
	}
}

func TestAnUnknownColumnThatMayHoldConsentIsRefused(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, first, second string
		reason              notifyq.SuppressionReason
	}{
		{"Hyväksyy", "true", "false", ""},
		{"state", "active", "active", ""},
		{"subscriber_state", "active", "inactive", notifyq.SuppressionUnsubscribe},
		{"Left the newsletter", "no", "no", notifyq.SuppressionUnsubscribe},
	} {
		_, err := summarize("email,"+c.name+"\na@x.test,"+c.first+"\nb@x.test,"+c.second, Options{Reason: c.reason})
		assert.ErrorContains(t, err, `"`+c.name+`"`)
	}
}

func TestListsOfBlocksKeepEveryRow(t *testing.T) {
	t.Parallel()
	for _, c := range [][2]string{
		{"status,reason,email,created\n5.0.0,550 Mailbox unavailable,a@x.test,\n554,Message not allowed,b@x.test,", "a@x.test bounce"},
		{"Address,Code,Error,Created At\na@x.test,550,,", "a@x.test bounce"},
		{"email,reason,blocked_at\na@x.test,legal request,", "a@x.test manual"},
		{"recipient,transactional,non_transactional\na@x.test,true,true\nb@x.test,false,true", "a@x.test manual b@x.test manual"},
		{"email,source,State\na@x.test,opt-in,CA\nb@x.test,manual,NY", "a@x.test manual b@x.test manual"},
		{"email,reason,vip\na@x.test,legal request,yes\nb@x.test,spam,no", "a@x.test manual b@x.test complaint"},
	} {
		assertImports(t, c[0], c[1])
	}
}

func TestOurTenantColumnKeepsTheScope(t *testing.T) {
	t.Parallel()
	for _, c := range [][2]string{{"accepts_marketing", "no"}, {"UNSUB_TIME", "2021-01-02"}, {"first_name,status", "Ann,unsubscribed"}} {
		s := firstEntry(t, "email,tenant,category,"+c[0]+"\na@x.test,acme,news,"+c[1])
		assert.Equal(t, "acme news", s.Tenant+" "+s.Category, c[0])
	}
}
