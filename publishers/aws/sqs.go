package aws

import (
	"bytes"
	"crypto/fips140"
	"crypto/md5"
	"encoding/binary"
	"encoding/hex"
	"encoding/json"
	"errors"
	"net/http"
	"strings"

	"github.com/notifyq/notifyq/internal/cloud/awsauth"
)

var errChecksum = errors.New("the answer has the checksum of another message; check for a proxy that changes requests")

func newSQS() *service {
	return &service{
		name:            "sqs",
		noun:            "queue",
		action:          "sqs:SendMessage",
		maxNameBytes:    80,
		defaultMaxBytes: 1 << 20,
		address:         queueURL,
		publish:         sendMessage,
		describe:        getQueueAttributes,
	}
}

// queueURL only names the queue. Requests go to the endpoint.
func queueURL(region, account, name string) string {
	return awsauth.SQS.URL(region) + "/" + account + "/" + name
}

// sqsInput has the members of both actions.
type sqsInput struct {
	QueueURL        string                  `json:"QueueUrl"`
	Body            string                  `json:"MessageBody,omitempty"`
	Attributes      map[string]sqsAttribute `json:"MessageAttributes,omitempty"`
	GroupID         string                  `json:"MessageGroupId,omitempty"`
	DeduplicationID string                  `json:"MessageDeduplicationId,omitempty"`
	AttributeNames  []string                `json:"AttributeNames,omitempty"`
}

type sqsAttribute struct {
	DataType    string
	StringValue string
}

type sqsOutput struct {
	MessageID              string `json:"MessageId"`
	MD5OfMessageBody       string
	MD5OfMessageAttributes string
	Attributes             struct{ QueueArn string }
}

func sendMessage(address string, m *message) request {
	input := sqsInput{
		QueueURL:        address,
		Body:            m.body,
		Attributes:      make(map[string]sqsAttribute, len(m.attributes)),
		GroupID:         m.groupID,
		DeduplicationID: m.deduplicationID,
	}
	for name, value := range m.attributes {
		input.Attributes[name] = sqsAttribute{DataType: attributeType, StringValue: value}
	}

	return sqsRequest("SendMessage", input, func(output sqsOutput) error {
		if output.MessageID == "" {
			return errForeignAnswer
		}
		if !hasChecksum([]byte(m.body), output.MD5OfMessageBody) || !hasChecksum(checksummedAttributes(m), output.MD5OfMessageAttributes) {
			return errChecksum
		}
		return nil
	})
}

func getQueueAttributes(address string) request {
	input := sqsInput{QueueURL: address, AttributeNames: []string{"QueueArn"}}
	return sqsRequest("GetQueueAttributes", input, func(output sqsOutput) error {
		if output.Attributes.QueueArn == "" {
			return errForeignAnswer
		}
		return nil
	})
}

func sqsRequest(action string, input sqsInput, confirm func(sqsOutput) error) request {
	var body bytes.Buffer
	encoder := json.NewEncoder(&body)
	encoder.SetEscapeHTML(false) // it would make markup up to six times as long
	_ = encoder.Encode(input)    // it has only strings

	return request{
		header: http.Header{
			"Content-Type":      {"application/x-amz-json-1.0"},
			"X-Amz-Target":      {"AmazonSQS." + action},
			"X-Amzn-Query-Mode": {"true"},
		},
		body: body.Bytes(),
		confirm: func(body []byte) error {
			var output sqsOutput
			if err := json.Unmarshal(body, &output); err != nil {
				return errForeignAnswer
			}
			return confirm(output)
		},
	}
}

// hasChecksum accepts an absent checksum, as the AWS SDK for Go does.
func hasChecksum(data []byte, checksum string) bool {
	var sum [md5.Size]byte
	fips140.WithoutEnforcement(func() { sum = md5.Sum(data) }) // it detects damage, and protects nothing
	return checksum == "" || strings.EqualFold(checksum, hex.EncodeToString(sum[:]))
}

// checksummedAttributes returns the bytes that MD5OfMessageAttributes covers:
// https://docs.aws.amazon.com/AWSSimpleQueueService/latest/SQSDeveloperGuide/sqs-message-metadata.html
func checksummedAttributes(m *message) []byte {
	const stringTransport = 1

	var data []byte
	for _, name := range m.attributeNames() {
		data = appendWithLength(data, name)
		data = appendWithLength(data, attributeType)
		data = append(data, stringTransport)
		data = appendWithLength(data, m.attributes[name])
	}
	return data
}

func appendWithLength(data []byte, text string) []byte {
	return append(binary.BigEndian.AppendUint32(data, uint32(len(text))), text...)
}
