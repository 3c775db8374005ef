package route

import (
	"context"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/core"
)

// TenantChoice is how a request names its tenants. An empty parameter is refused, because it may be an unset shell variable. The
// default tenant therefore has a flag.
type TenantChoice struct {
	Tenant     string
	AllTenants bool
	NoTenant   bool // the default tenant

	// OffersAll means that the route takes allTenants.
	OffersAll bool
}

// NoTenant returns the parameter that [Call.TenantsInQuery] reads.
func NoTenant() Parameter {
	return Boolean("noTenant", "Name the default tenant. A key for all tenants must name a tenant once tenants exist")
}

// TenantsInQuery reads the parameters tenant, allTenants and noTenant.
func (c *Call) TenantsInQuery() (TenantChoice, error) {
	all, err := c.Bool("allTenants")
	if err != nil {
		return TenantChoice{}, err
	}

	none, err := c.Bool("noTenant")
	if err != nil {
		return TenantChoice{}, err
	}

	return TenantChoice{Tenant: c.Query.Get("tenant"), AllTenants: all, NoTenant: none}, nil
}

// NamesTenants reports whether the caller's key or choice says which tenants it means. It refuses a contradiction.
func (c *Call) NamesTenants(choice TenantChoice) (bool, error) {
	if choice.NoTenant && (choice.Tenant != "" || choice.AllTenants || c.Tenant != "") {
		return false, &notifyq.InvalidError{Field: "NoTenant", Rule: "must not be combined with a tenant or all tenants, or used by a tenant"}
	}
	return !c.AllTenants || choice.Tenant != "" || choice.AllTenants || choice.NoTenant, nil
}

// RequireTenant refuses an action that would reach only the default tenant, although the caller may mean others. Such a block or
// cancellation would succeed, and the other tenants' mail would still be sent.
func (c *Call) RequireTenant(ctx context.Context, choice TenantChoice) error {
	named, err := c.NamesTenants(choice)
	if err != nil {
		return err
	}
	if named {
		return nil
	}

	exist, err := c.mayHaveTenants(ctx)
	if err != nil {
		return err
	}

	switch {
	case !exist:
		return nil
	case choice.OffersAll:
		return &notifyq.InvalidError{Field: "Tenant", Rule: action.TenantRule}
	default:
		return &notifyq.InvalidError{Field: "Tenant", Rule: action.OneTenantRule}
	}
}

func (c *Call) mayHaveTenants(ctx context.Context) (bool, error) {
	if c.TenantKeys {
		return true, nil
	}

	client := core.Of(c.Client)
	found, err := client.Store.MayHaveTenants(ctx, client.Pool)
	return found, action.DatabaseError("find tenants", err)
}
