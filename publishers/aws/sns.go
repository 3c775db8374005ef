package aws

import (
	"encoding/xml"
	"net/http"
	"net/url"
	"strconv"

	"github.com/notifyq/notifyq/internal/cloud/awsauth"
)

func newSNS() *service {
	return &service{
		name:            "sns",
		noun:            "topic",
		action:          "sns:Publish",
		maxNameBytes:    256,
		defaultMaxBytes: 256 << 10,
		address:         topicARN,
		publish:         publishToTopic,
		describe:        getTopicAttributes,
	}
}

func topicARN(region, account, name string) string {
	return "arn:" + awsauth.Partition(region) + ":sns:" + region + ":" + account + ":" + name
}

type snsOutput struct {
	MessageID  string    `xml:"PublishResult>MessageId"`
	Attributes *struct{} `xml:"GetTopicAttributesResult"`
}

func publishToTopic(address string, m *message) request {
	form := url.Values{"TopicArn": {address}, "Message": {m.body}}
	if m.groupID != "" {
		form.Set("MessageGroupId", m.groupID)
		form.Set("MessageDeduplicationId", m.deduplicationID)
	}

	for i, name := range m.attributeNames() {
		entry := "MessageAttributes.entry." + strconv.Itoa(i+1)
		form.Set(entry+".Name", name)
		form.Set(entry+".Value.DataType", attributeType)
		form.Set(entry+".Value.StringValue", m.attributes[name])
	}

	return snsRequest("Publish", form, func(output snsOutput) bool { return output.MessageID != "" })
}

func getTopicAttributes(address string) request {
	form := url.Values{"TopicArn": {address}}
	return snsRequest("GetTopicAttributes", form, func(output snsOutput) bool { return output.Attributes != nil })
}

func snsRequest(action string, form url.Values, confirms func(snsOutput) bool) request {
	form.Set("Action", action)
	form.Set("Version", "2010-03-31")

	return request{
		header: http.Header{"Content-Type": {"application/x-www-form-urlencoded"}},
		body:   []byte(form.Encode()),
		confirm: func(body []byte) error {
			var output snsOutput
			if err := xml.Unmarshal(body, &output); err != nil {
				return errForeignAnswer
			}
			if !confirms(output) {
				return errForeignAnswer
			}
			return nil
		},
	}
}
