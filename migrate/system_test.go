//go:build system

package migrate_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/store/schema"
	"github.com/notifyq/notifyq/migrate"
)

func TestSystemUpgradeFromEveryVersion(t *testing.T) {
	t.Parallel()
	versions := make([]int, schema.Version)
	for i := range versions {
		versions[i] = i
	}
	t.Run("PostgreSQL", func(t *testing.T) { checkUpgrades(t, versions) })
	t.Run("Citus", func(t *testing.T) { checkCitusUpgrades(t, versions) })
}

func TestSystemConcurrentMigrators(t *testing.T) {
	t.Parallel()
	checkConcurrentMigrators(t, 5)
}

// Each round fails a different DDL command. The rounds share a database, because creating one is slow.
func TestSystemUpResumesAfterFailureInAnyCommand(t *testing.T) {
	t.Parallel()
	pool := atVersion(t, schema.Version)
	want, oldSchema := text(t, pool, definitions), upTo(t, lastInOneTransaction)
	for n := 1; ; n++ {
		exec(t, pool, "drop schema notifyq cascade; %s", oldSchema)
		exec(t, pool, `
			create sequence public.commands;
			create function public.fail() returns event_trigger language plpgsql as $$
			begin
				if nextval('public.commands') = %d then raise exception 'injected failure'; end if;
			end $$;
			create event trigger fail on ddl_command_end execute function public.fail()`, n)
		_, err := migrate.Up(t.Context(), pool, migrate.Options{})
		if err == nil {
			require.Greater(t, n, 5, "every command has failed once")
			return
		}
		require.ErrorContains(t, err, "injected failure")
		exec(t, pool, "drop event trigger fail; drop function public.fail; drop sequence public.commands")
		_, err = migrate.Up(t.Context(), pool, migrate.Options{})
		require.NoError(t, err)
		require.Equal(t, want, text(t, pool, definitions), "after a failure in command %d", n)
	}
}
