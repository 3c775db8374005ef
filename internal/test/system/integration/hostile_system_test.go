package integration

import (
	"maps"
	"testing"

	"github.com/jackc/pgx/v5"
)

func TestSystemRoleFormatsDoNotAffectAnyQueryMode(t *testing.T) {
	t.Parallel()
	for _, mode := range queryModes {
		liveWithEachFormat(t, mode)
	}
}

func TestSystemRoleMayForceJITAndParallelPlans(t *testing.T) {
	t.Parallel()
	liveAsRole(t, settings{
		"plan_cache_mode": "force_custom_plan", "jit": "on", "jit_above_cost": "0", "join_collapse_limit": "1", "geqo_threshold": "2",
		"parallel_setup_cost": "0", "parallel_tuple_cost": "0", "min_parallel_table_scan_size": "0", "min_parallel_index_scan_size": "0",
	}, pgx.QueryExecModeCacheStatement)
}

// Settings that an administrator may have put on our role, for other applications or by mistake. None may change
// behavior. Groups that do not interfere with each other are combined.
var hostile = map[string]settings{
	"serializable":          {"default_transaction_isolation": "serializable", "default_transaction_deferrable": "on"},
	"repeatable read":       {"default_transaction_isolation": "repeatable read"},
	"short timeouts":        {"statement_timeout": "5s", "lock_timeout": "20ms", "idle_in_transaction_session_timeout": "5s"},
	"odd times":             {"timezone": "Asia/Kathmandu", "datestyle": "SQL, DMY", "intervalstyle": "sql_standard"},
	"other odd times":       {"timezone": "America/St_Johns", "datestyle": "German", "intervalstyle": "iso_8601"},
	"odd texts":             {"bytea_output": "escape", "extra_float_digits": "-15", "array_nulls": "off", "quote_all_identifiers": "on"},
	"old strings":           {"standard_conforming_strings": "off", "backslash_quote": "off", "transform_null_equals": "on"},
	"planner made to guess": {"plan_cache_mode": "force_generic_plan", "enable_indexscan": "off", "enable_nestloop": "off", "enable_sort": "off"},
	"no triggers":           {"session_replication_role": "replica"},
	"no row security":       {"row_security": "off", "synchronous_commit": "off"},
	"nowhere to put it":     {"default_tablespace": "no_such_place", "temp_tablespaces": "no_such_place", "work_mem": "64kB"},
	"talkative":             {"client_min_messages": "debug1"},
	"no search path":        {"search_path": ""},
	"other small things":    {"default_toast_compression": "pglz", "track_activities": "off", "constraint_exclusion": "on", "xmloption": "document"},
}

func TestSystemRoleSettingsDoNotMatter(t *testing.T) {
	t.Parallel()
	for name, set := range hostile {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			set := maps.Clone(set)
			if set["standard_conforming_strings"] != "" && !newBundle(t).allowsOldStrings() {
				delete(set, "standard_conforming_strings")
			}

			liveAsRole(t, set, pgx.QueryExecModeCacheStatement)
		})
	}
}
