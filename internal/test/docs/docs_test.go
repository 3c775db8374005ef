// Package docs_test checks the Markdown pages: snippets compile, links resolve, named files exist and guides
// lead with an example.
package docs_test

import (
	"io/fs"
	"os"
	"path"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
)

const (
	allPages    = `\.md$`
	manualPages = `^(README|DESIGN|CHANGELOG|deploy/README|docs/.+)\.md$`
	guides      = `^docs/(tutorial|guides/.+)\.md$`

	upgradeGuide = "docs/guides/upgrade.md"
)

var repository = os.DirFS("../../..")

// paths returns the repository's files and folders that match pattern. There must be at least one.
func paths(t *testing.T, pattern string) (names []string) {
	t.Helper()
	wanted := regexp.MustCompile(pattern)
	require.NoError(t, fs.WalkDir(repository, ".", func(name string, d fs.DirEntry, err error) error {
		if err == nil && d.IsDir() && (name == ".git" || d.Name() == "node_modules") {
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
	for _, name := range paths(t, `^(internal/test/docs|examples)/.+\.go$|(^|/)example\w*_test\.go$|_guide_test\.go$`) {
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

var (
	codeSpan = regexp.MustCompile("`[^`\n]+`")
	// A folder in capitals, as in VERSION/data.sql, is a placeholder.
	fileName = regexp.MustCompile("^`(?:[A-Z]+/)?([\\w.][\\w./-]*\\.(?:go|sql|md|yaml|json|sh))`$")
	// A path starts with one of the repository's folders, and ends before a placeholder such as NAME. It may contain a wildcard.
	rootedPath = regexp.MustCompile("[\\s`](?:\\./)?((?:\\.ci|cmd|deploy|docs|examples|internal|migrate|providers|publishers|testdata)(?:/[a-z\\d_][a-z\\d_.*-]*)+)")
)

func TestNamedPathsExist(t *testing.T) {
	t.Parallel()
	files := "/" + strings.Join(paths(t, "."), "\n/") + "\n"
	for _, page := range paths(t, allPages) {
		text := read(t, page)
		for _, code := range append(codeSpan.FindAllString(prose(t, page), -1), codeBlock.FindAllString(text, -1)...) {
			if name := fileName.FindStringSubmatch(code); name != nil { // it may omit its leading folders
				assert.True(t, strings.Contains(files, "/"+name[1]+"\n"), "%s names %s", page, name[1])
			}
			for _, name := range rootedPath.FindAllStringSubmatch(code, -1) {
				found, err := fs.Glob(repository, strings.TrimRight(name[1], "."))
				require.NoError(t, err)
				assert.NotEmpty(t, found, "%s names %s", page, name[1])
			}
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
	for _, page := range paths(t, allPages) {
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
	for _, page := range paths(t, `^docs/([a-z]+|(guides|reference|contributing)/.+)\.md$`) {
		assert.True(t, strings.Contains(index, "("+strings.TrimPrefix(page, "docs/")+")"), "the index omits %s", page)
	}
}

func TestOnlyTheUpgradeGuideNamesReleases(t *testing.T) {
	t.Parallel()
	for _, release := range releases(t) {
		version := regexp.MustCompile(`(^|[^\d.])` + regexp.QuoteMeta(release[1]) + `\b`)
		for _, page := range userPages(t) {
			if page != upgradeGuide {
				assert.False(t, version.MatchString(prose(t, page)), "%s names %s", page, release[1])
			}
		}
	}
}

// userPages returns the pages that are written for users, without those for contributors.
func userPages(t *testing.T) []string {
	t.Helper()
	return slices.DeleteFunc(paths(t, `^(README|deploy/README|docs/.+)\.md$`), func(page string) bool {
		return strings.HasPrefix(page, "docs/contributing/")
	})
}

// releases returns each release's line, version, commit and schema version.
func releases(t *testing.T) [][]string {
	t.Helper()
	found := regexp.MustCompile(`(?m)^([\d.]+) (\w+) (\d+)$`).FindAllStringSubmatch(read(t, "testdata/released/releases"), -1)
	require.NotEmpty(t, found)
	return found
}

func TestGuidesLeadWithAnExample(t *testing.T) {
	t.Parallel()
	for _, page := range paths(t, guides) {
		introduction, _, found := strings.Cut(read(t, page), "```")
		assert.True(t, found, "%s has no example", page)
		assert.LessOrEqual(t, len(strings.Fields(introduction)), 80, "%s has too many words before its first example", page)
	}
}

func TestNoGuideEditsOurTables(t *testing.T) {
	t.Parallel()
	edit := regexp.MustCompile(`(?i)\b(update|delete\s+from)\s+notifyq\.\w+`)
	for _, page := range paths(t, guides) {
		assert.Empty(t, edit.FindString(read(t, page)), "%s needs a command instead", page)
	}
}

func TestOnlyTheUpgradeGuideMapsReleasesToCommits(t *testing.T) {
	t.Parallel()
	for _, release := range releases(t) {
		version, commit := release[1], release[2]
		assert.True(t, strings.Contains(read(t, upgradeGuide), "| "+strings.Join(release[1:], " | ")+" |"), "the upgrade guide omits %s", version)
		for _, page := range paths(t, allPages) {
			if page != upgradeGuide && !strings.HasPrefix(page, "testdata/released/") {
				assert.False(t, strings.Contains(read(t, page), commit[:7]), "%s names %s by its commit", page, version)
			}
		}
	}
}

func TestExamplesLeaveEmailItsDefaultTimeout(t *testing.T) {
	t.Parallel()
	config := regexp.MustCompile(`ChannelEmail(?::|\] = notifyq.ProviderConfig) ?{[^{}]*`)
	examples := 0
	for _, page := range paths(t, manualPages+`|^doc\.go$`) {
		for _, example := range config.FindAllString(read(t, page), -1) {
			assert.NotContains(t, example, "Timeout:", page)
			examples++
		}
	}
	require.Positive(t, examples)
}

func TestEverySetupDeletesOldData(t *testing.T) {
	t.Parallel()
	jobs := regexp.MustCompile(`\bRetention: +90 |\bRETENTION_DAYS=90\b`)
	events := regexp.MustCompile(`\bEventRetention: +7 |\bEVENT_RETENTION_DAYS=7\b`)

	setups := []string{
		"README.md", "doc.go", "docs/tutorial.md", "docs/guides/embed.md", "docs/guides/go-live.md",
		"docs/guides/run-service.md", "examples/accounts/main.go", "examples/tracker/tracker.go",
	}
	for _, name := range setups {
		text := strings.Join(strings.Fields(read(t, name)), " ")
		assert.True(t, jobs.MatchString(text), "%s keeps jobs forever", name)
		assert.True(t, events.MatchString(text), "%s keeps events forever", name)
	}

	for _, page := range userPages(t) {
		for _, code := range codeBlock.FindAllString(read(t, page), -1) {
			startsWorker := strings.Contains(code, "notifyq.NewWorker(") || strings.Contains(code, "users.Open(")
			if startsWorker {
				assert.Regexp(t, jobs, code, page)
			}
			if startsWorker || strings.Contains(code, "notifyq.NewRelay(") {
				assert.Regexp(t, events, code, page)
			}
		}
	}
}

func TestNamedTestsExist(t *testing.T) {
	t.Parallel()
	declared := make(map[string]bool)
	declaration := regexp.MustCompile(`(?m)^func ((?:Test|Fuzz)\w+)\(`)
	for _, name := range paths(t, `_test\.go$|^notifyqtest/.+\.go$`) {
		for _, test := range declaration.FindAllStringSubmatch(read(t, name), -1) {
			declared[test[1]] = true
		}
	}
	named := regexp.MustCompile("`((?:Test|Fuzz)[A-Z]\\w+)`")
	for _, page := range paths(t, allPages) {
		for _, test := range named.FindAllStringSubmatch(read(t, page), -1) {
			assert.True(t, declared[test[1]] || test[1] == "TestSystem", "%s names %s", page, test[1]) // TestSystem is a prefix
		}
	}
}
