package settings

import (
	"slices"

	"github.com/notifyq/notifyq/internal/base/topics"
)

// WebhookTopics returns the webhook's RelayConfig.Topics. The default leaves out the application's events, because another
// worker may have a broker for them, even if it is not running now.
func (s Settings) WebhookTopics() string {
	switch {
	case s.chosenWebhookTopics != "":
		return s.chosenWebhookTopics
	case s.BrokerTopics != "":
		return s.brokerFilter().Rest().String()
	default:
		return topics.Own
	}
}

// HasDefaultWebhookTopics reports whether no setting has chosen the webhook's topics.
func (s Settings) HasDefaultWebhookTopics() bool {
	return s.chosenWebhookTopics == "" && s.BrokerTopics == ""
}

// checkChosenWebhookTopics compares WEBHOOK_TOPICS with the broker's topics, and with the events that the worker writes.
func (c *checker) checkChosenWebhookTopics() {
	s := c.settings
	if s.chosenWebhookTopics == "" || !c.valid("WEBHOOK_URL", "OUTBOX_BROKER_TOPICS", "ENCRYPTION_KEYS") {
		return
	}
	if s.WebhookURL == "" && !c.opts.Dev { // -dev has a demo webhook
		c.warn("WEBHOOK_TOPICS is ignored because WEBHOOK_URL is not set")
		return
	}

	filter, _ := topics.Parse(s.chosenWebhookTopics) // validated when it was read
	for _, mistake := range filter.Mistakes() {
		c.warn("WEBHOOK_TOPICS: " + mistake)
	}

	if filter.TakesRequests() {
		c.addProblem("WEBHOOK_TOPICS", "must not include @forward or a topic that starts with "+topics.ForwardPrefix+
			", because a webhook cannot turn forwarded notifications into jobs")
	}
	if s.BrokerTopics != "" && filter.Overlaps(s.brokerFilter()) {
		c.addProblem("WEBHOOK_TOPICS", "must not overlap OUTBOX_BROKER_TOPICS, which defaults to @application, because each event goes "+
			"to only one of them; leave it unset to give the webhook the rest")
	}

	isLeft := func(topic topics.Topic) bool { return !filter.Takes(topic) && !s.brokerTakes(topic) }
	if s.RequestEvents && isLeft(requestFinished) && len(s.EncryptionKeys) == 0 {
		c.addProblem("WEBHOOK_TOPICS", "must include request.finished with REQUEST_EVENTS, because nothing else publishes the events")
	}
	if !s.OutboxOnly && slices.ContainsFunc(topics.Outcomes(), isLeft) {
		c.warn("WEBHOOK_TOPICS leaves out events about jobs, which are then not recorded, or wait for another relay; add @notifyq")
	}
}
