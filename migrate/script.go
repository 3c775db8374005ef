package migrate

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/tern/v2/migrate"

	"github.com/notifyq/notifyq/internal/store/schema"
)

// UpgradeOptions configures [UpgradeSQL].
type UpgradeOptions struct {
	// Schema is the PostgreSQL schema for the notifyq tables. The default is "notifyq".
	Schema string

	// From is the schema's current version, as reported by Status. For 0, the result is the same as from SQL.
	From int

	// Online builds indexes concurrently, so that the queue keeps working during the upgrade. The script must then run
	// outside a transaction, and can be repeated after a failure. Its steps are delimited by goose annotations, which
	// other tools treat as comments.
	Online bool
}

// UpgradeSQL returns a script that upgrades a schema to this release's version, for use with another migration tool.
// Unless opts.Online is set, run it in one transaction, which blocks the queue until it commits. The script fails before
// changing anything if the schema's version is not opts.From, or if the application's objects conflict with the upgrade.
func UpgradeSQL(opts UpgradeOptions) (string, error) {
	switch {
	case opts.From < 0 || opts.From > schema.Version:
		return "", fmt.Errorf("migrate: the version to upgrade from must be between 0 and %d", schema.Version)
	case opts.From == 0 && opts.Online:
		return "", errors.New("migrate: an online upgrade requires the version to upgrade from")
	case opts.From == 0:
		return SQL(opts.Schema)
	}

	valid, err := Options{Schema: opts.Schema}.withDefaults()
	if err != nil {
		return "", fmt.Errorf("migrate: %w", err)
	}

	all, err := loadMigrations(context.Background(), valid.Schema)
	if err != nil {
		return "", fmt.Errorf("migrate: %w", err)
	}

	prologue, err := checksSQL(valid.Schema, opts.From, requireVersionSQL(valid.Schema, all[:opts.From]))
	if err != nil {
		return "", fmt.Errorf("migrate: %w", err)
	}

	pending := all[opts.From:]
	title := fmt.Sprintf("Upgrades notifyq's schema from version %d to %d.", opts.From, schema.Version)
	epilogue := setVersionSQL(valid.Schema, schema.Version)
	if opts.From >= usersVersion {
		epilogue += "\n" + forCopiedSQL(valid.Schema, "raise warning '"+copiedWarning+": %; to remove it, run: %', g.role, g.remedy")
	}

	var script strings.Builder
	if opts.Online {
		script.WriteString("-- " + title + " Run it outside a transaction.\n-- +goose NO TRANSACTION\n-- +goose Up\n")
		writeSteps(&script, prologue)
		for _, migration := range pending {
			writeSteps(&script, onlineSteps(valid.Schema, migration)...)
		}
		writeSteps(&script, epilogue, "reset lock_timeout;")
	} else {
		fmt.Fprintf(&script, "/* %s Run it in one transaction, which blocks the queue until it commits. */\n", title) // see SQL
		fmt.Fprintf(&script, "\n%s\n\nset local %s;\n", prologue, shortLockWait)
		for _, migration := range pending {
			fmt.Fprintf(&script, "\n-- %s\n\n%s\n", migration.Name, inOneTransaction(migration.UpSQL))
		}
		fmt.Fprintf(&script, "\n%s\nset local lock_timeout to default;\n", epilogue)
	}

	return withGrants(&script, valid.Schema)
}

// shortLockWait is short because workers queue behind a statement that waits for a table lock.
const shortLockWait = "lock_timeout = '5s'"

func writeSteps(script *strings.Builder, steps ...string) {
	for _, sql := range steps {
		fmt.Fprintf(script, "\n-- +goose StatementBegin\n%s\n-- +goose StatementEnd\n", strings.TrimSpace(sql))
	}
}

