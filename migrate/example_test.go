package migrate_test

import (
	"context"
	"fmt"
	"log"
	"strings"

	"github.com/notifyq/notifyq/internal/test/exampledb"
	"github.com/notifyq/notifyq/migrate"
)

// Migrate at startup. Any number of instances can do this concurrently.
func ExampleUp() {
	ctx := context.Background()
	pool, cleanup := exampledb.Empty(ctx) // stands for pgxpool.New
	defer cleanup()

	for range 2 {
		result, err := migrate.Up(ctx, pool, migrate.Options{})
		if err != nil {
			log.Fatal(err)
		}
		fmt.Println("migrated:", result.To > result.From)
	}

	// Output:
	// migrated: true
	// migrated: false
}

// Export the schema and the application role's grants for another migration tool.
func ExampleSQL() {
	ddl, err := migrate.SQL("notifyq")
	if err != nil {
		log.Fatal(err)
	}

	grants, err := migrate.Grants("notifyq", "app")
	if err != nil {
		log.Fatal(err)
	}

	script := ddl + grants // save this as one of your migrations
	fmt.Println("creates the queue:", strings.Contains(script, "notification_queue"))
	fmt.Println("grants to the role:", strings.Contains(script, `to "app"`))
	// Output:
	// creates the queue: true
	// grants to the role: true
}
