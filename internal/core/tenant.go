package core

// TenantRule is the rule of the field Tenant, for a caller with access to all tenants who must say which ones it means.
const TenantRule = "is required with access to all tenants. Set tenant, allTenants, or noTenant for the default tenant " +
	"(CLI: -tenant, -all-tenants or -no-tenant)"

// OneTenantRule is like TenantRule, for an action that cannot cover all tenants.
const OneTenantRule = "is required with access to all tenants. Set tenant, or noTenant for the default tenant (CLI: -tenant or -no-tenant)"
