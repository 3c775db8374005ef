package vendorsdk

import (
	"encoding/json"
	"net/http"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sesv2"
	"github.com/aws/aws-sdk-go-v2/service/sesv2/types"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/providers/ses"
)

func TestSES(t *testing.T) {
	t.Parallel()
	r := record(t)
	ours, err := ses.New(ses.Config{Region: region, Credentials: ourCredentials, From: from, ConfigurationSet: "shop", URL: r.URL})
	require.NoError(t, err)
	theirs := sesv2.New(sesv2.Options{
		Region: region, Credentials: aws.CredentialsProviderFunc(theirCredentials), HTTPClient: r.client(), RetryMaxAttempts: 1,
	})
	common := sesv2.SendEmailInput{
		Destination: &types.Destination{ToAddresses: []string{"ann@example.test"}}, ConfigurationSetName: aws.String("shop"),
		EmailTags: []types.MessageTag{{Name: aws.String("notifyq"), Value: aws.String(key.String())}},
	}
	accepted := response{Status: 200, Body: `{"MessageId":"010701852f"}`}
	compare := func(content *types.EmailContent, got request, outcome string) {
		message := common
		message.Content = content
		if content.Template != nil {
			message.FromEmailAddress = aws.String(from)
		}
		var id string
		want := r.sent(accepted, func() {
			receipt, err := theirs.SendEmail(t.Context(), &message)
			require.NoError(t, err)
			id = *receipt.MessageId
		})
		same(t, want, got, "Content-Type", "X-Amz-Security-Token")
		require.Equal(t, "email."+region+".amazonaws.com", want.Host)
		require.Equal(t, id, outcome)
		signed(t, "ses", want)
		signed(t, "ses", got)
	}

	got, outcome := r.deliver(ours, "ann@example.test", mail, accepted)
	var sent struct {
		Content struct{ Raw struct{ Data []byte } }
	}
	require.NoError(t, json.Unmarshal(got.Body, &sent))
	compare(&types.EmailContent{Raw: &types.RawMessage{Data: sent.Content.Raw.Data}}, got, outcome)
	readable(t, sent.Content.Raw.Data)

	got, outcome = r.deliver(ours, "ann@example.test", `{"template":{"id":"welcome","variables":{"name":"Ann"}},"headers":{"X-Order":"7"},
		"attachments":[{"name":"b.png","type":"image/png","content":"aGk=","contentId":"logo"}]}`, accepted)
	compare(&types.EmailContent{Template: &types.Template{
		TemplateName: aws.String("welcome"), TemplateData: aws.String(`{"name":"Ann"}`),
		Headers: []types.MessageHeader{{Name: aws.String("X-Order"), Value: aws.String("7")}},
		Attachments: []types.Attachment{{
			FileName: aws.String("b.png"), ContentType: aws.String("image/png"), RawContent: []byte("hi"), ContentId: aws.String("logo"),
			ContentDisposition: types.AttachmentContentDispositionInline, ContentTransferEncoding: types.AttachmentContentTransferEncodingBase64,
		}},
	}}, got, outcome)

	for _, failed := range []response{ // AWS names the error in a header or the body, sometimes with a prefix
		{Status: 400, Header: http.Header{"X-Amzn-Errortype": {"SendingPausedException:http://internal.amazon.com/coral/"}}, Body: `{"message":"Paused"}`},
		{Status: 400, Body: `{"__type":"com.amazonaws.sesv2#SendingPausedException","message":"Paused"}`},
		{Status: 400, Body: `{"code":"SendingPausedException","message":"Paused"}`},
	} {
		r.sent(failed, func() {
			_, err := theirs.SendEmail(t.Context(), &sesv2.SendEmailInput{Content: &types.EmailContent{}})
			var paused *types.SendingPausedException
			require.ErrorAs(t, err, &paused)
		})
		_, outcome = r.deliver(ours, "ann@example.test", mail, failed)
		require.Equal(t, "ses: 400 Bad Request: SendingPausedException: Paused", outcome)
	}
}
