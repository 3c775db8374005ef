package kafka

import (
	"log/slog"
	"maps"
	"slices"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/topics"
)

const (
	nameCharacters = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789._-" // of topics and hosts
	maxTopicBytes  = 249
	topicRule      = "1 to 249 ASCII letters, digits, dots, hyphens or underscores, not starting with __"
)

// mapping maps patterns, such as order.paid, order.* or *, to Kafka topics.
type mapping map[string]string

// parseMapping reads values such as "events" and "order.*:orders".
func parseMapping(values []string) (mapping, error) {
	m := mapping{}
	for _, value := range values {
		value = strings.Trim(value, ", ")
		pattern := "*"
		topic := value
		if colon := strings.LastIndex(value, ":"); colon >= 0 {
			pattern = strings.TrimSpace(value[:colon])
			topic = strings.TrimSpace(value[colon+1:])
		}

		switch {
		case !isTopicName(topic):
			return nil, invalidParam("topic", "must be like events or order.*:orders, where the Kafka topic has "+topicRule)
		case !isPattern(pattern):
			return nil, invalidParam("topic", "must have one topic or prefix before the colon, as in order.*:orders")
		case m[pattern] != "":
			return nil, invalidParam("topic", "must not map the same events twice")
		}
		m[pattern] = topic
	}
	return m, nil
}

// isPattern accepts one item of a relay's filter. It refuses @notifyq and @application, because an Event does not name its writer.
func isPattern(pattern string) bool {
	if pattern == "" || pattern[0] == '@' || strings.ContainsAny(pattern, ", ") {
		return false
	}

	_, err := topics.Parse(pattern)
	return err == nil
}

// warnOfMistakes logs the patterns that seem to be regular expressions.
func (m mapping) warnOfMistakes(log *slog.Logger) {
	for pattern := range m {
		filter, _ := topics.Parse(pattern) // isPattern has checked it
		for _, mistake := range filter.Mistakes() {
			log.Warn("operation.warning", "action", "check topics", "warning", "The Kafka URL's topic: "+mistake)
		}
	}
}

func (m mapping) topicOf(e notifyq.Event) string {
	if topic, ok := m[e.Topic]; ok {
		return topic
	}

	best := e.Topic
	longest := -1
	for pattern, topic := range m {
		prefix, isPrefix := strings.CutSuffix(pattern, "*")
		if isPrefix && len(prefix) > longest && strings.HasPrefix(e.Topic, prefix) {
			best = topic
			longest = len(prefix)
		}
	}
	return best
}

// namesRequests reports whether topic has a pattern that can only be meant for forwarded requests. It is then the most specific one.
func (m mapping) namesRequests(topic string) bool {
	for pattern := range m {
		prefix, isPrefix := strings.CutSuffix(pattern, "*")
		matches := pattern == topic || isPrefix && strings.HasPrefix(topic, prefix)
		if matches && strings.HasPrefix(prefix+".", topics.ForwardPrefix) {
			return true
		}
	}
	return false
}

// targets returns the Kafka topics that m names.
func (m mapping) targets() []string { return slices.Compact(slices.Sorted(maps.Values(m))) }

// isTopicName applies Kafka's rule, and also refuses the prefix of its internal topics.
func isTopicName(name string) bool {
	if name == "" || len(name) > maxTopicBytes {
		return false
	}
	if name == "." || name == ".." || strings.HasPrefix(name, "__") {
		return false
	}
	return consistsOf(name, nameCharacters)
}

func consistsOf(text, characters string) bool { return strings.Trim(text, characters) == "" }
