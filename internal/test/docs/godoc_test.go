package docs_test

import (
	"go/ast"
	"go/doc"
	"go/parser"
	gotoken "go/token"
	"path"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq"
)

// go test compiles an example without an output comment, but does not run it.
func TestEveryPublicPackageHasAnExampleThatRuns(t *testing.T) {
	t.Parallel()
	private := regexp.MustCompile(`(^|/)(internal|testdata|[._][^/]+)/`)
	public, covered := make(map[string]bool), make(map[string]bool)
	for _, name := range paths(t, `\.go$`) {
		if private.MatchString(name) {
			continue
		}
		file, err := parser.ParseFile(gotoken.NewFileSet(), name, read(t, name), parser.ParseComments)
		require.NoError(t, err)
		if strings.HasSuffix(name, "_test.go") {
			covered[path.Dir(name)] = covered[path.Dir(name)] || hasCheckedExample(file)
		} else if file.Name.Name != "main" && !strings.HasPrefix(name, "examples/") && !strings.HasPrefix(name, "cmd/") {
			public[path.Dir(name)] = true
		}
	}
	require.True(t, public["."] && public["users/api"], "the search found only %v", public)
	for folder := range public {
		assert.True(t, covered[folder], "%s needs an Example function with an Output comment", folder)
	}
}

func hasCheckedExample(file *ast.File) bool {
	return slices.ContainsFunc(doc.Examples(file), func(e *doc.Example) bool { return e.Output != "" })
}

func TestOverviewMapsEveryClientMethod(t *testing.T) {
	t.Parallel()
	_, section, found := strings.Cut(read(t, "doc.go"), "// # Client methods by task\n")
	require.True(t, found)
	section, _, _ = strings.Cut(section, "// # ")
	var listed, methods []string
	for _, link := range regexp.MustCompile(`\[Client\.(\w+)\]`).FindAllStringSubmatch(section, -1) {
		listed = append(listed, link[1])
	}
	for method := range reflect.TypeFor[*notifyq.Client]().Methods() {
		methods = append(methods, method.Name)
	}
	assert.ElementsMatch(t, methods, listed, "doc.go must list each method of Client once")
}
