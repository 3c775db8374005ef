package store

import (
	"context"
	"strings"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"
	"github.com/jackc/pgx/v5/pgxpool"
)

// indexScan describes an index scan on table. columns are the leading index columns, which must equal values and are
// followed by id. only is the partial index predicate.
type indexScan struct {
	table   string
	columns []string
	values  []string
	only    []string

	// shared reports whether the scan includes other tenants' entries.
	shared bool
}

// The last column uses a range instead of equality, and ORDER BY lists all columns. With equality, the planner would
// drop the column from the ordering, choose the primary key and scan all jobs to find a small tenant's. Earlier columns
// use '= any' for the same reason; a row comparison that started with them would not stop the scan when the last column
// changes.

// older returns the conditions for entries before id, using the table alias x.
func (w indexScan) older(x, id string) string { return w.bounds(x, "<", id, ">=") }

// newer returns the conditions for entries after id.
func (w indexScan) newer(x, id string) string { return w.bounds(x, ">", id, "<=") }

func (w indexScan) bounds(x, beyond, id, within string) string {
	var all []string
	last := len(w.columns) - 1
	for i, column := range w.columns {
		if i < last {
			all = append(all, x+"."+column+" = any(array["+w.values[i]+"])")
			continue
		}
		all = append(all, "("+x+"."+column+", "+x+".id) "+beyond+" ("+w.values[i]+", "+id+")", x+"."+column+" "+within+" "+w.values[i])
	}

	if last < 0 {
		all = append(all, x+".id "+beyond+" "+id)
	}

	for _, condition := range w.only {
		all = append(all, x+"."+condition)
	}

	return strings.Join(all, " and ")
}

// entry returns the index columns.
func (w indexScan) entry(x string) []string { return append(prefixed(x, w.columns), x+".id") }

// order returns the index order, and newestFirst its reverse.
func (w indexScan) order(x string) string { return strings.Join(w.entry(x), ", ") }

func (w indexScan) newestFirst(x string) string {
	return strings.Join(w.entry(x), " desc, ") + " desc"
}

// No job's id comes before firstID or after lastID.
const (
	firstID = "'00000000-0000-0000-0000-000000000000'::uuid"
	lastID  = "'ffffffff-ffff-ffff-ffff-ffffffffffff'::uuid"
)

// latest returns the SQL to scan from newest to oldest, using the table alias x.
func (w indexScan) latest(x string) string {
	return w.table + " " + x + " where " + w.older(x, lastID) + " order by " + w.newestFirst(x)
}

// after returns the SQL to scan from id to the newest entry.
func (w indexScan) after(x, id string) string {
	return w.table + " " + x + " where " + w.newer(x, id) + " order by " + w.order(x)
}

func prefixed(by string, columns []string) []string {
	out := make([]string, 0, len(columns)+1)
	for _, c := range columns {
		out = append(out, by+"."+c)
	}
	return out
}

// hasName reports whether the tenant indexes cover tenant. They exclude the empty tenant, or they would contain every
// job of a single-tenant installation.
func hasName(tenant *string) bool { return tenant != nil && *tenant != "" }

// jobsOf scans a tenant's jobs, or all jobs if tenant is nil. tenantParameter is its placeholder in the statement.
func jobsOf(tenant *string, tenantParameter string) indexScan {
	if hasName(tenant) {
		return indexScan{
			table:   "@notifications",
			columns: []string{"tenant"},
			values:  []string{tenantParameter},
			only:    []string{"tenant <> ''"},
		}
	}
	return indexScan{table: "@notifications", shared: tenant != nil}
}

// jobsIn scans a tenant's group.
func jobsIn(groupParameter, tenantParameter string) indexScan {
	return indexScan{
		table:   "@notifications",
		columns: []string{"group_name", "tenant"},
		values:  []string{groupParameter, tenantParameter},
		only:    []string{"group_name is not null"},
	}
}

// jobsFor scans the jobs of a tenant's user.
func jobsFor(userParameter, tenantParameter string) indexScan {
	return indexScan{
		table:   "@notifications",
		columns: []string{"user_id", "tenant"},
		values:  []string{userParameter, tenantParameter},
		only:    []string{"user_id is not null"},
	}
}

