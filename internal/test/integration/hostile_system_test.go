//go:build system

package integration

import (
	"testing"

	"github.com/jackc/pgx/v5"
)

func TestSystemRoleFormatsDoNotAffectAnyQueryMode(t *testing.T) {
	t.Parallel()
	for _, mode := range queryModes {
		if mode != pgx.QueryExecModeSimpleProtocol { // covered by the default tier
			liveWithEachFormat(t, mode)
		}
	}
}

func TestSystemRoleMayForceJITAndParallelPlans(t *testing.T) {
	t.Parallel()
	liveAsRole(t, settings{
		"plan_cache_mode": "force_custom_plan", "jit": "on", "jit_above_cost": "0", "join_collapse_limit": "1", "geqo_threshold": "2",
		"parallel_setup_cost": "0", "parallel_tuple_cost": "0", "min_parallel_table_scan_size": "0", "min_parallel_index_scan_size": "0",
	}, pgx.QueryExecModeCacheStatement)
}
