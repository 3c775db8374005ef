package webhooks

import (
	"context"
	"crypto/subtle"
	"maps"
	"slices"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/maintenance/endpointsecret"
	"github.com/notifyq/notifyq/notifyqtype"
)

// FindImported returns the endpoint that Create made from these settings, which include the secret. It lets an import be repeated.
// It returns ErrEndpointExists if the endpoint with the name differs, because skipping a different one would lose a receiver.
func FindImported(ctx context.Context, c *action.Client, name string, s notifyqtype.WebhookSettings) (notifyqtype.WebhookEndpoint, error) {
	s, err := parseSettings(c, s)
	if err != nil {
		return notifyqtype.WebhookEndpoint{}, err
	}

	endpoint, err := c.Store.TenantEndpoint(ctx, c.Pool, c.TenantName(), name, false)
	if err != nil {
		return notifyqtype.WebhookEndpoint{}, action.DatabaseError("get webhook endpoint", err)
	}
	if endpoint == nil || isHidden(c, endpoint) {
		return notifyqtype.WebhookEndpoint{}, notifyqtype.ErrEndpointExists
	}

	stored, err := endpointsecret.Open(c.WebhookKeys, endpoint)
	if err != nil { // they cannot be compared
		return notifyqtype.WebhookEndpoint{}, notifyqtype.ErrEndpointExists
	}

	same := subtle.ConstantTimeCompare([]byte(stored.Secrets[0]), []byte(s.Secret)) == 1 &&
		maps.Equal(stored.Headers, s.Headers) &&
		endpoint.URL == s.URL &&
		slices.Equal(endpoint.Events, c.WebhookTopics.Expand(s.Events, nil)) &&
		(s.Body == "" || endpoint.Body == s.Body)
	if !same {
		return notifyqtype.WebhookEndpoint{}, notifyqtype.ErrEndpointExists
	}
	return endpoint.WebhookEndpoint, nil
}
