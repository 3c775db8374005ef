package docs_test

import (
	"context"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/templates"
)

// The snippets of docs/guides/tenants.md.
func _() {
	acme := client.ForTenant("acme")
	page, err := acme.List(ctx, notifyq.ListParams{Status: notifyq.StatusFailed}) // only acme's jobs
	use(page, err)
}

func _(findBrand func(context.Context, string) (templates.Brand, error)) {
	use(templates.Config{
		Brand: func(ctx context.Context, tenant string) (templates.Brand, error) {
			return findBrand(ctx, tenant) // the zero Brand selects the file
		},
	})
}
