package core

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// These tests read the source, because importing every package would cost far more.

func TestEveryProviderRegistersItsCheck(t *testing.T) {
	t.Parallel()
	declared := search(t, "providers", `\nfunc (Check)\(`)
	require.Contains(t, declared, "providers/smtp Check")

	registered := search(t, "providers", `\nfunc init\(\) \{\s+core\.RegisterCheck\((\w+)\)`)
	require.Equal(t, declared, registered, "add: func init() { core.RegisterCheck(Check) }")
}

func TestOnlyOnePlaceIdentifiesFunctions(t *testing.T) {
	t.Parallel()
	found := search(t, ".", `\.(FuncForPC|CallersFrames|Pointer\(\)|UnsafePointer\(\))`)
	require.Equal(t, []string{"internal/core Pointer()"}, found, "see identity.go")
}

// search returns the directory and the first group of each match in the product's code under dir.
func search(t *testing.T, dir, pattern string) []string {
	t.Helper()
	module := os.DirFS("../..")
	expression := regexp.MustCompile(pattern)
	skipped := []string{".git", ".ci", "examples", "node_modules", "test", "testdata"}

	var found []string
	err := fs.WalkDir(module, dir, func(name string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if entry.IsDir() && slices.Contains(skipped, entry.Name()) {
			return fs.SkipDir
		}
		if path.Ext(name) != ".go" || strings.HasSuffix(name, "_test.go") {
			return nil
		}

		text, err := fs.ReadFile(module, name)
		if err != nil {
			return err
		}

		for _, match := range expression.FindAllSubmatch(text, -1) {
			found = append(found, path.Dir(name)+" "+string(match[1]))
		}
		return nil
	})
	require.NoError(t, err)
	return found
}
