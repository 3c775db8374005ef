package deploy_test

import (
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

// wordsOf returns the words in the first group of a pattern.
func wordsOf(t *testing.T, text, pattern string) []string {
	t.Helper()
	found := regexp.MustCompile(pattern).FindStringSubmatch(text)
	require.NotNil(t, found, pattern)
	return regexp.MustCompile(`[a-z]+`).FindAllString(found[1], -1)
}

func releaseSteps(t *testing.T) []string {
	t.Helper()
	return wordsOf(t, read(t, ".ci/release"), `(?m)^steps=\((.*)\)$`)
}

func TestWorkflowRunsEveryReleaseStep(t *testing.T) {
	t.Parallel()
	workflow := read(t, ".github/workflows/release-checks.yaml")
	steps := append(releaseSteps(t), "vulnerabilities")

	require.ElementsMatch(t, steps, wordsOf(t, workflow, `options: \[all, (.*)\]`), "the steps to choose from")
	require.ElementsMatch(t, steps, wordsOf(t, workflow, `&& '\[(.*)\]'`), `the steps of "all"`)
}

func TestEveryReleaseStepIsDocumented(t *testing.T) {
	t.Parallel()
	_, section, _ := strings.Cut(read(t, "docs/contributing/development.md"), "\n### Release checks\n")
	section, _, _ = strings.Cut(section, "\n### ")

	var documented []string
	for _, row := range regexp.MustCompile("(?m)^\\| `([a-z]+)` \\|").FindAllStringSubmatch(section, -1) {
		documented = append(documented, row[1])
	}
	require.ElementsMatch(t, releaseSteps(t), documented)
}
