package migrate

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq/internal/store/schema"
)

// Grants returns the statements that let a role work with the schema and change nothing about it, for services whose
// role is not the one that migrates. To be run by the schema's owner after every upgrade; running them again is
// harmless. An empty schema name means notifyq.
func Grants(schemaName, role string) (string, error) {
	opts, err := Options{Schema: schemaName}.withDefaults()
	if err != nil {
		return "", fmt.Errorf("migrate: %w", err)
	}
	if role == "" || strings.ContainsRune(role, 0) {
		return "", errors.New("migrate: role name must not be empty or contain NUL")
	}
	to := pgx.Identifier{role}.Sanitize()
	within := func(names []string) string {
		qualified := make([]string, len(names))
		for i, name := range names {
			qualified[i] = schema.Quote(opts.Schema) + "." + name
		}
		return strings.Join(qualified, ", ")
	}
	var b strings.Builder
	fmt.Fprintf(&b, "grant usage on schema %s to %s;\n", schema.Quote(opts.Schema), to)
	fmt.Fprintf(&b, "grant select on %s to %s;\n", within(append(schema.Views(), schema.VersionTable)), to)
	for _, table := range schema.Tables() {
		rights := strings.ToLower(strings.Join(schema.Rights(table), ", "))
		fmt.Fprintf(&b, "grant %s on %s to %s;\n", rights, within([]string{table}), to)
	}
	fmt.Fprintf(&b, "grant execute on function %s to %s;\n", within(append(schema.Functions(), schema.ServiceFunctions()...)), to)
	return b.String(), nil
}

// checkGrantee asks for the role before anything is migrated for it.
func checkGrantee(ctx context.Context, conn *pgx.Conn, opts Options) error {
	if opts.GrantTo == "" {
		return nil
	}
	var exists bool
	err := conn.QueryRow(ctx, "select exists (select from pg_catalog.pg_roles where rolname = $1)", opts.GrantTo).Scan(&exists)
	if err == nil && !exists {
		err = &schema.Error{Problem: schema.RoleMissing, Schema: opts.Schema, Role: opts.GrantTo}
	}
	return err
}

// grant runs the grants. The caller holds the lock: two that change the rights of one table at once fail.
func grant(ctx context.Context, conn *pgx.Conn, opts Options) error {
	sql, err := Grants(opts.Schema, opts.GrantTo)
	if err != nil {
		return err
	}
	// All or none, in one message: the simple protocol's.
	if _, err := conn.PgConn().Exec(ctx, sql).ReadAll(); err != nil {
		return explain(fmt.Errorf("grant: %w", err))
	}
	opts.Logger.InfoContext(ctx, "grants made", "schema", opts.Schema, "role", opts.GrantTo)
	return nil
}
