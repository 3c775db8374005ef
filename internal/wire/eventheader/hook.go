package eventheader

import "slices"

// A hook may set notifyq's own headers and the application's credentials, but none that controls HTTP or opens a metadata service.
var reservedInHook = slices.DeleteFunc(slices.Clone(reservedInEndpoint), func(name string) bool {
	return slices.Contains([]string{"notifyq-*", "webhook-*", "x-webhook-*", "svix-*", "user-agent", "content-type"}, name)
})

// CheckHook is like Check, for the headers that the application adds to the requests to tenants' endpoints.
func CheckHook(headers map[string]string) string {
	if rule := checkSize(headers); rule != "" {
		return rule
	}
	return checkEach(headers, reservedInHook)
}