// jobsTo is like jobsOf, for one recipient.
func jobsTo(tenant *string, tenantParameter, keyParameter string) indexScan {
	w := indexScan{
		table:   "@notifications",
		columns: []string{"recipient_key"},
		values:  []string{keyParameter},
		only:    []string{"recipient_key <> ''"},
		shared:  tenant != nil,
	}

	if hasName(tenant) {
		w.columns = []string{"tenant", "recipient_key"}
		w.values = []string{tenantParameter, keyParameter}
		w.only = append(w.only, "tenant <> ''")
		w.shared = false
	}
	return w
}

// jobsAt is like jobsTo, for the jobs to an address that have another key. The tenant is the index's last column, so other
// tenants' entries are skipped inside the index.
func jobsAt(tenant *string, tenantParameter, addressParameter string) indexScan {
	w := indexScan{table: addressedJobsSQL, columns: []string{"address"}, values: []string{addressParameter}}
	if tenant != nil {
		w.only = []string{"tenant = " + tenantParameter}
	}
	return w
}

// endedAs is like jobsOf, for one final status other than SENT.
func endedAs(tenant *string, tenantParameter, statusParameter string) indexScan {
	w := indexScan{
		table:   "@notification_outcomes",
		columns: []string{"status"},
		values:  []string{statusParameter},
		only:    []string{"status <> {sent}"},
	}

	if tenant != nil {
		w.columns = []string{"tenant", "status"}
		w.values = []string{tenantParameter, statusParameter}
	}
	return w
}

// searchBatch is the number of index entries scanned per statement.
const searchBatch = 5000

// search scans an index after an ID and returns up to limit matching jobs. Most entries may not match, so it scans in
// batches that fit the role's statement_timeout. Each batch returns its entry count, its last entry and its matches.
func search(
	ctx context.Context, pool *pgxpool.Pool, after uuid.UUID, limit int, batch func(after uuid.UUID, entries int) (sql string, args []any),
) (found []uuid.UUID, err error) {
	for entries := searchBatch; len(found) < limit; {
		var n int
		var last pgtype.UUID
		var more []pgtype.UUID
		sql, args := batch(after, entries)

		err := poolRead(ctx, pool, func(b *pgx.Batch) {
			b.Queue(sql, args...).QueryRow(func(row pgx.Row) error { return row.Scan(&n, &last, &more) })
		})

		switch {
		case TookTooLong(err) && entries > 1 && ctx.Err() == nil:
			entries = max(1, entries/10)
			continue
		case err != nil:
			return nil, err
		}

		for _, id := range more {
			found = append(found, id.Bytes)
		}

		if n < entries {
			break
		}

		after = last.Bytes
	}

	return found[:min(limit, len(found))], nil
}

const (
	// remainingCap caps the count of remaining rows. An operator needs to know whether to repeat a call, which does not
	// justify scanning the whole dead-letter queue each time.
	remainingCap = 100_000
	// remainingBatch is the number of rows counted per statement, small enough to fit the role's statement_timeout.
	remainingBatch = 5000
)

// countRemaining counts in batches, each of which returns a count and its last ID. A failed batch counts as one row instead
// of returning an error, because rows may remain and the operation itself succeeded.
func countRemaining(ctx context.Context, pool *pgxpool.Pool, after uuid.UUID, batch func(after uuid.UUID, limit int) (sql string, args []any)) (total int) {
	limit := remainingBatch
	for total < remainingCap {
		var n int
		var last pgtype.UUID
		sql, args := batch(after, min(limit, remainingCap-total))
		err := poolRead(ctx, pool, func(b *pgx.Batch) {
			b.Queue(sql, args...).QueryRow(func(row pgx.Row) error { return row.Scan(&n, &last) })
		})

		switch {
		case TookTooLong(err) && limit > 1:
			limit = max(1, limit/10)
			continue
		case err != nil:
			return total + 1
		}

		total += n
		if n < limit {
			return total
		}

		after = last.Bytes
	}

	return total
}
