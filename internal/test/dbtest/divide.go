package dbtest

import (
	"context"
	"os"
	"path/filepath"
	"regexp"
	"strings"

	"github.com/jackc/pgx/v5"
)

// psqlCommands matches what only psql can run: its settings, and the blocks for optional variables.
var psqlCommands = regexp.MustCompile(`(?ms)^\\set .*?$|^\\if .*?^\\endif$`)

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

	variables := strings.NewReplacer(":schema", db.Schema, ":gone", gone, ":'gone'", "$gone$"+gone+"$gone$")
	sql.WriteString(variables.Replace(psqlCommands.ReplaceAllString(string(script), "")))

	_, err = db.Pool.Exec(ctx, sql.String(), pgx.QueryExecModeSimpleProtocol)
	return err
}
