package emailapi_test

import (
	"context"
	"encoding/base64"
	"encoding/json"
	"io"
	"net/http"
	"runtime"
	"strings"
	"testing"

	"github.com/google/uuid"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/message"
	"github.com/notifyq/notifyq/providers/mailgun"
	"github.com/notifyq/notifyq/providers/postmark"
	"github.com/notifyq/notifyq/providers/resend"
	"github.com/notifyq/notifyq/providers/sendgrid"
	"github.com/notifyq/notifyq/providers/ses"
)

var vendors = []string{"mailgun", "postmark", "resend", "sendgrid", "ses"}

type response struct {
	status int
	body   string
}

type call struct{ path, key, body string }

// fake is a transport that returns its responses in order, and then accepts single emails.
type fake struct {
	responses []response
	calls     []call
	discard   bool
}

func (f *fake) RoundTrip(r *http.Request) (*http.Response, error) {
	defer r.Body.Close()
	if !f.discard {
		body, _ := io.ReadAll(r.Body)
		c := call{path: r.URL.Path, body: string(body)}
		for name, values := range r.Header {
			if strings.EqualFold(name, "Idempotency-Key") {
				c.key = values[0]
			}
		}
		f.calls = append(f.calls, c)
	}
	next := response{200, `{"id":"single","MessageID":"single"}`}
	if len(f.responses) > 0 {
		next, f.responses = f.responses[0], f.responses[1:]
	}
	return &http.Response{StatusCode: next.status, Header: http.Header{}, Body: io.NopCloser(strings.NewReader(next.body))}, nil
}

func open(t *testing.T, vendor string, f *fake) (p notifyq.Provider) {
	const from, url, key = "shop@shop.test", "http://127.0.0.1", "s3cret"
	senders, err := message.NewSenders(map[string][]string{"acme": {"acme.test"}})
	require.NoError(t, err)
	switch vendor {
	case "mailgun":
		p, err = mailgun.New(mailgun.Config{Key: key, Domain: "shop.test", From: from, URL: url, Senders: senders, Transport: f})
	case "postmark":
		p, err = postmark.New(postmark.Config{Token: key, From: from, URL: url, Senders: senders, Transport: f, BatchSize: 500})
	case "resend":
		p, err = resend.New(resend.Config{Key: key, From: from, URL: url, Senders: senders, Transport: f, BatchSize: 100})
	case "sendgrid":
		p, err = sendgrid.New(sendgrid.Config{Key: key, From: from, URL: url, Senders: senders, Transport: f})
	case "ses":
		credentials := func(context.Context) (string, string, string, error) { return "AKID", key, "", nil }
		p, err = ses.New(ses.Config{Region: "eu-central-1", Credentials: credentials, From: from, URL: url, Senders: senders, Transport: f})
	}
	require.NoError(t, err)
	return p
}

func delivery(members string) notifyq.Delivery {
	return notifyq.Delivery{
		Key: uuid.Must(uuid.NewV7()), Recipient: "Ann <ann@x.test>", Payload: []byte(`{` + members + `"subject":"s","text":"t"}`),
	}
}

const templated = `"template":{"id":"a"},`

