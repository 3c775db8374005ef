package eventheader

import (
	"slices"
	"strings"
	"unicode"
	"unicode/utf8"
)

var reservedInHook = slices.Concat(controlsHTTP, []string{
	// The clouds' metadata services require these, so that a forged request cannot reach them.
	"metadata", "metadata-*", "x-aliyun-ecs-metadata-*", "x-aws-ec2-metadata-*", "x-google-metadata-*", "x-identity-header",
})

// CheckHook is like Check, for the headers that the application adds to the requests to tenants' endpoints.
func CheckHook(headers map[string]string) string {
	if rule := checkSize(headers); rule != "" {
		return rule
	}
	return checkEach(headers, reservedInHook, checkHookValue)
}

// checkHookValue allows UTF-8, because a hook may pass on an endpoint's name, URL or secret. A refusal would stop all of that
// endpoint's deliveries.
func checkHookValue(_, value string) string {
	if !utf8.ValidString(value) || strings.ContainsFunc(value, unicode.IsControl) || strings.TrimSpace(value) != value {
		return "must have values of UTF-8 without control characters and surrounding spaces"
	}
	return ""
}
