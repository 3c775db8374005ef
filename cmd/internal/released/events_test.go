package released_test

import (
	"go/ast"
	"go/types"
	"regexp"
	"testing"
)

// events returns the log event names, such as job.sent, with the attribute keys from all call sites. Free-text messages
// are not part of the contract. "*" holds the keys set on the worker's and the relay's loggers.
func events(t *testing.T) surface {
	found := make(surface)
	form := regexp.MustCompile(`^[a-z]+\.[a-z_]+$`)
	code := readCode(t)
	for _, f := range code {
		ast.Inspect(f.Body, func(n ast.Node) bool {
			call, _ := n.(*ast.CallExpr)
			if call == nil {
				return true
			}
			method, _ := call.Fun.(*ast.SelectorExpr)
			if method == nil || types.ExprString(method) == "warn.Report" { // its arguments are not a logger's
				return true
			}
			at := messageAt(method.Sel.Name)
			if at < 0 || at >= len(call.Args) {
				return true
			}
			for _, name := range code.texts(f, call.Args[at], 0) {
				if form.MatchString(name) {
					found.add(name, f.keys(call.Args[at+1:])...)
					found.add(name, f.keysOfLogger(method.X)...)
				}
			}
			return true
		})
		for _, logger := range f.fields["log"] {
			found.add("*", f.keysOfLogger(logger)...)
		}
	}
	return found
}

// messageAt returns the index of a slog.Logger method's message, or -1.
func messageAt(method string) int {
	switch method {
	case "Debug", "Info", "Warn", "Error":
		return 0
	case "DebugContext", "InfoContext", "WarnContext", "ErrorContext":
		return 1
	case "Log", "LogAttrs":
		return 2
	default:
		return -1
	}
}
