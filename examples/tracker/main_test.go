package main

import (
	"os"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/test/dbtest"
)

func TestMain(m *testing.M) { dbtest.Main(m) }

func TestEachNeedTakesAtMost25Lines(t *testing.T) {
	t.Parallel()
	source, err := os.ReadFile("needs.go")
	require.NoError(t, err)
	needs := strings.Split(string(source), "\n// Need: ")[1:]
	require.Len(t, needs, 7)
	code := regexp.MustCompile(`(?m)^\t*[^/\s]`) // a line that is neither blank nor a comment
	for _, need := range needs {
		title, body, _ := strings.Cut(need, "\n")
		require.LessOrEqual(t, len(code.FindAllString(body, -1)), 25, title)
	}
}
