package docs_test

import "github.com/notifyq/notifyq"

// The snippet of docs/guides/tenants.md.
func _() {
	acme := client.ForTenant("acme")
	page, err := acme.List(ctx, notifyq.ListParams{Status: notifyq.StatusFailed}) // only acme's jobs
	use(page, err)
}
