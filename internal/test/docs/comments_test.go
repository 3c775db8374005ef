package docs_test

import (
	"go/ast"
	"go/doc/comment"
	"go/parser"
	gotoken "go/token"
	"io/fs"
	"reflect"
	"regexp"
	"strings"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/users"
)

const repositoryURL = "https://github.com/notifyq/notifyq/blob/main/"

var (
	unpublished = regexp.MustCompile(`(^|/)(internal|testdata|[._][^/]+)/|_test\.go$`)
	htmlLink    = regexp.MustCompile(`<a href="([^"]+)">([^<]*)</a>`)
	manualPath  = regexp.MustCompile(`\bdocs/[\w/-]+\.md`)
)

func TestDocCommentsLinkToTheManual(t *testing.T) {
	t.Parallel()

	links := 0
	for name, file := range publicFiles(t, `\.go$`) {
		html := renderComments(t, name, file)
		text := htmlLink.ReplaceAllString(html, "")
		assert.Empty(t, manualPath.FindAllString(text, -1), "%s has paths that need a link to %s", name, repositoryURL)

		for _, link := range htmlLink.FindAllStringSubmatch(html, -1) {
			// Without its definition, a path in brackets links to a package of that name.
			if page := manualPath.FindString(link[2]); page != "" {
				assert.Contains(t, link[1], repositoryURL+page, "%s needs a link definition for %s", name, page)
			}

			if target, ok := strings.CutPrefix(link[1], repositoryURL); ok {
				checkTarget(t, name, target)
				links++
			}
		}
	}
	require.Positive(t, links)
}

// publicFiles returns the exported declarations of the public source files that match pattern, by file name.
func publicFiles(t *testing.T, pattern string) map[string]*ast.File {
	t.Helper()

	files := make(map[string]*ast.File)
	for _, name := range paths(t, pattern) {
		if unpublished.MatchString(name) {
			continue
		}

		file, err := parser.ParseFile(gotoken.NewFileSet(), name, read(t, name), parser.ParseComments|parser.SkipObjectResolution)
		require.NoError(t, err)
		ast.FileExports(file)
		files[name] = file
	}
	return files
}

// renderComments returns the doc comments of file as HTML.
func renderComments(t *testing.T, name string, file *ast.File) string {
	t.Helper()

	var html []byte
	ast.PreorderStack(file, nil, func(node ast.Node, parents []ast.Node) bool {
		group, ok := node.(*ast.CommentGroup)
		if !ok {
			return true
		}

		parsed := new(comment.Parser).Parse(group.Text())
		switch parents[len(parents)-1].(type) {
		case *ast.Field, *ast.ValueSpec:
			assert.Empty(t, parsed.Links, "%s: inside a declaration, pkg.go.dev links only bare URLs", name)
		}

		html = append(html, new(comment.Printer).HTML(parsed)...)
		return false
	})
	return string(html)
}

func checkTarget(t *testing.T, source, target string) {
	t.Helper()

	page, anchor, _ := strings.Cut(target, "#")
	if _, err := fs.Stat(repository, page); err != nil {
		t.Errorf("%s links to %s: %v", source, target, err)
		return
	}

	if anchor != "" {
		assert.Contains(t, anchors(prose(t, page)), anchor, "%s links to %s", source, target)
	}
}

// go doc shows neither the fields nor the methods of an alias.
func TestAliasesListTheirFields(t *testing.T) {
	t.Parallel()

	aliases := []reflect.Type{
		reflect.TypeFor[users.Block](),
		reflect.TypeFor[users.Choice](),
		reflect.TypeFor[users.Contact](),
		reflect.TypeFor[users.ExplainParams](),
		reflect.TypeFor[users.ListParams](),
		reflect.TypeFor[users.NoticeRecord](),
		reflect.TypeFor[users.Outcome](),
		reflect.TypeFor[users.Profile](),
		reflect.TypeFor[users.UserPage](),
		reflect.TypeFor[users.UserSummary](),
	}
	declared := make(map[string][]string)
	for _, alias := range aliases {
		declared[alias.Name()] = exportedFields(alias)
		assert.Zero(t, reflect.PointerTo(alias).NumMethod(), "readers cannot see the methods of users.%s", alias.Name())
	}

	declaration := regexp.MustCompile(`(?m)((?:^//.*\n)*)^type ([A-Z]\w*) = `)
	row := regexp.MustCompile(`(?m)^//\t(\w+) +(\S+)`)
	listed := make(map[string][]string)
	for name := range publicFiles(t, `^users/\w+\.go$`) {
		for _, alias := range declaration.FindAllStringSubmatch(read(t, name), -1) {
			var fields []string
			for _, field := range row.FindAllStringSubmatch(alias[1], -1) {
				fields = append(fields, field[1]+" "+field[2])
			}
			listed[alias[2]] = fields
		}
	}

	assert.Equal(t, declared, listed, "the comment of each alias in users must list its fields")
}

// exportedFields returns each field's name and type, as package users would write them.
func exportedFields(structType reflect.Type) (fields []string) {
	// With encoding/json/v2, json.RawMessage is an alias.
	spelling := strings.NewReplacer("person.", "", "notifyqtype.", "notifyq.", "jsontext.Value", "json.RawMessage")
	for field := range structType.Fields() {
		if field.IsExported() {
			fields = append(fields, field.Name+" "+spelling.Replace(field.Type.String()))
		}
	}
	return fields
}
