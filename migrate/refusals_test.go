package migrate_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/migrate"
)

func TestSystemUpgradeMarksOnlyTheEntriesOfRefusals(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	const beforeRefusals = 71
	pool := atVersion(t, beforeRefusals)

	exec(t, pool, `
		insert into notifyq.notification_outcomes (id, first_attempt_at, finished_at, status, attempt_count, max_attempts, tenant, reason)
		values (md5('refused')::uuid, now(), now(), 3, 1, 1, '', 'refused'), (md5('sent')::uuid, now(), now(), 2, 1, 1, '', null);

		insert into notifyq.suppressions (id, address_hash, created_at, tenant, channel, category, address, reason, job_id, repeated_at)
		select gen_random_uuid(), 1, now(), '', 'EMAIL', '', address, reason, md5(job)::uuid, repeated_at
		  from (values ('dead', 'bounce', 'refused', null), ('stopped', 'stop', 'refused', null), ('stop reported', 'stop', 'refused', now()),
		               ('bounce reported', 'bounce', 'sent', null), ('imported', 'bounce', null, null)) x (address, reason, job, repeated_at)`)

	_, err := migrate.QuickUp(t.Context(), pool, migrate.Options{})
	require.NoError(t, err)
	require.Equal(t, "dead, stopped", text(t, pool, "select string_agg(address, ', ' order by address) from notifyq.suppressions where refused"))
}