func TestEveryAddressIsSentOnce(t *testing.T) {
	t.Parallel()
	d := delivery(templated + `"from":"b@shop.test","cc":"c@x.test, ANN@x.test","bcc":["C@x.test","d@x.test"],"reply_to":"e@x.test,f@x.test",`)
	field := func(name, value string) string { return `"` + name + "\"\r\n\r\n" + value + "\r\n" }
	for vendor, want := range map[string][]string{
		"mailgun": {
			field("from", "b@shop.test"), field("to", `"Ann" <ann@x.test>`), field("cc", "c@x.test"), field("bcc", "d@x.test"),
			field("h:Reply-To", "e@x.test, f@x.test"),
		},
		"postmark": {`"From":"b@shop.test","To":"\"Ann\" <ann@x.test>","Cc":"c@x.test","Bcc":"d@x.test","ReplyTo":"e@x.test, f@x.test"`},
		"resend":   {`"from":"b@shop.test","to":["\"Ann\" <ann@x.test>"],"cc":["c@x.test"],"bcc":["d@x.test"]`, `"reply_to":["e@x.test","f@x.test"]`},
		"sendgrid": {
			`"to":[{"name":"Ann","email":"ann@x.test"}],"cc":[{"email":"c@x.test"}],"bcc":[{"email":"d@x.test"}]`,
			`"from":{"email":"b@shop.test"},"reply_to_list":[{"email":"e@x.test"},{"email":"f@x.test"}]`,
		},
		"ses": {
			`"FromEmailAddress":"b@shop.test","ReplyToAddresses":["e@x.test","f@x.test"]`,
			`"ToAddresses":["\"Ann\" <ann@x.test>"],"CcAddresses":["c@x.test"],"BccAddresses":["d@x.test"]`,
		},
	} {
		var f fake
		receipt, err := open(t, vendor, &f).Deliver(t.Context(), d)
		require.NoError(t, err)
		require.Empty(t, receipt.Warning)
		for _, part := range want {
			require.Contains(t, f.calls[0].body, part)
		}
	}
}

func TestAnAddressKeepsTheQuotesThatItNeeds(t *testing.T) {
	t.Parallel()
	d := delivery(templated + `"cc":"\"c.\"@x.test, d@x.test",`)
	d.Recipient = `Aki <"first..last"@x.test>`
	for _, vendor := range vendors {
		var f fake
		_, err := open(t, vendor, &f).Deliver(t.Context(), d)
		require.NoError(t, err, vendor)

		body := strings.ReplaceAll(f.calls[0].body, `\"`, `"`)
		require.Contains(t, body, `"first..last"@x.test`, vendor)
		require.Contains(t, body, `"c."@x.test`, vendor)
	}
}

func TestSendersAndLegacyJobs(t *testing.T) {
	t.Parallel()
	for _, vendor := range vendors {
		var f fake
		p, d := open(t, vendor, &f), delivery(templated+`"from":"a@other.test",`)
		receipt, err := p.Deliver(t.Context(), d)
		require.NoError(t, err)
		require.Contains(t, receipt.Warning, "from was replaced")

		d.Tenant = "acme"
		_, err = p.Deliver(t.Context(), d)
		require.True(t, notifyq.IsPermanent(err))
		require.EqualError(t, err, vendor+": payload: from is not on the allow-list of senders")

		d = delivery(templated + `"from":"a@other.test","cc":"b@other.test","bcc":7,"reply_to":"c@other.test",`)
		d.Tenant, d.Legacy = "acme", true
		receipt, err = p.Deliver(t.Context(), d)
		require.NoError(t, err)
		require.Empty(t, receipt.Warning)

		require.Len(t, f.calls, 2)
		for _, c := range f.calls {
			require.Contains(t, c.body, "shop@shop.test")
			require.NotContains(t, c.body, "<shop@")
		}

		require.Regexp(t, `(?i)reply[-_]?to\w*\W+(email\W+)?a@other\.test`, f.calls[0].body, vendor)
		require.Equal(t, 1, strings.Count(f.calls[0].body, "other.test"), vendor)
		require.NotContains(t, f.calls[1].body, "other.test")
	}
}

