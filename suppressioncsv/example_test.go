package suppressioncsv_test

import (
	"context"
	"fmt"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/test/exampledb"
	"github.com/notifyq/notifyq/suppressioncsv"
)

// Import a vendor's list. A soft bounce is skipped, because the address may still work.
//
// exampledb.Open stands for your setup code: pgxpool.New, migrate.Up and notifyq.NewClient.
func ExampleImport() {
	ctx := context.Background()
	_, client, cleanup := exampledb.Open(ctx)
	defer cleanup()

	file := strings.NewReader(`address,type
gone@example.com,bounce
ann@example.com,unsubscribe
busy@example.com,soft bounce
`)
	result, err := suppressioncsv.Import(ctx, client, file, suppressioncsv.Options{
		Operation: notifyq.Operation{Actor: "ops", Reason: "moved from another vendor"},
	})
	if err != nil {
		panic(err)
	}

	fmt.Printf("%d rows: %d added, %d skipped\n", result.Rows, result.Added, result.Skipped)
	// Output: 3 rows: 2 added, 1 skipped
}
