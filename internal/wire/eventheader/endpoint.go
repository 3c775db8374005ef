package eventheader

import (
	"maps"
	"slices"
	"strings"
)

// Authorization is reserved in an event, but a tenant's endpoint may have it.
const Authorization = "Authorization"

const (
	maxEndpointHeaders = 10
	maxEndpointBytes   = 4 << 10
)

// Receivers trust these names to describe the event, so a tenant must not choose their values. It may replace User-Agent and
// X-Webhook-Key, which many receivers use for credentials.
var reservedInEndpoint = slices.Concat(reservedInHook, []string{
	"content-type", "webhook-id", "webhook-signature", "webhook-timestamp", "x-webhook-event-id", "x-webhook-topic",
})

var jsonTypes = []string{"application/json", "application/json; charset=utf-8", "application/json;charset=utf-8"}

// CheckEndpoint is like Check, for the headers of a tenant's endpoint.
func CheckEndpoint(headers map[string]string) string {
	if len(headers) > maxEndpointHeaders {
		return "must have at most 10 entries"
	}

	var size int
	for name, value := range headers {
		if value == "" {
			return "must not have an empty value"
		}
		size += len(name) + len(value)
	}
	if size > maxEndpointBytes {
		return "must have at most 4096 bytes of names and values in total"
	}

	// Other senders' settings often repeat the type that is sent anyway.
	headers = maps.Clone(headers)
	maps.DeleteFunc(headers, func(name, value string) bool {
		isJSON := slices.Contains(jsonTypes, strings.ToLower(value))
		return isJSON && strings.EqualFold(name, ContentType)
	})
	return checkEach(headers, reservedInEndpoint, checkValue)
}
