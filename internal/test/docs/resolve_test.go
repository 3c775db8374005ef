package docs_test

import (
	"context"

	"github.com/notifyq/notifyq"
)

// accountsByTenant is indexed by tenant and user.
type accountsByTenant map[string]map[string]resolvedAccount

type resolvedAccount struct {
	Addresses map[notifyq.Channel]string
	Muted     map[string]bool
	TimeZone  string
}

// The snippet of docs/guides/resolve.md.
func _(cfg *notifyq.WorkerConfig, client *notifyq.Client, loadAccounts func(context.Context, []*notifyq.Target) (accountsByTenant, error)) {
	cfg.Client = client
	cfg.Resolve = func(ctx context.Context, targets []*notifyq.Target) error {
		accounts, err := loadAccounts(ctx, targets) // your code: one query for all targets
		if err != nil {
			return err
		}
		for _, t := range targets {
			switch a, found := accounts[t.Tenant][t.User]; {
			case !found:
				t.Unreachable = notifyq.UnreachableErased
			case a.Muted[t.Category] && !t.Essential:
				t.Unreachable = notifyq.UnreachablePreference
			case a.Addresses[t.Channel] == "":
				t.Unreachable = notifyq.UnreachableNoContact
			default:
				t.Recipient, t.TimeZone = a.Addresses[t.Channel], a.TimeZone
			}
		}
		return nil
	}
}
