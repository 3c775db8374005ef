package store

// RequestBody returns the exact body that an endpoint receives. stored is the delivery's column, or the result of eventBody for a
// job's outcome. details need not have the tenant.
func RequestBody(to *TenantEndpoint, topic string, stored []byte, details EventDetails) []byte {
	details.Tenant = to.Tenant
	return details.appendTo(stored)
}
