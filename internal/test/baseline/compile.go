package baseline

// The release's code is type-checked in memory, so nothing is linked. An import resolves in one of three ways:
//
//   - A public package comes from the checkout. A library has the version that an application gets after upgrading notifyq.
//   - An example's package, or an internal package that shown code imports, comes from the release's source. It only supplies
//     declarations: exampledb.Open thus returns the checkout's Client, even if the checkout has no exampledb.
//   - Any other import fails. go/types then accepts every use of that package.

import (
	"context"
	"errors"
	"fmt"
	"go/ast"
	"go/importer"
	"go/parser"
	"go/token"
	"go/types"
	"io"
	"maps"
	"os"
	"path"
	"path/filepath"
	"slices"
	"strings"
)

const module = "github.com/notifyq/notifyq"

// CompileExamples compiles the Go code of the release's user docs against the checkout at root. It returns the compiler's errors.
func (r *Release) CompileExamples(ctx context.Context, root string) ([]string, error) {
	shown, err := r.shownCode()
	if err != nil {
		return nil, err
	}

	byModule := map[string][]string{}
	for name := range shown {
		dir := r.moduleOf(name)
		byModule[dir] = append(byModule[dir], name)
	}

	var faults []string
	for dir, names := range byModule {
		c := &compiler{release: r, shown: shown, fset: token.NewFileSet(), helpers: map[string]*types.Package{}}
		if err := c.compile(ctx, root, dir, names); err != nil {
			return nil, err
		}
		faults = append(faults, c.faults...)
	}

	slices.Sort(faults)
	return slices.Compact(faults), nil
}

// moduleOf returns the directory of the go.mod that supplies a file's libraries. Only an example's own module counts, because the
// modules of tests have libraries that no snippet uses.
func (r *Release) moduleOf(name string) string {
	for dir := path.Dir(name); strings.HasPrefix(dir, "examples/"); dir = path.Dir(dir) {
		if r.Files[dir+"/go.mod"] != "" {
			return dir
		}
	}
	return "."
}

// A compiler checks the shown code of one module.
type compiler struct {
	release *Release
	shown   shownCode
	fset    *token.FileSet

	compiled types.Importer            // of the checkout's packages and the libraries
	helpers  map[string]*types.Package // by import path; an entry is nil until its first import
	faults   []string
}

func (c *compiler) compile(ctx context.Context, root, moduleDir string, names []string) error {
	type packageID struct{ dir, name string }
	packages := map[packageID]bool{}
	imports := map[string]bool{}
	for _, name := range names {
		file, err := parser.ParseFile(c.fset, name, c.release.Files[name], parser.ImportsOnly)
		if err != nil {
			return err
		}

		packages[packageID{path.Dir(name), file.Name.Name}] = true
		for _, spec := range file.Imports {
			importPath := strings.Trim(spec.Path.Value, `"`)
			if isHelper(importPath) {
				c.helpers[importPath] = nil
			} else {
				imports[importPath] = true
			}
		}
	}

	exports, err := c.release.build(ctx, root, moduleDir, slices.Sorted(maps.Keys(imports)))
	if err != nil {
		return err
	}
	c.compiled = importer.ForCompiler(c.fset, "gc", func(importPath string) (io.ReadCloser, error) {
		if exports[importPath] == "" {
			return nil, errors.New("it is missing or does not compile")
		}
		return os.Open(exports[importPath])
	})

	for id := range packages {
		if err := c.check(id.dir, id.name); err != nil {
			return err
		}
	}
	return nil
}

// isHelper reports whether a package belongs to the release, but is not part of its API.
func isHelper(importPath string) bool {
	dir, own := strings.CutPrefix(importPath, module+"/")
	return own && (privateFile.MatchString(dir+"/") || strings.HasPrefix(dir, "examples/"))
}

