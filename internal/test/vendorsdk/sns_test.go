package vendorsdk

import (
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sns"
	"github.com/aws/aws-sdk-go-v2/service/sns/types"
	"github.com/stretchr/testify/require"

	provider "github.com/notifyq/notifyq/providers/sns"
)

func TestSNS(t *testing.T) {
	t.Parallel()
	r := record(t)
	ours, err := provider.New(provider.Config{Region: region, Credentials: ourCredentials, From: "Shop", URL: r.URL})
	require.NoError(t, err)
	theirs := sns.New(sns.Options{
		Region: region, Credentials: aws.CredentialsProviderFunc(theirCredentials), HTTPClient: r.client(), RetryMaxAttempts: 1,
	})
	message := sns.PublishInput{
		PhoneNumber: aws.String("+15550199"), Message: aws.String("Grüße & more"), MessageAttributes: map[string]types.MessageAttributeValue{
			"AWS.SNS.SMS.SenderID": {DataType: aws.String("String"), StringValue: aws.String("Shop")},
		},
	}
	const payload = `{"text":"Grüße & more"}`

	accepted := response{Status: 200, Body: `<PublishResponse xmlns="https://sns.amazonaws.com/doc/2010-03-31/"><PublishResult>
		<MessageId>567910cd</MessageId></PublishResult><ResponseMetadata><RequestId>d74b8436</RequestId></ResponseMetadata></PublishResponse>`}
	var id string
	want := r.sent(accepted, func() {
		receipt, err := theirs.Publish(t.Context(), &message)
		require.NoError(t, err)
		id = *receipt.MessageId
	})
	got, outcome := r.deliver(ours, "+15550199", payload, accepted)
	same(t, want, got, "Content-Type", "X-Amz-Security-Token")
	require.Equal(t, "sns."+region+".amazonaws.com", want.Host)
	require.Equal(t, id, outcome)
	signed(t, "sns", want)
	signed(t, "sns", got)

	failed := response{Status: 400, Body: `<ErrorResponse xmlns="http://sns.amazonaws.com/doc/2010-03-31/"><Error><Type>Sender</Type>
		<Code>InvalidParameter</Code><Message>Invalid parameter: PhoneNumber</Message></Error><RequestId>d74b8436</RequestId></ErrorResponse>`}
	r.sent(failed, func() {
		_, err := theirs.Publish(t.Context(), &message)
		var invalid *types.InvalidParameterException
		require.ErrorAs(t, err, &invalid)
		require.Equal(t, "Invalid parameter: PhoneNumber", invalid.ErrorMessage())
	})
	_, outcome = r.deliver(ours, "+15550199", payload, failed)
	require.Equal(t, "sns: 400 Bad Request: InvalidParameter: Invalid parameter: PhoneNumber", outcome)
}
