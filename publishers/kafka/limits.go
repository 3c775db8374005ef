package kafka

import (
	"fmt"
	"net"
	"slices"
	"strings"
)

const (
	defaultMaxMessageBytes = 1_048_588 // the default of Kafka's message.max.bytes
	defaultMaxRequestBytes = 100 << 20 // the default of socket.request.max.bytes

	// Azure Event Hubs answers a larger request by disconnecting, and the client would resend it forever.
	eventHubsRequestBytes = 1_046_528

	// requestOverhead is enough for a request's own fields and the longest topic name.
	requestOverhead = 512
	// minRequestBytes leaves room for logins and metadata requests, which have the same limit.
	minRequestBytes = 64 << 10
)

var eventHubsDomains = []string{
	".servicebus.windows.net",
	".servicebus.usgovcloudapi.net",
	".servicebus.chinacloudapi.cn",
	".servicebus.cloudapi.de",
}

// limits has the sizes that a broker accepts. A batch has records of one partition, and a request can have several batches.
type limits struct {
	batchBytes   int32
	requestBytes int32
}

func (a *address) limits() (limits, error) {
	l := limits{batchBytes: defaultMaxMessageBytes, requestBytes: defaultMaxRequestBytes}
	if text := a.params.Get("max_message_bytes"); text != "" {
		size, ok := parseBetween(text, 1<<10, 16<<20)
		if !ok {
			return limits{}, invalidParam("max_message_bytes", "must be a number from 1024 to 16777216")
		}

		l.batchBytes = size
		l.requestBytes = max(size+requestOverhead, minRequestBytes)
	}

	// More than 1 MB must be meant for a tier of Event Hubs that allows it.
	if l.batchBytes > defaultMaxMessageBytes {
		return l, nil
	}

	if a.isEventHubs() || l.batchBytes == eventHubsRequestBytes {
		l.batchBytes = min(l.batchBytes, eventHubsRequestBytes)
		l.requestBytes = min(l.requestBytes, eventHubsRequestBytes)
	}
	return l, nil
}

// isEventHubs also recognizes the service behind another host name, by the fixed user of its connection strings.
func (a *address) isEventHubs() bool {
	return a.user.Username() == "$ConnectionString" || slices.ContainsFunc(a.brokers, isEventHubsBroker)
}

func isEventHubsBroker(broker string) bool {
	host, _, _ := net.SplitHostPort(broker) // parseBrokers has joined them
	host = strings.TrimSuffix(strings.ToLower(host), ".")
	return slices.ContainsFunc(eventHubsDomains, func(domain string) bool { return strings.HasSuffix(host, domain) })
}

func (l limits) tooLargeError(topic string) error {
	if l.requestBytes == eventHubsRequestBytes {
		const remedy = "make it smaller, or raise max_message_bytes (%d) in the URL if your tier allows more than 1 MB"
		return fmt.Errorf("kafka: the event is too large for Event Hubs; "+remedy, l.batchBytes)
	}

	const format = "kafka: the event is too large for topic %q; raise its max.message.bytes, and max_message_bytes (%d) in the URL"
	return fmt.Errorf(format, topic, l.batchBytes)
}
