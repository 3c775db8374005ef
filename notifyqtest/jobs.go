package notifyqtest

import (
	"bytes"
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/intake/address"
	"github.com/notifyq/notifyq/internal/operate/jobs"
	"github.com/notifyq/notifyq/internal/store"
)

// poolOrTx is a *pgxpool.Pool or a pgx.Tx.
type poolOrTx interface{ store.Querier }

// Jobs returns a recipient's jobs of all tenants, channels and statuses, oldest first. db is a *pgxpool.Pool, or a pgx.Tx that
// need not be committed. An empty schema means notifyq.DefaultSchema.
//
// recipient is a user's ID, a recipient key or an address. Case and display names are ignored, so "ann@example.com" finds
// "Ann Lee <Ann@example.com>". To see the messages, use [RunDue].
func Jobs(ctx context.Context, db poolOrTx, schema, recipient string) ([]notifyq.Job, error) {
	if strings.TrimSpace(recipient) == "" {
		return nil, &notifyq.InvalidError{Field: "recipient", Rule: "must not be blank"}
	}

	rows, err := storeOf(schema).JobsByRecipient(ctx, db, func(stored, key, user string) bool {
		return user == recipient || key == recipient || address.Same(stored, recipient)
	})
	if err != nil {
		return nil, fmt.Errorf("notifyqtest: read jobs: %w", err)
	}

	slices.SortFunc(rows, func(a, b store.Job) int { return bytes.Compare(a.ID[:], b.ID[:]) })
	return action.FromRows(rows, jobs.Unredacted), nil
}
