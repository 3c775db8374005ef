package e2e_test

import (
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/dbtest"
	"github.com/notifyq/notifyq/migrate"
)

// Runs the guide's recipes: a new installation, and an old schema's installation followed by the upgrade. Neither can be rolled back.
// psql stands in for Flyway, which also sends one statement at a time.
func TestSystemMigrationToolRecipes(t *testing.T) {
	begin(t)
	guide, err := os.ReadFile("../../../../docs/guides/database.md")
	require.NoError(t, err)
	current, oldScript := filepath.Dir(binary(t, "notifyq-api")), writeOldScript(t)

	const (
		goose         = `goose postgres "$DATABASE_URL" `
		golangMigrate = `migrate -path . -database "$DATABASE_URL" `
		rails         = `ruby -rlogger -ractive_record -e 'Process.setrlimit(:CPU, 30)
			ActiveRecord::Base.establish_connection(ENV["DATABASE_URL"])
			ActiveRecord::MigrationContext.new("db/migrate", ActiveRecord::SchemaMigration).send(ARGV[0])' `
	)

	for name, tool := range map[string]struct{ up, down, resume string }{
		"goose": {up: goose + "up", down: goose + "reset", resume: goose + "up"},
		"golang-migrate": {
			up:     golangMigrate + "up",
			down:   golangMigrate + "down -all",
			resume: golangMigrate + "force $(ls *.up.sql | wc -l); " + golangMigrate + "up",
		},
		"Flyway": {up: `psql -qX -v ON_ERROR_STOP=1 -f V*.sql "$DATABASE_URL"; rm V*.sql`},
		"Rails":  {up: rails + "migrate", down: rails + "rollback"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			if _, err := exec.LookPath(strings.Fields(tool.up)[0]); err != nil {
				t.Skip(err)
			}

			_, section, found := strings.Cut(string(guide), "## "+name)
			require.True(t, found, "the guide has no recipe")
			recipes := regexp.MustCompile("(?s)```sh\n(.*?)```").FindAllStringSubmatch(section, 2)
			install := recipes[0][1] + tool.up
			installOld := strings.Replace(install, "notifyq-api migrate sql", "cat '"+oldScript+"'", 1)
			require.NotEqual(t, install, installOld)
			upgrade := regexp.MustCompile(`-from \w+`).ReplaceAllString(recipes[1][1], "-from "+oldSchema) + tool.up

			for _, script := range []string{install, installOld + "\n" + upgrade} {
				lines := []string{"mkdir -p db/migrate", script}
				if tool.down != "" {
					lines = append(lines,
						"if "+tool.down+" 2>down.log; then echo the rollback succeeded; exit 1; fi",
						"cat down.log",
						"grep -Eq '(^|ERROR: |failed: )notifyq has no down migrations' down.log",
						tool.resume,
					)
				}

				lines = append(lines, "notifyq-api migrate up")
				require.Contains(t, shell(t, current, strings.Join(lines, "\n")), "nothing to do")
			}
		})
	}
}

func TestSystemMigrateCommandNamesTheApplicationsTables(t *testing.T) {
	begin(t)
	output := shell(t, filepath.Dir(binary(t, "notifyq-api")), `
		psql -qX -c 'create table users (id int); create table workers (id int)' "$DATABASE_URL"
		! DATABASE_SCHEMA=public notifyq-api migrate up`)

	require.Contains(t, output, "table public.users, table public.workers")
	require.Contains(t, output, "separate schema")
}

// oldSchema is the schema version of 0.2.0. Upgrading from it builds indexes concurrently, which each tool must allow.
const oldSchema = "11"

// writeOldScript writes the script that installs oldSchema. Migrations never change, so it is the start of today's script.
func writeOldScript(t *testing.T) (file string) {
	t.Helper()
	script, err := migrate.SQL("notifyq")
	require.NoError(t, err)
	end := "set version = " + oldSchema + ";\n"
	start, _, found := strings.Cut(script, end)
	require.True(t, found)
	file = filepath.Join(t.TempDir(), "install.sql")
	require.NoError(t, os.WriteFile(file, []byte(start+end), 0o600))
	return file
}

func TestSystemSchemaOnlyDumpIsRepaired(t *testing.T) {
	begin(t)
	output := shell(t, filepath.Dir(binary(t, "notifyq-api")), `
		notifyq-api migrate up
		pg_dump --schema-only --clean -f structure.sql "$DATABASE_URL" || exit 0
		psql -qX -v ON_ERROR_STOP=1 -f structure.sql "$DATABASE_URL"
		notifyq-api migrate up`)
	if strings.Contains(output, "server version mismatch") {
		t.Skip("pg_dump is older than the server")
	}
	require.Contains(t, output, "schema version restored")
}

// shell runs a script with an empty directory and database, and with the given binaries on its path.
func shell(t *testing.T, binaries, script string) string {
	t.Helper()
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", script)
	cmd.Dir = t.TempDir()
	cmd.Env = []string{
		"PATH=" + binaries + ":" + os.Getenv("PATH"), "DATABASE_URL=" + dbtest.NewDatabase(t), "LANG=C.UTF-8",
	}
	output, err := cmd.CombinedOutput()
	require.NoError(t, err, "%s", output[max(0, len(output)-3000):])
	return string(output)
}
