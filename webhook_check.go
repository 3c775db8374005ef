package notifyq

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode"

	"github.com/google/uuid"
)

func checkEndpointName(name string) error {
	if uuid.Validate(name) == nil {
		return invalid("Name", "must not be a UUID")
	}
	return checkChannel("Name", Channel(name))
}

func (ws WebhookEndpoints) checkURL(url string) error {
	if err := ws.configured(); err != nil {
		return err
	}
	if err := checkName("URL", url, 2048); err != nil {
		return err
	}
	if strings.ContainsFunc(url, unicode.IsSpace) {
		return invalid("URL", "must not contain spaces")
	}
	_, err := ws.c.cfg.TenantWebhooks.Sender.Publisher(url, []string{newWebhookSecret()})
	return urlError(err)
}

// urlError rewords a sender's validation error for a tenant, who cannot see the sender's configuration.
func urlError(err error) error {
	if e, ok := errors.AsType[*InvalidError](err); ok {
		return invalid("URL", strings.Replace(e.Rule, "in AllowCIDRs", "that the operator allows for tenants", 1))
	}
	return err
}

// tenantTopics lists the topics of the events that notifyq sends to tenants' endpoints.
var tenantTopics = []string{
	TopicSent, TopicFailed, TopicDeadLettered, "notification.delivered", "notification.bounced", "notification.complained",
	"notification.dropped", TopicSuppressionAdded, TopicWebhookTest,
}

// checkTopicFilter rejects patterns that would silently match nothing.
func checkTopicFilter(filter []string) error {
	if len(filter) > maxEndpointTopics {
		return invalid("Events", fmt.Sprintf("must have at most %d topics", maxEndpointTopics))
	}
	for i, pattern := range filter {
		prefix, wildcard := strings.CutSuffix(pattern, "*")
		matches := func(topic string) bool { return topic == pattern || wildcard && strings.HasPrefix(topic, prefix) }
		if !slices.ContainsFunc(tenantTopics, matches) {
			return invalid(fmt.Sprintf("Events[%d]", i), "must match one of "+strings.Join(tenantTopics, ", "))
		}
	}
	return nil
}
