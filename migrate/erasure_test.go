package migrate_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/migrate"
)

func TestUpgradeLetsOnlyAuditLogWritersErase(t *testing.T) {
	t.Parallel()
	for privilege, want := range map[string]string{"insert": "true", "select": "false"} {
		admin, role, _ := withRole(t)
		_, err := admin.Exec(t.Context(), upTo(t, 11)+"; grant "+privilege+" on notifyq.operations to "+role)
		require.NoError(t, err)
		_, err = migrate.Up(t.Context(), admin, migrate.Options{})
		require.NoError(t, err)
		require.Equal(t, want, text(t, admin, "select has_function_privilege('"+role+"', 'notifyq.record_erasure'::regproc, 'execute')::text"))
	}
}
