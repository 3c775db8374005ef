package dbtest

import (
	"context"
	"os"
	"path/filepath"
	"strings"

	"github.com/jackc/pgx/v5"
)

// Divide runs divide.sql with the condition gone. root is the path of the repository. A setting has the form "name = value".
func (db *DB) Divide(ctx context.Context, root, gone string, settings ...string) error {
	script, err := os.ReadFile(filepath.Join(root, "examples/shards/divide.sql"))
	if err != nil {
		return err
	}

	var sql strings.Builder
	for _, setting := range settings {
		sql.WriteString("set local " + setting + ";\n")
	}

	variables := strings.NewReplacer(":schema", db.Schema, ":gone", gone, ":'gone'", "$gone$"+gone+"$gone$", `\set ON_ERROR_STOP on`, "")
	sql.WriteString(variables.Replace(string(script)))

	_, err = db.Pool.Exec(ctx, sql.String(), pgx.QueryExecModeSimpleProtocol)
	return err
}
