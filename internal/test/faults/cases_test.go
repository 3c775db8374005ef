package main

import (
	"io/fs"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// The table is for people who look for what shows a promise. A test that was renamed must not be missed.
func TestCasesNameTestsThatExist(t *testing.T) {
	t.Parallel()
	declared := regexp.MustCompile(`(?m)^func ((?:Test|Fuzz)\w+)\(`)
	known := map[string]bool{}
	err := filepath.WalkDir("../../..", func(path string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() || !strings.HasSuffix(path, "_test.go") {
			return err
		}
		text, err := os.ReadFile(path)
		for _, found := range declared.FindAllStringSubmatch(string(text), -1) {
			known[found[1]] = true
		}
		return err
	})
	require.NoError(t, err)
	table, err := os.ReadFile("cases.md")
	require.NoError(t, err)
	names := regexp.MustCompile("`((?:Test|Fuzz)\\w+)`")
	rows := regexp.MustCompile(`(?m)^\| [A-Z].*\|.*$`).FindAllString(string(table), -1)
	require.Len(t, rows, 28+60)
	for _, row := range rows {
		found := names.FindAllStringSubmatch(row, -1)
		require.True(t, len(found) > 0 || strings.Contains(row, "not shown"), row)
		for _, name := range found {
			require.True(t, known[name[1]], "%s is no test: %s", name[1], row)
		}
	}
}