func TestRefusedCopyIsDropped(t *testing.T) {
	t.Parallel()
	d := delivery(`"cc":["ann@x.test","bad@x.test"],"bcc":"good@x.test",`)
	for vendor, refusal := range map[string]response{
		"mailgun":  {400, `{"message":"cc parameter is not a valid address. please check documentation"}`},
		"postmark": {422, `{"ErrorCode":300,"Message":"Invalid 'Cc' address: 'bad@x.test'."}`},
		"resend":   {422, "{\"name\":\"validation_error\",\"message\":\"Invalid `cc` field.\"}"},
		"sendgrid": {400, `{"errors":[{"message":"Does not contain a valid address.","field":"personalizations.0.cc.0.email"}]}`},
		"ses":      {400, `{"code":"MessageRejected","message":"Email address is not verified. The following identities failed: bad@x.test"}`},
	} {
		f := fake{responses: []response{refusal}}
		receipt, err := open(t, vendor, &f).Deliver(t.Context(), d)
		require.NoError(t, err)
		require.Contains(t, receipt.Warning, "cc[1] was refused")
		require.Len(t, f.calls, 2)
		require.Contains(t, f.calls[1].body, "good@")
		require.NotContains(t, f.calls[1].body, "bad@")

		f = fake{responses: []response{{500, refusal.body}}}
		_, err = open(t, vendor, &f).Deliver(t.Context(), d)
		require.Error(t, err)
		require.Len(t, f.calls, 1, "the first call may have been accepted")
	}
}

func TestPostmarkInactiveAddresses(t *testing.T) {
	t.Parallel()
	inactive := func(address string) response {
		return response{200, `{"ErrorCode":0,"MessageID":"1","Message":"Message OK, but will not deliver to these inactive addresses: ` + address + `."}`}
	}
	f := fake{responses: []response{inactive("joann@x.test"), inactive("ann@x.test")}}
	p, d := open(t, "postmark", &f), delivery(`"bcc":"Joann@x.test",`)
	receipt, err := p.Deliver(t.Context(), d)
	require.NoError(t, err)
	require.Contains(t, receipt.Warning, "bcc[0] was refused")
	_, err = p.Deliver(t.Context(), d)
	require.True(t, notifyq.IsPermanent(err))
	require.Len(t, f.calls, 2)
}

func TestMediaTypeParameters(t *testing.T) {
	t.Parallel()
	d := delivery(templated + `"attachments":[{"name":"a","type":"text/calendar; method=REQUEST","content":"aGk="},
		{"name":"b","type":"text/csv; charset=utf-8","content":"aGk="}],`)
	for _, vendor := range vendors {
		var f fake
		receipt, err := open(t, vendor, &f).Deliver(t.Context(), d)
		require.NoError(t, err)
		require.Contains(t, f.calls[0].body, "text/calendar; method=REQUEST")
		require.Equal(t, vendor != "sendgrid", strings.Contains(f.calls[0].body, "text/csv; charset=utf-8"))
		require.Equal(t, vendor == "sendgrid", strings.HasPrefix(receipt.Warning, "attachments[1].type"))
	}
}

func attachment(name, mediaType, content string) string {
	return `"attachments":[{"name":"` + name + `","type":"` + mediaType + `","content":"` + base64.StdEncoding.EncodeToString([]byte(content)) + `"}],`
}

func TestUTF8AttachmentIsReadable(t *testing.T) {
	t.Parallel()
	for _, vendor := range vendors {
		var f fake
		receipt, err := open(t, vendor, &f).Deliver(t.Context(), delivery(templated+attachment("a.txt", "text/plain", "Grüße")))
		require.NoError(t, err)
		require.Empty(t, receipt.Warning, vendor)
		want := "text/plain; charset=utf-8"
		if vendor == "sendgrid" {
			want = `"type":"application/octet-stream"`
		}
		require.Contains(t, f.calls[0].body, want, vendor)
	}
}

func TestResendGetsTheTypeOfTheExtension(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name, given, content, want string
		warned                     bool
	}{
		{"data.txt", "text/csv", "a", "text/plain", true},
		{"data.txt", "text/csv", "ü", "text/plain; charset=utf-8", true},
		{"data.txt", "text/csv; charset=iso-8859-1; header=present", "\xfc", "text/plain; charset=iso-8859-1", true},
		{"data.CSV", "application/vnd.ms-excel", "ü", "text/csv; charset=utf-8", true},
		{"a.pdf", "application/octet-stream", "a", "application/pdf", false},
		{"a.pdf", "Application/PDF", "a", "Application/PDF", false},
		{"a.ics", "text/calendar; method=REQUEST", "a", "text/calendar; method=REQUEST", false},
		{"a.dat", "text/csv", "a", "text/csv", false},
	} {
		var f fake
		receipt, err := open(t, "resend", &f).Deliver(t.Context(), delivery(attachment(c.name, c.given, c.content)))
		require.NoError(t, err)
		require.Contains(t, f.calls[0].body, `"content_type":"`+c.want+`"`)
		require.Equal(t, c.warned, strings.HasPrefix(receipt.Warning, "attachments[0].type"), c)
	}
}