// onlineSteps returns a migration as idempotent steps.
func onlineSteps(schemaName string, migration *migrate.Migration) []string {
	var steps []string
	for _, s := range stepsOf(migration) {
		// The early migrations were not written to be repeated.
		if migration.Sequence < firstInSteps {
			s.sql = strings.ReplaceAll(s.sql, "add column ", "add column if not exists ")
		}

		if !concurrentPattern.MatchString(s.sql) {
			steps = append(steps, "set "+shortLockWait+";\n"+strings.TrimSpace(s.sql))
			continue
		}

		steps = append(steps, "reset lock_timeout;")

		// A failed build leaves an invalid index, which IF NOT EXISTS would keep.
		if index := indexBuildPattern.FindStringSubmatch(s.sql); index != nil {
			steps = append(steps, fmt.Sprintf("drop index concurrently if exists %s.%s;", schema.Quote(schemaName), index[1]))
		}

		steps = append(steps, s.sql)
	}

	return steps
}

// checksTemplate runs a script's checks twice. Only a client that ignored the first failure can reach the second. It keeps no
// state between the two, because a pooler could pass that on to the application. After SET ROLE, a session may be unable to end itself.
const checksTemplate = `do $$
%[1]s
end $$;

-- psql continues after an error unless ON_ERROR_STOP is set. This repeats the checks, and ends the session if they fail.
do $$
%[1]s
exception when others then
    begin
        perform pg_catalog.pg_terminate_backend(pg_catalog.pg_backend_pid());
    exception when insufficient_privilege then
        set default_transaction_read_only = on;
    end;
end $$;`

// checksSQL returns the start of a script. It runs the PL/pgSQL statements in versionCheck, and then does the same as checkNames.
func checksSQL(schemaName string, from int, versionCheck string) (string, error) {
	takenNames, err := takenNamesSQL(schemaName, from)
	if err != nil {
		return "", err
	}

	refusal := &schema.Error{Problem: schema.NamesTaken, Schema: schemaName, Object: "%"}
	checks := fmt.Sprintf(`declare
    installed integer;
    taken text;
begin
    %s
    taken := (%s);
    if taken <> '' then
        raise exception '%s', taken;
    end if;`, versionCheck, takenNames, refusal.Error())

	return fmt.Sprintf(checksTemplate, checks), nil
}

// requireNewSQL fails if notifyq is installed, so that its own tables are not reported as the application's.
func requireNewSQL(schemaName string) string {
	return fmt.Sprintf(`if %s then
        raise exception 'notifyq is already installed in schema %s; upgrade it with migrate sql -from N';
    end if;`, installedSQL(schemaName), schemaName)
}

// requireVersionSQL fails unless the schema is at the version of the last applied migration. If a schema-only dump has lost the
// version, it relies on the comment. An interrupted online script may have advanced that as far as this release's version.
func requireVersionSQL(schemaName string, applied []*migrate.Migration) string {
	return fmt.Sprintf(`if not %[4]s then
        raise exception 'notifyq is not installed in schema %[5]s; use migrate sql without -from';
    end if;
    installed := (select coalesce(max(version), 0) from %[1]s);
    if installed = 0 then
        installed := %[6]s;
        if installed between %[2]d and %[7]d then
            installed := %[2]d;
        end if;
    end if;
    if installed not in (0, %[2]d) then
        raise exception 'this script upgrades notifyq from version %[2]d, but the schema has version %%; use migrate sql -from %%', installed, installed;
    end if;
    if installed = 0 and not %[3]s then
        raise exception 'notifyq''s schema has no version, as after a schema-only dump, and lacks objects of version %[2]d; run migrate up';
    end if;`,
		versionTable(schemaName),
		len(applied),
		hasObjectsSQL(schemaName, applied),
		installedSQL(schemaName),
		schemaName,
		commentedVersionSQL(schemaName),
		schema.Version,
	)
}

// hasObjectsSQL is the condition that a schema without a version comment has the applied migrations.
func hasObjectsSQL(schemaName string, applied []*migrate.Migration) string {
	if len(applied) > lastInferred {
		return "false" // the last of them would have written the comment
	}

	var objects []string
	for _, migration := range applied {
		objects = append(objects, createdObjects(migration)...)
	}
	return fmt.Sprintf(`array(%s) @> '{"%s"}'`, objectsSQL(schemaName), strings.Join(objects, `","`))
}
