package eventheader

import (
	"slices"
	"strings"
)

// Authorization is reserved in an event, but a tenant's endpoint may have it.
const Authorization = "Authorization"

const (
	maxEndpointHeaders = 10
	maxEndpointBytes   = 4 << 10
)

var reservedInEndpoint = append(
	slices.DeleteFunc(Reserved(), func(name string) bool { return strings.EqualFold(name, Authorization) }),
	"content-type",

	// The clouds' metadata services require these, so that a forged request cannot reach them.
	"metadata", "metadata-*", "x-aliyun-ecs-metadata-*", "x-aws-ec2-metadata-*", "x-google-metadata-*", "x-identity-header",
)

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

	return checkEach(headers, reservedInEndpoint)
}
