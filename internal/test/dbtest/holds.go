package dbtest

import (
	"testing"

	"github.com/google/uuid"
)

// HoldTenant records an open circuit for a tenant's EMAIL jobs, as a worker does after account errors.
func (db *DB) HoldTenant(t testing.TB, tenant string, job uuid.UUID) {
	t.Helper()
	_, err := db.Pool.Exec(t.Context(), `insert into `+db.Schema+`.holds
		(channel, open, kind, tenant, destination, recipient, cause, wide, job_id, since, probe_at, retry_at, expires_at)
		values ('EMAIL', true, 4, $1, '', 0, 'misconfigured', false, $2, now(), now(), now(), now() + interval '1 hour')`, tenant, job)
	if err != nil {
		t.Fatalf("insert hold: %v", err)
	}
}