// build compiles packages in a temporary application, which has the requirements of one of the release's modules. It returns
// their export files, by import path.
func (r *Release) build(ctx context.Context, root, moduleDir string, imports []string) (map[string]string, error) {
	root, err := filepath.Abs(root)
	if err != nil {
		return nil, err
	}

	dir, err := os.MkdirTemp("", "baseline")
	if err != nil {
		return nil, err
	}
	defer func() { _ = os.RemoveAll(dir) }()

	for _, name := range []string{"go.mod", "go.sum"} {
		if err := os.WriteFile(filepath.Join(dir, name), []byte(r.Files[path.Join(moduleDir, name)]), 0o600); err != nil {
			return nil, err
		}
	}
	_, err = run(ctx, dir, "go", "mod", "edit", "-module=application.test", "-require="+module+"@v0.0.0", "-replace="+module+"="+root)
	if err != nil {
		return nil, err
	}

	list := []string{"list", "-mod=mod", "-e", "-export", "-deps", "-f", "{{.ImportPath}} {{.Export}}"}
	output, err := run(ctx, dir, "go", append(list, imports...)...)
	if err != nil {
		return nil, err
	}

	exports := map[string]string{}
	for line := range strings.Lines(string(output)) {
		importPath, file, _ := strings.Cut(strings.TrimSpace(line), " ")
		exports[importPath] = file
	}
	return exports, nil
}

// check records the errors in a package's shown code.
func (c *compiler) check(dir, packageName string) error {
	files, err := c.parse(dir)
	if err != nil {
		return err
	}
	files = slices.DeleteFunc(files, func(file *ast.File) bool { return file.Name.Name != packageName })

	// An import of a shown file always counts, because the uses of a missing package cause no errors.
	importErrors := map[token.Pos]bool{}
	for _, file := range files {
		if len(c.shown[c.fset.File(file.Pos()).Name()]) > 0 {
			for _, spec := range file.Imports {
				importErrors[spec.Path.Pos()] = true
			}
		}
	}

	config := types.Config{Importer: c, Error: func(err error) {
		fault, _ := errors.AsType[types.Error](err)
		at := c.fset.Position(fault.Pos)
		if importErrors[fault.Pos] && !fault.Soft || c.shown.overlaps(at.Filename, span{at.Offset, at.Offset}) {
			c.faults = append(c.faults, fmt.Sprintf("%s:%d: %s", at.Filename, at.Line, oneLine(fault.Msg)))
		}
	}}
	_, _ = config.Check(packageName, c.fset, files, nil) // Error has seen each error
	return nil
}

// parse returns a directory's Go files, without the bodies of functions that show nothing.
func (c *compiler) parse(dir string) ([]*ast.File, error) {
	var files []*ast.File
	for _, name := range slices.Sorted(maps.Keys(c.release.Files)) {
		if path.Dir(name) != dir || path.Ext(name) != ".go" {
			continue
		}

		file, err := parser.ParseFile(c.fset, name, c.release.Files[name], parser.SkipObjectResolution)
		if err != nil {
			return nil, err
		}
		for _, decl := range file.Decls {
			extent := span{c.fset.Position(decl.Pos()).Offset, c.fset.Position(decl.End()).Offset}
			if function, ok := decl.(*ast.FuncDecl); ok && !c.shown.overlaps(name, extent) {
				function.Body = nil
			}
		}
		files = append(files, file)
	}
	return files, nil
}

// Import implements types.Importer.
func (c *compiler) Import(importPath string) (*types.Package, error) {
	helper, wanted := c.helpers[importPath]
	switch {
	case !isHelper(importPath):
		return c.compiled.Import(importPath)
	case !wanted:
		return nil, errors.New("no shown code imports it")
	case helper != nil:
		return helper, nil
	}

	files, err := c.parse(strings.TrimPrefix(importPath, module+"/"))
	if err != nil {
		return nil, err
	}
	files = slices.DeleteFunc(files, func(file *ast.File) bool { return strings.HasSuffix(c.fset.File(file.Pos()).Name(), "_test.go") })

	config := types.Config{Importer: c, IgnoreFuncBodies: true, Error: func(error) {}}
	c.helpers[importPath], _ = config.Check(importPath, c.fset, files, nil) // its own imports may fail
	return c.helpers[importPath], nil
}
