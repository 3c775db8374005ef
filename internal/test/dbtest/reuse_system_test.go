package dbtest

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store/schema"
	"github.com/notifyq/notifyq/internal/test/level"
)

func TestSystemAlteredSchemaIsNotReused(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	for _, sql := range []string{
		`create table @.extra ()`,
		`create type @.extra as enum ()`,
		`drop function @.wake`,
		`vacuum @.channel_states`,
		`drop index @.operations_channel`,
		`alter table @.notifications alter channel drop not null`,
		`alter function @.check_invariants() cost 7`,
		`grant select on @.notifications to public`,
		`update @.` + schema.VersionTable + ` set version = 1`,
		`insert into @.channel_states (channel) values ('c'); analyze @.channel_states`,
	} {
		_, used, next := afterUse(t, sql)
		require.NotEqual(t, used.oid, next.oid, sql)
	}
}
