package docs_test

import (
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

// Without the tag, a phone lays a page out 980 pixels wide and shrinks it.
func TestEveryPageHasAViewport(t *testing.T) {
	t.Parallel()
	const files = `\.(md|html|tmpl)$|^(examples|cmd/internal/dev|internal/(dev|starter|test/docs))/.*\.go$`
	doctype := regexp.MustCompile(`(?i)<!doctype html>`)
	viewport := regexp.MustCompile(`<meta name="viewport" content="width=device-width`)

	pages := 0
	for _, name := range paths(t, files) {
		if strings.HasSuffix(name, "_test.go") || strings.Contains(name, "testdata/") {
			continue
		}

		for _, page := range doctype.Split(read(t, name), -1)[1:] {
			pages++
			assert.True(t, viewport.MatchString(page), "a page in %s has no viewport tag", name)
		}
	}
	require.NotZero(t, pages)
}
