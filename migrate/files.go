package migrate

import (
	"context"
	"embed"
	"fmt"
	"io/fs"
	"strings"

	"github.com/jackc/tern/v2/migrate"

	"github.com/notifyq/notifyq/internal/store/schema"
)

//go:embed sql/*.sql
var files embed.FS

// loadTemplates reads the migration templates, whose only parameter is the schema name.
func loadTemplates(migrator *migrate.Migrator, schemaName string) error {
	folder, err := fs.Sub(files, "sql")
	if err != nil {
		return err
	}

	migrator.Data["Schema"] = schema.Quote(schemaName)
	if err := migrator.LoadMigrations(folder); err != nil {
		return fmt.Errorf("load the migrations: %w", err)
	}

	// Git may have checked the files out with CRLF. The patterns that split them into steps and statements expect LF.
	for _, migration := range migrator.Migrations {
		migration.UpSQL = strings.ReplaceAll(migration.UpSQL, "\r\n", "\n")
	}

	migrator.Migrations[usersVersion-1].UpSQL += revokeCopiedStep(schemaName)
	for _, migration := range migrator.Migrations[lastInferred:] {
		migration.UpSQL += versionCommentStep(schemaName, migration.Sequence)
	}
	return nil
}

// loadMigrations loads the migrations without a database connection.
func loadMigrations(ctx context.Context, schemaName string) ([]*migrate.Migration, error) {
	migrator, err := migrate.NewMigrator(ctx, nil, versionTable(schemaName))
	if err != nil {
		return nil, err
	}

	if err := loadTemplates(migrator, schemaName); err != nil {
		return nil, err
	}
	return migrator.Migrations, nil
}

// versionTable returns the table's name for use in SQL.
func versionTable(schemaName string) string {
	return schema.Quote(schemaName) + "." + schema.VersionTable
}

// exampleRole is the placeholder role in the output of SQL.
const exampleRole = "notifyq_app"

// createSchemaTemplate is the script's form of createSchema.
const createSchemaTemplate = `do $$ begin
    if pg_catalog.to_regnamespace('%[1]s') is null then
        create schema if not exists %[1]s;
    end if;
end $$;
`

// SQL returns all migrations as one script for use with another migration tool. Run it in a single transaction (psql -1).
// Like [Up], it refuses names that are taken. It records the schema version, so Up, [Status] and [Validate] work afterwards. It
// ends with commented-out grants for an application role. An empty schemaName means "notifyq".
func SQL(schemaName string) (string, error) {
	opts, err := Options{Schema: schemaName}.withDefaults()
	if err != nil {
		return "", fmt.Errorf("migrate: %w", err)
	}

	all, err := loadMigrations(context.Background(), opts.Schema)
	if err != nil {
		return "", fmt.Errorf("migrate: %w", err)
	}

	checks, err := checksSQL(opts.Schema, beforeVersionTable, requireNewSQL(opts.Schema))
	if err != nil {
		return "", fmt.Errorf("migrate: %w", err)
	}

	var script strings.Builder
	table := versionTable(opts.Schema)

	// Rails 6.1 takes exponential time to classify a long script that starts with a line comment.
	fmt.Fprintf(&script, "/* notifyq's schema, version %d. Run it in one transaction. */\n\n", schema.Version)
	fmt.Fprintf(&script, "%s\n\n", checks)
	fmt.Fprintf(&script, createSchemaTemplate, schema.Quote(opts.Schema))
	fmt.Fprintf(&script, "create table %s (version int4 not null primary key);\n", table)
	fmt.Fprintf(&script, "insert into %s (version) values (0);\n", table)

	for _, migration := range all {
		fmt.Fprintf(&script, "\n-- %s\n\n%s\n\nupdate %s set version = %d;\n",
			migration.Name,
			inOneTransaction(migration.UpSQL),
			table,
			migration.Sequence,
		)
	}

	return withGrants(&script, opts.Schema)
}

// withGrants ends a script with commented-out grants.
func withGrants(script *strings.Builder, schemaName string) (string, error) {
	grants, err := Grants(schemaName, exampleRole)
	if err != nil {
		return "", err
	}

	script.WriteString("\n-- If the application uses a separate role, substitute its name and run these grants after each upgrade:\n--\n")
	for line := range strings.Lines(grants) {
		script.WriteString("-- " + line)
	}

	return script.String(), nil
}
