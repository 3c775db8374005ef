// Statements reports lines that do several things at once, in the Go files below the current directory:
//
//	if seen++; err != nil { // the statement has nothing to do with the condition
//	a, b, c = 1, 2, 3       // the reader must count to pair names and values
package main

import (
	"fmt"
	"go/ast"
	"go/parser"
	"go/token"
	"go/types"
	"io/fs"
	"log"
	"os"
	"path/filepath"
	"slices"
)

const maxAssigned = 2

func main() {
	positions := token.NewFileSet()
	found := false
	err := filepath.WalkDir(".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		if name := entry.Name(); name == "testdata" || name == ".git" || name == "node_modules" {
			return fs.SkipDir
		}
		if filepath.Ext(path) != ".go" {
			return nil
		}

		file, err := parser.ParseFile(positions, path, nil, parser.ParseComments)
		if err != nil {
			return err
		}
		if ast.IsGenerated(file) {
			return nil
		}

		for node := range ast.Preorder(file) {
			if advice := check(node); advice != "" {
				fmt.Printf("%s: %s\n", positions.Position(node.Pos()), advice)
				found = true
			}
		}
		return nil
	})
	if err != nil {
		log.Fatal(err)
	}
	if found {
		os.Exit(1)
	}
}

// check returns what to change in node, or "".
func check(node ast.Node) string {
	switch n := node.(type) {
	case *ast.AssignStmt:
		if len(n.Rhs) > maxAssigned {
			return "assign each value on its own line"
		}
	case *ast.IfStmt:
		if n.Init != nil && !prepares(n.Init, n.Cond) {
			return "move the statement out of the if header"
		}
	}

	return ""
}

// prepares reports whether a statement belongs to a condition: it declares a variable, or sets something that the condition reads.
func prepares(statement ast.Stmt, condition ast.Expr) bool {
	switch s := statement.(type) {
	case *ast.AssignStmt:
		return s.Tok == token.DEFINE || slices.ContainsFunc(s.Lhs, func(target ast.Expr) bool { return mentions(condition, target) })
	case *ast.IncDecStmt:
		return mentions(condition, s.X)
	}
	return false
}

func mentions(condition, target ast.Expr) bool {
	for node := range ast.Preorder(condition) {
		if e, ok := node.(ast.Expr); ok && types.ExprString(e) == types.ExprString(target) {
			return true
		}
	}
	return false
}
