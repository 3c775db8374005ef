package webhooks

import (
	"context"
	"slices"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/base/topics"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/notifyqtype"
)

// A customer manages her tenant's endpoints, but must not read the tenant's mail. notifyq's events describe that mail, and
// suppression.added even has addresses. They are therefore hidden from her, unless the application's topics list @notifyq.

// hiddenTopics returns the topics that the client must neither read nor subscribe to.
func hiddenTopics(c *action.Client) []string {
	if !c.IsCustomer || slices.Contains(c.WebhookTopics, topics.Own) {
		return nil
	}
	return slices.DeleteFunc(topics.ForTenants(), func(name string) bool { return name == notifyqtype.TopicWebhookTest })
}

// isHidden reports whether the client must treat the endpoint as missing.
func isHidden(c *action.Client, endpoint *store.TenantEndpoint) bool {
	return topics.TakesOwn(endpoint.Events, hiddenTopics(c))
}

// checkCustomerFilter covers an application without topics, whose offer consists of the hidden ones. Any other offer refuses
// them itself.
func checkCustomerFilter(c *action.Client, filter, current []string) error {
	if !c.IsCustomer || len(c.WebhookTopics) > 0 {
		return nil
	}

	isNew := func(pattern string) bool { return !slices.Contains(current, pattern) }
	if slices.ContainsFunc(filter, isNew) {
		return action.Invalid("Events", "cannot be chosen, because the application offers no topics")
	}
	return nil
}

// checkCustomerURL keeps a customer from redirecting the hidden events that an earlier filter has left pending.
func checkCustomerURL(ctx context.Context, c *action.Client, q store.Querier, endpoint *store.TenantEndpoint, url string) error {
	if hiddenTopics(c) == nil || url == "" || url == endpoint.URL {
		return nil
	}

	pending, err := c.Store.HasPendingOwnEvent(ctx, q, endpoint.ID)
	if err != nil {
		return err
	}
	if pending {
		return action.Invalid("URL", "cannot be changed yet: try again later, or create a new endpoint")
	}
	return nil
}
