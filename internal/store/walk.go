package store

import "strings"

// walk describes an index scan on table. columns are the leading index columns, which must equal values and are
// followed by id. only is the partial index predicate.
type walk struct {
	table           string
	columns, values []string
	only            []string
	// shared reports whether the scan includes other tenants' entries.
	shared bool
}

// The last column uses a range instead of equality, and ORDER BY lists all columns. With equality, the planner would
// drop the column from the ordering, choose the primary key and scan all jobs to find a small tenant's. Earlier columns
// use '= any' for the same reason; a row comparison that started with them would not stop the scan when the last column
// changes.

// older returns the conditions for entries before id, using the table alias x.
func (w walk) older(x, id string) string { return w.bounds(x, "<", id, ">=") }

// newer returns the conditions for entries after id.
func (w walk) newer(x, id string) string { return w.bounds(x, ">", id, "<=") }

func (w walk) bounds(x, beyond, id, within string) string {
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
func (w walk) entry(x string) []string { return append(prefixed(x, w.columns), x+".id") }

// order returns the index order, and newestFirst its reverse.
func (w walk) order(x string) string       { return strings.Join(w.entry(x), ", ") }
func (w walk) newestFirst(x string) string { return strings.Join(w.entry(x), " desc, ") + " desc" }

// No job's id comes before firstID or after lastID.
const (
	firstID = "'00000000-0000-0000-0000-000000000000'::uuid"
	lastID  = "'ffffffff-ffff-ffff-ffff-ffffffffffff'::uuid"
)

// latest returns the SQL to scan from newest to oldest, using the table alias x.
func (w walk) latest(x string) string {
	return w.table + " " + x + " where " + w.older(x, lastID) + " order by " + w.newestFirst(x)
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
func jobsOf(tenant *string, tenantParameter string) walk {
	if hasName(tenant) {
		return walk{table: "@notifications", columns: []string{"tenant"}, values: []string{tenantParameter}, only: []string{"tenant <> ''"}}
	}
	return walk{table: "@notifications", shared: tenant != nil}
}

// jobsTo is like jobsOf, for one recipient.
func jobsTo(tenant *string, tenantParameter, keyParameter string) walk {
	w := walk{
		table: "@notifications", columns: []string{"recipient_key"}, values: []string{keyParameter}, only: []string{"recipient_key <> ''"},
		shared: tenant != nil,
	}
	if hasName(tenant) {
		w.columns, w.values = []string{"tenant", "recipient_key"}, []string{tenantParameter, keyParameter}
		w.only, w.shared = append(w.only, "tenant <> ''"), false
	}
	return w
}

// endedAs is like jobsOf, for one final status other than SENT.
func endedAs(tenant *string, tenantParameter, statusParameter string) walk {
	w := walk{table: "@notification_outcomes", columns: []string{"status"}, values: []string{statusParameter}, only: []string{"status <> {sent}"}}
	if tenant != nil {
		w.columns, w.values = []string{"tenant", "status"}, []string{tenantParameter, statusParameter}
	}
	return w
}
