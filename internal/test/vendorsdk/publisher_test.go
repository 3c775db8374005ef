package vendorsdk

import (
	"crypto/md5"
	"crypto/sha256"
	"fmt"
	"net/http"
	"strings"
	"testing"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/aws/aws-sdk-go-v2/service/sns"
	snstypes "github.com/aws/aws-sdk-go-v2/service/sns/types"
	"github.com/aws/aws-sdk-go-v2/service/sqs"
	sqstypes "github.com/aws/aws-sdk-go-v2/service/sqs/types"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
	publisher "github.com/notifyq/notifyq/publishers/aws"
)

const eventBody = "{\"text\":\"Grüße & <more> + 100%\u2028\"}\r\n"

// awsTarget is a queue or topic, with what the SDK must be told for our event.
type awsTarget struct {
	name                     string
	groupID, deduplicationID *string
}

func awsTargets() []awsTarget {
	group := fmt.Sprintf("%x", sha256.Sum256([]byte("4:duneGrüße")))
	return []awsTarget{{name: "events"}, {name: "events.fifo", groupID: &group, deduplicationID: aws.String(key.String())}}
}

func eventAttributes() map[string]string {
	return map[string]string{
		"Notifyq-Id": key.String(), "Notifyq-Topic": "order.paid", "Notifyq-Key": "Grüße", "Notifyq-Tenant": "dune", "ce.type": "a+b",
	}
}

// publisher returns ours. Like the SDK, it reaches only the recorder.
func (r *recorder) publisher(service, name string) *publisher.Publisher {
	p, err := publisher.New(publisher.Config{
		URL:         service + "://" + region + "/123456789012/" + name,
		Credentials: ourCredentials,
		Transport:   r.client().Transport,
	})
	require.NoError(r.t, err)
	r.t.Cleanup(p.Close)
	return p
}

func (r *recorder) publish(p notifyq.Publisher, a response) (sent request, outcome error) {
	e := notifyq.Event{ID: key, Topic: "order.paid", Key: "Grüße", Tenant: "dune", Body: []byte(eventBody), Headers: map[string]string{"ce.type": "a+b"}}
	sent = r.sent(a, func() {
		pending, err := p.Start(r.t.Context(), e)
		require.NoError(r.t, err)
		outcome = pending.Wait(r.t.Context())
	})
	return sent, outcome
}

// sameAWSRequest also requires that we sign each x-amz- header, as the SDK does.
func sameAWSRequest(t *testing.T, service string, theirs, ours request, headers ...string) {
	t.Helper()
	same(t, theirs, ours, append(headers, "Content-Type", "X-Amz-Security-Token")...)
	require.Equal(t, theirs.Host, ours.Host)
	signed(t, service, theirs)
	signed(t, service, ours)

	for name := range theirs.Header {
		if strings.HasPrefix(name, "X-Amz-") {
			require.Contains(t, ours.Header.Get("Authorization"), strings.ToLower(name))
		}
	}
}