func TestPostmarkRecipientMustBeASCII(t *testing.T) {
	t.Parallel()
	var f fake
	d := delivery("")
	d.Recipient = "jürgen@x.test"
	_, err := open(t, "postmark", &f).Deliver(t.Context(), d)
	require.ErrorContains(t, err, "recipient must be ASCII before the @")
	require.Empty(t, f.calls)
}

func TestCheckAppliesVendorLimits(t *testing.T) {
	t.Parallel()
	file := func(name, content string) string {
		return `"attachments":[{"name":"` + name + `","content":"` + content + `"}],`
	}
	for _, c := range []struct {
		check          func(json.RawMessage) error
		members, field string
	}{
		{ses.Check, file("a.EXE", "aGk="), "attachments[0].name"},
		{postmark.Check, `"cc":"ü@x.test",`, "cc"},
		{resend.Check, `"bcc":"ü@x.test",`, "bcc"},
		{postmark.Check, file("a.pdf", strings.Repeat("A", 10<<20)), "attachments"},
		{sendgrid.Check, `"headers":{"X-SG-ID":"a"},`, "headers"},
		{mailgun.Check, `"template":{"id":"a","variables":{"a":"` + strings.Repeat("a", 16<<10) + `"}},`, "template.variables"},
	} {
		var invalid *notifyq.InvalidError
		require.ErrorAs(t, c.check(delivery(c.members).Payload), &invalid)
		require.Equal(t, "Payload."+c.field, invalid.Field)
	}
}

func TestAttachmentIsRenamedWhenSent(t *testing.T) {
	t.Parallel()
	const file = `"attachments":[{"name":"ISO 27001:2022; \"a/b\".pdf","content":"aGk="}],`

	for _, vendor := range vendors {
		want := "ISO 27001_2022; _a_b_.pdf"
		if vendor == "sendgrid" {
			want = "ISO 27001_2022_ _a_b_.pdf"
		}

		for _, members := range []string{file, file + templated} {
			var f fake
			_, err := open(t, vendor, &f).Deliver(t.Context(), delivery(members))
			require.NoError(t, err, vendor)

			body := f.calls[0].body
			if vendor == "ses" && members == file {
				var request struct {
					Content struct{ Raw struct{ Data []byte } }
				}
				require.NoError(t, json.Unmarshal([]byte(body), &request))
				body = string(request.Content.Raw.Data)
			}
			require.Contains(t, body, `"`+want+`"`, vendor)
			require.NotContains(t, body, "27001:", vendor)
		}
	}
}

// The worker's memory budget assumes at most four copies. The test is serial because it reads global counters.
func TestLargeAttachmentIsCopiedFewTimes(t *testing.T) {
	d := delivery(`"attachments":[{"name":"a.pdf","content":"` + strings.Repeat("A", 5<<20) + `"}],`)
	for _, vendor := range vendors {
		p := open(t, vendor, &fake{discard: true})
		var before, after runtime.MemStats
		runtime.ReadMemStats(&before)
		_, err := p.Deliver(t.Context(), d)
		runtime.ReadMemStats(&after)
		require.NoError(t, err)
		copies := float64(after.TotalAlloc-before.TotalAlloc) / float64(len(d.Payload))
		t.Logf("%s: %.1f copies", vendor, copies)
		require.Less(t, copies, 4.0, vendor)
	}
}
