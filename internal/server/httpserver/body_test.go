package httpserver

import (
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"net/http"
	"net/http/httptest"
	"os"
	"path"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/notifyq/notifyq/internal/server/quota"
)

func TestBodyIsReadWhateverItsAnnouncedLength(t *testing.T) {
	t.Parallel()
	const keep, limit = 10_000, 20_000
	for _, size := range []int{0, 1, 4096, keep, keep + 1, limit, limit + 1} {
		for _, announced := range []int64{-1, 0, 5, int64(size)} { // middleware that decompresses may leave a wrong length
			text, budget := strings.Repeat("x", size), quota.New(2*(keep+1))
			w, r := httptest.NewRecorder(), httptest.NewRequest(http.MethodPost, "/", strings.NewReader(text))
			r.ContentLength = announced
			body, err := ReadBodyStart(w, r, keep, limit, budget.Part("key"))
			if size > limit {
				require.Equal(t, &BodyError{http.StatusRequestEntityTooLarge, "body_too_large", "The request body must be at most 20000 bytes."}, err)
				require.Equal(t, "close", w.Header().Get("Connection"))
				continue
			}
			require.NoError(t, err, "%d bytes, announced as %d", size, announced)
			require.Equal(t, text[:min(size, keep)], string(body))
			require.Error(t, budget.Part("other").Take(2*(keep+1)-int64(cap(body))+1), "the whole buffer is charged")
		}
	}
}

// A route that reads its body in another way would be outside the memory budget.
func TestOnlyReadBodyReadsRequests(t *testing.T) {
	t.Parallel()
	notServed := []string{"examples", "testdata", "internal/test", "notifyqtest", "providers", "publishers"}
	var readers []string
	module := os.DirFS("../../..")
	require.NoError(t, fs.WalkDir(module, ".", func(name string, entry fs.DirEntry, err error) error {
		switch {
		case err != nil:
			return err
		case entry.IsDir() && (slices.Contains(notServed, name) || name != "." && path.Base(name)[0] == '.'):
			return fs.SkipDir
		case !strings.HasSuffix(name, ".go") || strings.HasSuffix(name, "_test.go"):
			return nil
		}
		text, err := fs.ReadFile(module, name)
		if err != nil || !strings.Contains(string(text), "Body") && !strings.Contains(string(text), "Form") && !strings.Contains(string(text), "Multipart") {
			return err
		}
		file, err := parser.ParseFile(token.NewFileSet(), name, text, parser.SkipObjectResolution)
		if err != nil {
			return err
		}
		for _, declaration := range file.Decls {
			if f, ok := declaration.(*ast.FuncDecl); ok && readsRequest(f) {
				readers = append(readers, name+" "+f.Name.Name)
			}
		}
		return nil
	}))
	require.ElementsMatch(t, []string{
		"internal/server/httpserver/body.go ReadBodyStart",
		"internal/server/httpserver/evictable.go EvictableUntilRead", // wraps the body without reading it
		"internal/server/httpserver/layers.go withPromptEnd",         // it discards the bytes
		"console/request.go form",                                    // 64 KiB, within the memory that ServePage reserves
		"internal/server/signin/signin.go signIn",                    // as small as ReadSmallBody allows
	}, readers, "use httpserver.ReadBody with a part of httpserver.Memory")
}

// readsRequest looks for the Body of a parameter that is a request or of a field named like one, and for calls that parse a form.
func readsRequest(f *ast.FuncDecl) (reads bool) {
	requests := map[string]bool{}
	ast.Inspect(f, func(node ast.Node) bool {
		switch n := node.(type) {
		case *ast.Field:
			for _, name := range n.Names {
				requests[name.Name] = requests[name.Name] || types.ExprString(n.Type) == "*http.Request"
			}
		case *ast.SelectorExpr:
			switch owner := types.ExprString(n.X); n.Sel.Name {
			case "ParseForm", "ParseMultipartForm", "MultipartReader", "FormValue", "PostFormValue", "FormFile":
				reads = true
			case "Body":
				reads = reads || requests[owner] || slices.Contains([]string{".r", ".req", ".request", ".Request"}, path.Ext(owner))
			}
		}
		return true
	})
	return reads
}
