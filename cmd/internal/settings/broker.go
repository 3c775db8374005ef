package settings

import (
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/topics"
)

// The kinds of broker.
const (
	BrokerNATS     = "nats"
	BrokerKafka    = "kafka"
	BrokerRabbitMQ = "rabbitmq"
	BrokerAWS      = "aws"
)

const (
	maxBrokerURLBytes = 8192
	// maxTopicsBytes keeps the rest of a filter, which adds a sign to each item, within topics.MaxBytes.
	maxTopicsBytes = 2048
)

var (
	requestFinished  = topics.Topic{Name: notifyq.TopicRequestFinished, Own: true}
	suppressionAdded = topics.Topic{Name: notifyq.TopicSuppressionAdded, Own: true}
)

func brokerRows(s *Settings) []setting {
	return group(
		groupBroker,
		row("OUTBOX_BROKER_URL", "", brokerURL(&s.BrokerURL),
			"NATS, Kafka, RabbitMQ, SQS or SNS destination of the application's events; "+
				"without a provider, the worker only publishes events, sends tenants' webhooks and purges tenants").asSecret(),
		row("OUTBOX_BROKER_TOPICS", "", topicFilter(&s.BrokerTopics, "OUTBOX_BROKER_URL"),
			"topics that go to the broker and not to WEBHOOK_URL; defaults to @application with OUTBOX_BROKER_URL; "+
				"set it on workers without that URL too; add @forward for forwarded notifications"),
	)
}

// BrokerOf returns the kind of broker that a URL's scheme selects, or "".
func BrokerOf(url string) string {
	scheme, _, found := strings.Cut(url, "://")
	if !found {
		return ""
	}

	switch scheme {
	case "nats", "tls":
		return BrokerNATS
	case "kafka", "kafkas":
		return BrokerKafka
	case "amqp", "amqps":
		return BrokerRabbitMQ
	case "sqs", "sns":
		return BrokerAWS
	default:
		return ""
	}
}

// brokerURL leaves the rest of the URL to the publisher, which only notifyq-worker links.
func brokerURL(into *string) value {
	const forms = "nats://host:4222, kafka://host:9092, amqp://user:password@host?exchange=name, " +
		"sqs://region/account/queue or sns://region/account/topic"

	return checkedString(into, forms, func(given string) error {
		if BrokerOf(given) == "" {
			return errors.New("must begin with nats:// or tls:// for NATS, kafka:// or kafkas:// for Kafka, amqp:// or amqps:// for RabbitMQ, " +
				"or sqs:// or sns:// for AWS, as in sqs://eu-central-1/123456789012/events")
		}
		if len(given) > maxBrokerURLBytes {
			return fmt.Errorf("must be at most %d bytes", maxBrokerURLBytes)
		}
		return nil
	})
}

// topicFilter reads the topics of the destination that urlSetting names.
func topicFilter(into *string, urlSetting string) value {
	return checkedString(into, "such as order.*,-order.viewed,@notifyq", func(given string) error {
		if len(given) > maxTopicsBytes {
			return fmt.Errorf("must be at most %d bytes", maxTopicsBytes)
		}

		// The parser's errors would quote a URL that was put here by mistake.
		if strings.Contains(given, "://") {
			return errors.New("must list topics; an address belongs in " + urlSetting)
		}

		filter, err := topics.Parse(given)
		if err != nil {
			return err
		}

		// These indicate a placeholder, another syntax for lists or a pasting error. The parser has dropped the spaces around items.
		items := filter.String()
		if strings.ContainsAny(items, `<[;|"'`) || strings.ContainsFunc(items, func(r rune) bool { return !strconv.IsPrint(r) }) {
			rule := "must separate topics with commas, and have no quotes, brackets or invisible characters"
			if mistakes := filter.Mistakes(); len(mistakes) > 0 && strings.Contains(items, "|") {
				rule += "; " + mistakes[0]
			}
			return errors.New(rule)
		}
		if takesNothing(filter) {
			return errors.New("must not exclude every topic that it lists; the last pattern that matches decides")
		}
		return nil
	})
}

func takesNothing(filter topics.Filter) bool { return !filter.Overlaps(filter) }

func (s Settings) brokerFilter() topics.Filter {
	filter, _ := topics.Parse(s.BrokerTopics) // validated when it was read
	return filter
}

func (s Settings) brokerTakes(topic topics.Topic) bool {
	return s.BrokerTopics != "" && s.brokerFilter().Takes(topic)
}

