package migrate_test

import (
	"bytes"
	"encoding/json"
	"os"
	osexec "os/exec"
	"path/filepath"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/level"
	"github.com/notifyq/notifyq/migrate"
)

const printSQL = `package main

import (
	"fmt"

	"github.com/notifyq/notifyq/migrate"
)

func main() {
	script, err := migrate.SQL("")
	if err != nil {
		panic(err)
	}
	fmt.Print(script)
}`

// Git can convert line endings on checkout, also in an application's vendor directory. The test builds a program that
// embeds converted migrations.
func TestSystemMigrationsWithCRLFLoadUnchanged(t *testing.T) {
	level.Slow(t)
	t.Parallel()
	dir := t.TempDir()
	write := func(name string, text []byte) string {
		path := filepath.Join(dir, name)
		require.NoError(t, os.WriteFile(path, text, 0o600))
		return path
	}
	names, err := filepath.Glob("sql/*.sql")
	require.NoError(t, err)
	require.NotEmpty(t, names)
	replace := map[string]string{"printsql/main.go": write("main.go", []byte(printSQL))}
	for _, name := range names {
		text, err := os.ReadFile(name)
		require.NoError(t, err)
		replace[name] = write(filepath.Base(name), bytes.ReplaceAll(text, []byte("\n"), []byte("\r\n")))
	}
	overlay, err := json.Marshal(map[string]map[string]string{"Replace": replace})
	require.NoError(t, err)

	program := filepath.Join(dir, "printsql.exe")
	out, err := osexec.CommandContext(t.Context(), "go", "build", "-overlay", write("overlay.json", overlay), "-o", program, "./printsql").CombinedOutput()
	require.NoError(t, err, "%s", out)
	got, err := osexec.CommandContext(t.Context(), program).CombinedOutput()
	require.NoError(t, err, "%s", got)

	want, err := migrate.SQL("")
	require.NoError(t, err)
	require.Zero(t, strings.Count(string(got), "\r"), "carriage returns in the loaded migrations")
	require.Equal(t, want, string(got))
}
