package released_test

import (
	"go/ast"
	"go/token"
	"strconv"
)

// keys returns the attribute keys in slog arguments: key-value pairs, calls such as slog.String, or a slice of
// either in a variable of f.
func (f function) keys(args []ast.Expr) (found []string) {
	for i := 0; i < len(args); i++ {
		switch a := args[i].(type) {
		case *ast.BasicLit:
			if text, err := strconv.Unquote(a.Value); err == nil && a.Kind == token.STRING {
				found = append(found, text)
			}
			i++ // its value
		case *ast.CompositeLit:
			found = append(found, f.keys(a.Elts)...)
		case *ast.CallExpr:
			if calledName(a) == "append" {
				found = append(found, f.keys(a.Args)...)
			} else if len(a.Args) > 0 {
				found = append(found, f.keys(a.Args[:1])...)
			}
		case *ast.Ident:
			for _, value := range f.assigned(a.Name) {
				if call, is := value.(*ast.CallExpr); is && calledName(call) == "append" {
					found = append(found, f.keys(call.Args[1:])...) // the first is the variable itself
				} else {
					found = append(found, f.keys([]ast.Expr{value})...)
				}
			}
		}
	}
	return found
}

// keysOfLogger returns the keys added to a logger by With within f.
func (f function) keysOfLogger(e ast.Expr) (found []string) {
	switch e := e.(type) {
	case *ast.CallExpr:
		if calledName(e) == "With" {
			found = append(found, f.keys(e.Args)...)
		}
	case *ast.Ident:
		for _, value := range f.assigned(e.Name) {
			found = append(found, f.keysOfLogger(value)...)
		}
	}
	return found
}