// BrokerTakesJobEvents reports whether the broker's topics include any outcome of a job.
func (s Settings) BrokerTakesJobEvents() bool {
	return slices.ContainsFunc(topics.Outcomes(), s.brokerTakes)
}

// hasBroker is also true for an invalid URL, so that its error is not followed by others.
func (c *checker) hasBroker() bool {
	return c.settings.BrokerURL != "" || !c.valid("OUTBOX_BROKER_URL")
}

func (c *checker) checkBroker() {
	s := c.settings
	if s.BrokerTopics == "" || !c.valid("OUTBOX_BROKER_URL", "OUTBOX_BROKER_TOPICS", "WEBHOOK_URL") {
		return
	}

	if c.opts.Dev {
		c.warn("-dev ignores OUTBOX_BROKER_URL, so the broker's events wait for a notifyq-worker")
		s.BrokerURL = ""
		return
	}

	if BrokerOf(s.BrokerURL) == BrokerAWS && s.brokerFilter().TakesRequests() {
		c.addProblem("OUTBOX_BROKER_TOPICS", "must not include @forward or a topic that starts with "+topics.ForwardPrefix+
			" if OUTBOX_BROKER_URL is SQS or SNS, which cannot forward notifications; give them to a worker with another broker")
	}

	for _, mistake := range s.brokerFilter().Mistakes() {
		c.warn("OUTBOX_BROKER_TOPICS: " + mistake)
	}

	if s.WebhookURL != "" {
		if takesNothing(s.brokerFilter().Rest()) {
			c.warn("WEBHOOK_URL receives no events, because OUTBOX_BROKER_TOPICS takes every topic")
		}
		return
	}

	if !s.OutboxOnly {
		c.checkBrokerWithoutWebhook()
	}
}

// checkBrokerWithoutWebhook compares the events that a worker would write with those that the broker takes.
func (c *checker) checkBrokerWithoutWebhook() {
	s := c.settings
	if s.BrokerTakesJobEvents() {
		isLeft := func(topic topics.Topic) bool { return !s.brokerTakes(topic) }
		if slices.ContainsFunc(topics.Outcomes(), isLeft) {
			c.warn("OUTBOX_BROKER_TOPICS takes only some of the jobs' events, and the others wait for another relay; add notification.*")
		}
		return
	}

	if s.AutoSuppress && s.brokerTakes(suppressionAdded) {
		c.warn("AUTO_SUPPRESS writes suppression.added only together with the jobs' events; add notification.* to OUTBOX_BROKER_TOPICS")
	}

	wantsRequests := s.RequestEvents && s.brokerTakes(requestFinished)
	if wantsRequests && len(s.EncryptionKeys) > 0 {
		c.addProblem("OUTBOX_BROKER_TOPICS", "must include notification.* with ENCRYPTION_KEYS, or request.finished goes only to tenants' endpoints")
	}
	if !wantsRequests && s.BrokerURL == "" {
		c.warn("OUTBOX_BROKER_TOPICS is ignored because neither OUTBOX_BROKER_URL nor WEBHOOK_URL is set")
	}
}

// warnOfUnusedDelivery lists the settings whose owner probably forgot PROVIDER, or expects maintenance from this process.
func (c *checker) warnOfUnusedDelivery() {
	needWorker := []string{"REQUEST_EVENTS", "RETENTION_DAYS", "ARCHIVE_DIR", "AUDIT_RETENTION_DAYS", "USERS"}

	if unused := c.givenForProviders(table(c.settings), needWorker); len(unused) > 0 {
		c.warn("without PROVIDER, this worker sends no notifications, and ignores " + strings.Join(unused, ", "))
	}
}

// dropJobSettings lets a broker's worker share the environment of the workers with providers. It may lack their directories, so it
// must not delete jobs that they would archive.
func (s *Settings) dropJobSettings() {
	s.RequestEvents = false
	s.RateLimitMax = 0
	s.Users = false
	s.TemplatesDir = ""
	s.RetentionDays = 0
	s.ArchiveDir = ""
	s.AuditRetentionDays = 0
}

// givenForProviders returns the names of the rows that are set, and that belong to a provider or are listed in others.
func (c *checker) givenForProviders(rows []setting, others []string) []string {
	var names []string
	for _, row := range rows {
		if strings.HasPrefix(row.name, "AWS_") {
			continue // the broker or the platform may use these
		}

		isSet := c.given[row.name] != "" && c.given[row.name] != row.defaultText
		if isSet && (row.belongsToProvider() || slices.Contains(others, row.name)) {
			names = append(names, row.name)
		}
	}
	return names
}
