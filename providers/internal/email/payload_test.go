package email

import (
	"encoding/json"
	"errors"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/message"
)

func TestHeadersThatAreRefused(t *testing.T) {
	t.Parallel()
	for headers, want := range map[string]string{
		`"x"`: "headers must be a JSON object", `[1]`: "headers must be a JSON object", `{"X-A":1}`: "headers must be a JSON object",
		`{"X A":"b"}`: "headers must have names", `{"":"b"}`: "headers must have names", `{"X-A:":"b"}`: "headers must have names", `{"X-\u00fc":"b"}`: "headers must have names",
		`{"bcc":"eve@example.test"}`: "headers must not include reserved", `{"SUBJECT":"b"}`: "headers must not include reserved", `{"Content-Type":"b"}`: "headers must not include reserved",
		`{"X-A":"b\r\nBcc: eve@example.test"}`: "headers must have values", `{"X-A":"\u00fc"}`: "headers must have values", `{"X-A":""}`: "headers must have values",
		`{"X-A":"` + strings.Repeat("x", 901) + `"}`: "headers must have values",
		`{"X-A":"b","x-a":"c"}`:                      "headers must not repeat", `{"X-A":"b","X-A":"c"}`: "headers must not repeat",
	} {
		_, err := ParseForSMTP([]byte(`{"subject":"s","text":"t","headers":` + headers + `}`))
		require.ErrorContains(t, err, want, headers)
		require.NotContains(t, err.Error(), "eve")
	}
	_, err := ParseForSMTP([]byte(`{"subject":"s","text":"t","headers":null}`))
	require.NoError(t, err)
}

// Jobs stored before attachments and templates existed are sent unchanged.
func TestLegacySMTPJobsIgnoreMembersOfOtherChannels(t *testing.T) {
	t.Parallel()
	for _, other := range []string{
		`"template":"welcome"`, `"template":7`, `"template":{"name":"x"}`, `"template":{"id":"d-1"}`, `"template":null`,
		`"attachments":"a.pdf"`, `"attachments":["a.pdf"]`, `"attachments":[]`, `"attachments":{}`, `"attachments":[{"url":"x"}]`,
		`"attachments":null`, `"attachments":[{"name":"a","content":null}]`, `"Subject":1`, `"variables":{}`,
	} {
		p, err := PrepareForSMTP(notifyq.Delivery{Recipient: "a@example.test", Legacy: true, Payload: []byte(`{"subject":"s","text":"t",` + other + `}`)}, Sender{})
		require.NoError(t, err, other)
		require.Equal(t, message.Email{Subject: "s", Text: "t"}, message.Email{Subject: p.Subject, Text: p.Text})
		require.Empty(t, p.Attachments)
		require.Nil(t, p.Template)
	}
}

func TestValidationErrorsNameTheField(t *testing.T) {
	t.Parallel()
	for payload, want := range map[string][2]string{
		`[]`:                                {"Payload", "payload: must be one JSON object"},
		`{"subject":"s","subject":"s"}`:     {"Payload", "payload: must not repeat a member"},
		`{"text":"canary"}`:                 {"Payload.subject", "payload: subject is required"},
		`{"subject":"canary"}`:              {"Payload.text", "payload: text or html is required"},
		`{"subject":"s","text":["canary"]}`: {"Payload.text", "payload: text must be a string"},
		`{"subject":"s","text":"canary","body":"canary"}`: {
			"Payload.body", "payload: body is an alias of text; set only one",
		},
		`{"subject":"s","text":"t","replyTo":"canary"}`: {
			"Payload.replyTo", "payload: replyTo must be one address: local@domain or Name <local@domain>",
		},
		`{"template":"canary"}`:                               {"Payload.template", "payload: template must be a JSON object with id and variables"},
		`{"template":{"id":true}}`:                            {"Payload.template.id", "payload: template.id must be a string"},
		`{"template":{"name":"canary"}}`:                      {"Payload.template", "payload: template must contain only id and variables"},
		`{"template":{"id":"a","variables":["canary"]}}`:      {"Payload.template.variables", "payload: template.variables must be a JSON object"},
		`{"subject":"s","text":"t","attachments":"canary"}`:   {"Payload.attachments", "payload: attachments must be an array of at most 20 JSON objects"},
		`{"subject":"s","text":"t","attachments":["canary"]}`: {"Payload.attachments[0]", "payload: attachments[0] must be a JSON object"},
		`{"subject":"s","text":"t","attachments":[{"name":"a\u0001canary","content":"eA=="}]}`: {
			"Payload.attachments[0].name", "payload: attachments[0].name must be 1 to 200 bytes, without control characters",
		},
		`{"subject":"s","text":"t","attachments":[{"name":"a","content":"canary!"}]}`: {
			"Payload.attachments[0].content", "payload: attachments[0].content must be base64",
		},
		`{"subject":"s","text":"t","attachments":[{"name":"a","content":"eA==","type":"canary"}]}`: {
			"Payload.attachments[0].type", "payload: attachments[0].type must be a media type, such as application/pdf",
		},
		`{"subject":"s","text":"t","attachments":[{"name":"a","content":"eA==","type":"Multipart/mixed"}]}`: {
			"Payload.attachments[0].type", "payload: attachments[0].type must not be multipart",
		},
		`{"subject":"s","text":"t","attachments":[{"name":"a","content":"eA==","contentId":"can ary"}]}`: {
			"Payload.attachments[0].contentId", "payload: attachments[0].contentId must be 1 to 100 letters, digits, '.', '_', '@' and '-'",
		},
		`{"subject":"s","text":"t","attachments":[{"name":"a","content":"eA==","url":"canary"}]}`: {
			"Payload.attachments[0]", "payload: attachments[0] must contain only name, type, content and contentId",
		},
	} {
		_, err := Parse([]byte(payload))
		require.EqualError(t, err, want[1], payload)
		var broken *notifyq.InvalidError
		require.True(t, errors.As(err, &broken))
		require.Equal(t, want[0], broken.Field)
		require.ErrorIs(t, err, notifyq.ErrInvalid)
	}
	_, err := ParseForSMTP([]byte(`{"template":{"id":"a"}}`))
	require.EqualError(t, err, "payload: template is not supported by SMTP: provide subject, and text or html")
}

func TestWholePayload(t *testing.T) {
	t.Parallel()
	got, err := Parse([]byte(`{"subject":"s","body":"b","html":"<img src=\"cid:logo\">","replyTo":"a@bücher.example","headers":{"x-a":"1"},
		"attachments":[{"name":"a.pdf","type":"application/pdf","content":"aGk="},{"name":"b.png","contentId":"logo","content":"aGk="}],
		"template":{"id":"welcome","variables":{"n":1.50}}}`))
	require.NoError(t, err)
	require.Equal(t, message.Email{
		Subject: "s", Text: "b", HTML: `<img src="cid:logo">`, ReplyTo: []message.Address{{Email: "a@xn--bcher-kva.example"}},
		Headers: map[string]string{"X-A": "1"},
		Attachments: []message.Attachment{
			{Name: "a.pdf", Type: "application/pdf", Content: []byte("hi")},
			{Name: "b.png", Content: []byte("hi"), ContentID: "logo"},
		},
		Template: &message.Template{ID: "welcome", Variables: json.RawMessage(`{"n":1.50}`)},
	}, got)
}
