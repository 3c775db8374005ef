package migrate

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq/internal/store/schema"
)

// Grants returns the GRANT statements that let role use the schema without being able to alter it. They are needed when
// the application and the migrations use different roles. Run them as the schema owner after every upgrade; they are
// idempotent. A final REVOKE protects the functions that run as the owner, which a restore without privileges opens to
// every role. An empty schemaName means "notifyq".
func Grants(schemaName, role string) (string, error) {
	sql, err := grantsSQL(schemaName, role)
	if err != nil {
		return "", err
	}
	return sql + revokePublicSQL(cmp.Or(schemaName, schema.Default)), nil
}

func grantsSQL(schemaName, role string) (string, error) {
	opts, err := Options{Schema: schemaName}.withDefaults()
	if err != nil {
		return "", fmt.Errorf("migrate: %w", err)
	}
	if role == "" || strings.ContainsRune(role, 0) {
		return "", errors.New("migrate: role name must not be empty or contain NUL")
	}

	grantee := pgx.Identifier{role}.Sanitize()
	qualify := func(names []string) string {
		qualified := make([]string, len(names))
		for i, name := range names {
			qualified[i] = schema.Quote(opts.Schema) + "." + name
		}
		return strings.Join(qualified, ", ")
	}

	readOnly := append(schema.Views(), schema.VersionTable)
	functions := append(schema.Functions(), schema.ServiceFunctions()...)

	var script strings.Builder
	fmt.Fprintf(&script, "grant usage on schema %s to %s;\n", schema.Quote(opts.Schema), grantee)
	fmt.Fprintf(&script, "grant select on %s to %s;\n", qualify(readOnly), grantee)

	for _, table := range schema.Tables() {
		rights := strings.ToLower(strings.Join(schema.Rights(table), ", "))
		fmt.Fprintf(&script, "grant %s on %s to %s;\n", rights, qualify([]string{table}), grantee)
	}

	fmt.Fprintf(&script, "grant execute on function %s to %s;\n", qualify(functions), grantee)
	return script.String(), nil
}

const roleExistsSQL = "select exists (select from pg_catalog.pg_roles where rolname = $1)"

// checkGrantee verifies that the GrantTo role exists before any migration runs.
func checkGrantee(ctx context.Context, conn *pgx.Conn, opts runOptions) error {
	if opts.GrantTo == "" {
		return nil
	}

	var exists bool
	if err := conn.QueryRow(ctx, roleExistsSQL, opts.GrantTo).Scan(&exists); err != nil {
		return err
	}
	if !exists {
		return &schema.Error{Problem: schema.RoleMissing, Schema: opts.Schema, Role: opts.GrantTo}
	}
	return nil
}

// runGrants runs the grants in the current transaction.
func runGrants(ctx context.Context, conn *pgx.Conn, opts runOptions) error {
	sql, err := grantsSQL(opts.Schema, opts.GrantTo)
	if err != nil {
		return err
	}

	if err := lockSchema(ctx, conn, opts); err != nil { // concurrent grants on one table fail
		return err
	}

	if _, err := conn.PgConn().Exec(ctx, sql).ReadAll(); err != nil {
		return explainError(fmt.Errorf("grant: %w", err))
	}

	opts.Logger.InfoContext(ctx, "grants made", "schema", opts.Schema, "role", opts.GrantTo)
	return nil
}
