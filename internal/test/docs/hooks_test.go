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

// The snippets of docs/guides/hooks.md.
func _(cfg *notifyq.WorkerConfig, cartIsEmpty func(context.Context, string) (bool, error)) {
	cfg.Prepare = func(ctx context.Context, d *notifyq.Delivery) error {
		if d.Category != "cart-reminder" {
			return nil
		}

		empty, err := cartIsEmpty(ctx, d.Recipient) // your code
		if err != nil {
			return err
		}

		if empty {
			return notifyq.Skip("the cart is empty")
		}
		return nil
	}
}

func _(cfg *notifyq.WorkerConfig, client *notifyq.Client, loadAccounts func(context.Context, []*notifyq.Target) (accountsByTenant, error)) {
	cfg.Client = client
	cfg.Resolve = func(ctx context.Context, targets []*notifyq.Target) error {
		accounts, err := loadAccounts(ctx, targets) // your code: one query for all targets
		if err != nil {
			return err
		}

		for _, t := range targets {
			a, found := accounts[t.Tenant][t.User]
			switch {
			case !found:
				t.Unreachable = notifyq.UnreachableErased
			case a.Muted[t.Category] && !t.Essential:
				t.Unreachable = notifyq.UnreachablePreference
			case a.Addresses[t.Channel] == "":
				t.Unreachable = notifyq.UnreachableNoContact
			default:
				t.Recipient = a.Addresses[t.Channel]
				t.TimeZone = a.TimeZone
			}
		}

		return nil
	}
}
