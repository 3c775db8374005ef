package main

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/dev/devdb"
)

func TestExampleRuns(t *testing.T) {
	db, err := devdb.Start(t.Context(), devdb.Config{Fast: true}) // a private server, because the example uses the default schema
	if err != nil {
		t.Skipf("requires the PostgreSQL server binaries: %v", err)
	}
	defer func() { require.NoError(t, db.Stop()) }()
	t.Setenv("DATABASE_URL", db.URL())
	main() // exits with 1 after any error
}