func TestSQSPublisher(t *testing.T) {
	t.Parallel()
	r := record(t)
	theirs := sqs.New(sqs.Options{
		Region: region, Credentials: aws.CredentialsProviderFunc(theirCredentials), HTTPClient: r.client(), RetryMaxAttempts: 1,
	})

	for _, target := range awsTargets() {
		ours := r.publisher("sqs", target.name)
		message := sqs.SendMessageInput{
			QueueUrl:               aws.String("https://sqs." + region + ".amazonaws.com/123456789012/" + target.name),
			MessageBody:            aws.String(eventBody),
			MessageAttributes:      map[string]sqstypes.MessageAttributeValue{},
			MessageGroupId:         target.groupID,
			MessageDeduplicationId: target.deduplicationID,
		}
		for name, value := range eventAttributes() {
			message.MessageAttributes[name] = sqstypes.MessageAttributeValue{DataType: aws.String("String"), StringValue: &value}
		}

		both := func(a response) (theirErr, ourErr error) {
			want := r.sent(a, func() { _, theirErr = theirs.SendMessage(t.Context(), &message) })
			got, ourErr := r.publish(ours, a)
			sameAWSRequest(t, "sqs", want, got, "X-Amz-Target", "X-Amzn-Query-Mode")
			return theirErr, ourErr
		}

		const accepted = `{"MessageId":"5fea7756","MD5OfMessageBody":"%x"}`
		theirErr, ourErr := both(response{Status: 200, Body: fmt.Sprintf(accepted, md5.Sum([]byte(eventBody)))})
		require.NoError(t, theirErr)
		require.NoError(t, ourErr)

		theirErr, ourErr = both(response{Status: 200, Body: fmt.Sprintf(accepted, md5.Sum(nil))})
		require.ErrorContains(t, theirErr, "checksum")
		require.ErrorContains(t, ourErr, "checksum")

		theirErr, ourErr = both(response{
			Status: 400,
			Header: http.Header{"X-Amzn-Query-Error": {"AWS.SimpleQueueService.NonExistentQueue;Sender"}},
			Body:   `{"__type":"com.amazonaws.sqs#QueueDoesNotExist","message":"The specified queue does not exist."}`,
		})
		require.ErrorAs(t, theirErr, new(*sqstypes.QueueDoesNotExist))
		require.ErrorContains(t, ourErr, "it does not exist")

		described := response{Status: 200, Body: `{"Attributes":{"QueueArn":"arn:aws:sqs:eu-central-1:123456789012:events"}}`}
		want := r.sent(described, func() {
			input := sqs.GetQueueAttributesInput{QueueUrl: message.QueueUrl, AttributeNames: []sqstypes.QueueAttributeName{"QueueArn"}}
			_, err := theirs.GetQueueAttributes(t.Context(), &input)
			require.NoError(t, err)
		})
		got := r.sent(described, func() { require.NoError(t, ours.Ping(t.Context())) })
		sameAWSRequest(t, "sqs", want, got, "X-Amz-Target")
	}
}

func TestSNSPublisher(t *testing.T) {
	t.Parallel()
	r := record(t)
	theirs := sns.New(sns.Options{
		Region: region, Credentials: aws.CredentialsProviderFunc(theirCredentials), HTTPClient: r.client(), RetryMaxAttempts: 1,
	})

	for _, target := range awsTargets() {
		ours := r.publisher("sns", target.name)
		message := sns.PublishInput{
			TopicArn:               aws.String("arn:aws:sns:" + region + ":123456789012:" + target.name),
			Message:                aws.String(eventBody),
			MessageAttributes:      map[string]snstypes.MessageAttributeValue{},
			MessageGroupId:         target.groupID,
			MessageDeduplicationId: target.deduplicationID,
		}
		for name, value := range eventAttributes() {
			message.MessageAttributes[name] = snstypes.MessageAttributeValue{DataType: aws.String("String"), StringValue: &value}
		}

		both := func(a response) (theirErr, ourErr error) {
			want := r.sent(a, func() { _, theirErr = theirs.Publish(t.Context(), &message) })
			got, ourErr := r.publish(ours, a)
			sameAWSRequest(t, "sns", want, got)
			return theirErr, ourErr
		}

		theirErr, ourErr := both(response{Status: 200, Body: `<PublishResponse xmlns="https://sns.amazonaws.com/doc/2010-03-31/">
			<PublishResult><MessageId>567910cd</MessageId></PublishResult></PublishResponse>`})
		require.NoError(t, theirErr)
		require.NoError(t, ourErr)

		theirErr, ourErr = both(response{Status: 404, Body: `<ErrorResponse xmlns="http://sns.amazonaws.com/doc/2010-03-31/">
			<Error><Type>Sender</Type><Code>NotFound</Code><Message>Topic does not exist</Message></Error></ErrorResponse>`})
		require.ErrorAs(t, theirErr, new(*snstypes.NotFoundException))
		require.ErrorContains(t, ourErr, "it does not exist")

		described := response{Status: 200, Body: `<GetTopicAttributesResponse><GetTopicAttributesResult><Attributes>
			<entry><key>Owner</key><value>123456789012</value></entry></Attributes></GetTopicAttributesResult></GetTopicAttributesResponse>`}
		want := r.sent(described, func() {
			_, err := theirs.GetTopicAttributes(t.Context(), &sns.GetTopicAttributesInput{TopicArn: message.TopicArn})
			require.NoError(t, err)
		})
		got := r.sent(described, func() { require.NoError(t, ours.Ping(t.Context())) })
		sameAWSRequest(t, "sns", want, got)
	}
}
