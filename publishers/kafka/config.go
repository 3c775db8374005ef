package kafka

import (
	"cmp"
	"crypto/tls"
	"fmt"
	"log/slog"
	"time"

	"github.com/twmb/franz-go/pkg/sasl"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/guard"
)

// Config configures a Publisher. Only URL is required. Printing a Config omits the credentials.
type Config struct {
	// URL names one or more brokers, in at most 8,192 bytes. Its scheme is kafka, or kafkas for TLS. The default port is 9092.
	//
	//	kafkas://user:password@kafka-1:9093,kafka-2:9093?sasl_mechanism=scram-sha-512&topic=order.*:orders
	//
	// Any parameter other than these is an error:
	//
	//	sasl_mechanism     plain, scram-sha-256 or scram-sha-512; required with a user
	//	cacertfile         a PEM file of the certificate authorities to trust instead of the system's
	//	certfile, keyfile  the PEM files of a client certificate
	//	max_message_bytes  the limit of a record or batch, 1,024 to 16,777,216; the default is Kafka's, 1,048,588
	//	topic              a Kafka topic for all events (topic=events), or for some (topic=order.*:orders)
	//
	// The parameter topic can be repeated, and the most specific match wins. An event without a match keeps its own topic.
	//
	// Each connection reads the certificate files again. While they are invalid, it uses their last valid contents.
	//
	// Setting max_message_bytes also limits a whole request, to 512 bytes more but at least 64 KiB. Requests to Azure Event Hubs
	// have at most 1,046,528 bytes by default. If it has another host name, set max_message_bytes=1000000.
	URL string `json:"-"`

	// TLS is an alternative to cacertfile, certfile and keyfile. It requires the scheme kafkas.
	TLS *tls.Config `json:"-"`

	// SASL is an alternative to the URL's login, such as OAUTHBEARER or AWS_MSK_IAM from franz-go's sasl packages.
	SASL sasl.Mechanism `json:"-"`

	// Topic is an alternative to the parameter topic. It returns an event's Kafka topic, and must be deterministic.
	Topic func(e notifyq.Event) string `json:"-"`

	// Logger receives the start, cause and end of each outage. The default is slog.Default().
	Logger *slog.Logger `json:"-"`
}

// String returns the scheme and the brokers, without credentials or parameters.
func (c Config) String() string {
	address, err := parseAddress(c.URL)
	if err != nil {
		return ""
	}
	return address.String()
}

// Format implements fmt.Formatter. It prints String for every verb, so that %+v and %#v do not reveal secrets.
func (c Config) Format(f fmt.State, _ rune) { _, _ = f.Write([]byte(c.String())) }

// LogValue implements slog.LogValuer and returns the same text as String.
func (c Config) LogValue() slog.Value { return slog.StringValue(c.String()) }

// settings is a validated Config.
type settings struct {
	name     string
	brokers  []string
	tls      *tls.Config    // nil without TLS
	tlsFiles *tlsFiles      // nil unless the URL names any
	sasl     sasl.Mechanism // nil without a login
	limits   limits
	mapping  mapping
	topicOf  func(notifyq.Event) string

	requestTimeout time.Duration
}

func (c Config) parse() (*settings, error) {
	address, err := parseAddress(c.URL)
	if err != nil {
		return nil, err
	}

	// The client connects and logs in on its own goroutines.
	if c.SASL != nil {
		c.SASL = &guardedLogin{next: c.SASL, log: c.Logger}
	}

	s := &settings{name: address.String(), brokers: address.brokers, topicOf: c.Topic, requestTimeout: requestTimeout}
	if s.tls, err = address.tlsConfig(c.TLS); err != nil {
		return nil, err
	}
	if s.sasl, err = address.login(c.SASL); err != nil {
		return nil, err
	}
	if s.limits, err = address.limits(); err != nil {
		return nil, err
	}
	if s.mapping, err = parseMapping(address.params["topic"]); err != nil {
		return nil, err
	}

	guard.TLS(c.Logger, s.tls)
	if address.hasTLSFiles() {
		s.tlsFiles = &tlsFiles{address: address, log: c.logger(), last: s.tls}
	}

	if c.Topic != nil && len(s.mapping) > 0 {
		return nil, invalid("Topic", "must not be combined with the URL's parameter topic")
	}
	if c.Topic == nil {
		s.topicOf = s.mapping.topicOf
	}
	return s, nil
}

func (c Config) logger() *slog.Logger { return guard.Logger(cmp.Or(c.Logger, slog.Default())) }

func invalid(field, rule string) error {
	return &notifyq.InvalidError{Field: "kafka " + field, Rule: rule}
}
