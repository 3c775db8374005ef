// Package docs_test checks the Markdown pages: snippets compile, links resolve, named files exist and guides stay short.
package docs_test

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const (
	manualPages   = `^(README|DESIGN|CHANGELOG|deploy/README|docs/.+)\.md$`
	maxGuideWords = 1000
)

var repository = os.DirFS("../../..")

// paths returns the repository's files and folders that match pattern. There must be at least one.
func paths(t *testing.T, pattern string) (names []string) {
	t.Helper()
	wanted := regexp.MustCompile(pattern)
	require.NoError(t, fs.WalkDir(repository, ".", func(name string, d fs.DirEntry, err error) error {
		if err == nil && name == ".git" && d.IsDir() {
			return fs.SkipDir
		}
		if wanted.MatchString(name) {
			names = append(names, name)
		}
		return err
	}))
	require.NotEmpty(t, names, pattern)
	return names
}

func read(t *testing.T, name string) string {
	t.Helper()
	text, err := fs.ReadFile(repository, name)
	require.NoError(t, err)
	return string(text)
}

var codeBlock = regexp.MustCompile("(?s)```.*?```")

// prose returns a page without its code blocks, whose contents can look like headings and links.
func prose(t *testing.T, page string) string {
	t.Helper()
	return codeBlock.ReplaceAllString(read(t, page), "")
}

func TestSnippetsCompile(t *testing.T) {
	t.Parallel()
	normalize := func(code string) string { return strings.Join(strings.Fields(code), " ") }
	var compiled strings.Builder
	for _, name := range paths(t, `^(internal/test/docs|examples)/.+\.go$|(^|/)example\w*_test\.go$`) {
		compiled.WriteString(normalize(read(t, name)) + "\n")
	}
	snippets := 0
	for _, page := range paths(t, manualPages) {
		for _, block := range strings.Split(read(t, page), "```go\n")[1:] {
			code, _, _ := strings.Cut(block, "```")
			assert.True(t, strings.Contains(compiled.String(), normalize(code)),
				"%s has a snippet that is not compiled. Add it to internal/test/docs or an example:\n%s", page, code)
			snippets++
		}
	}
	require.Positive(t, snippets)
}

// A name may omit its leading folders.
func TestNamedFilesExist(t *testing.T) {
	t.Parallel()
	files := "/" + strings.Join(paths(t, "."), "\n/") + "\n"
	named := regexp.MustCompile("`([\\w.][\\w./-]*\\.(?:go|sql|md|yaml|json|sh)|(?:internal|cmd|examples|\\.ci)/[\\w/-]+)`")
	for _, page := range paths(t, manualPages) {
		for _, file := range named.FindAllStringSubmatch(read(t, page), -1) {
			assert.True(t, strings.Contains(files, "/"+file[1]+"\n"), "%s names %s", page, file[1])
		}
	}
}

var (
	heading     = regexp.MustCompile(`(?m)^#+ (.+)$`)
	punctuation = regexp.MustCompile(`[^a-z0-9 _-]`)
)

// anchors returns the anchors that GitHub generates for the headings in text.
func anchors(text string) (found []string) {
	for _, title := range heading.FindAllStringSubmatch(text, -1) {
		found = append(found, strings.ReplaceAll(punctuation.ReplaceAllString(strings.ToLower(title[1]), ""), " ", "-"))
	}
	return found
}

func TestLinksResolve(t *testing.T) {
	t.Parallel()
	links := regexp.MustCompile(`\]\(([^)]+)\)`)
	for _, page := range paths(t, manualPages) {
		for _, link := range links.FindAllStringSubmatch(prose(t, page), -1) {
			if strings.HasPrefix(link[1], "https://") {
				continue
			}
			name, anchor, _ := strings.Cut(link[1], "#")
			target := page
			if name != "" {
				target = path.Join(path.Dir(page), name)
			}
			if _, err := fs.Stat(repository, target); err != nil {
				t.Errorf("%s links to %s: %v", page, link[1], err)
			} else if anchor != "" {
				assert.Contains(t, anchors(prose(t, target)), anchor, "%s links to %s", page, link[1])
			}
		}
	}
}

func TestIndexListsEveryPage(t *testing.T) {
	t.Parallel()
	index := read(t, "docs/README.md")
	for _, page := range paths(t, `^docs/(guides|reference)/.+\.md$`) {
		assert.True(t, strings.Contains(index, "("+strings.TrimPrefix(page, "docs/")+")"), "the index omits %s", page)
	}
}

func TestGuidesAreShort(t *testing.T) {
	t.Parallel()
	for _, page := range paths(t, `^docs/(tutorial|guides/.+)\.md$`) {
		assert.LessOrEqual(t, len(strings.Fields(read(t, page))), maxGuideWords, "split %s into one task per page", page)
	}
}
