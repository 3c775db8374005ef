package templates

// This file finds actions inside string literals, as in dict "url" "https://example.com/{{.Data.id}}". They never run.

import (
	"fmt"
	"log/slog"
	"regexp"
	"slices"
	"strings"
	"text/template/parse"
)

var (
	quotedAction = regexp.MustCompile(`\{\{-?\s*([^{}]*?)\s*-?\}\}`)
	// pathStart matches the .Data of .Data.id, the $order of $order.id, or a dot on its own.
	pathStart = regexp.MustCompile(`(?:^|[\s(|])(\$\w*|\.\pL\w*|\.(?:$|[\s)|]))`)

	// bracePrinters are the functions with which a template prints braces on purpose.
	bracePrinters = append([]string{"raw"}, printers...)
)

func (in *inspection) checkStrings(pipe *parse.PipeNode, printed bool, vars bindings) {
	in.eachUnprintedString(pipe, printed, func(literal *parse.StringNode) {
		severity := slog.LevelWarn
		if stringFault(literal, ownNames) != "" { // scheduling refuses it
			severity = slog.LevelError
		}

		if fault := stringFault(literal, vars); fault != "" {
			in.addFinding(severity, in.file.path, fault)
		}
	})
}

// eachUnprintedString skips the strings that are only printed, as in {{"{{.Data.id}}"}}. printed is true if the pipeline's result is output.
func (l *library) eachUnprintedString(pipe *parse.PipeNode, printed bool, visit func(*parse.StringNode)) {
	if pipe == nil {
		return
	}

	printed = printed && len(pipe.Decl) == 0
	for _, command := range slices.Backward(pipe.Cmds) {
		if function, ok := command.Args[0].(*parse.IdentifierNode); ok {
			if l.funcs[function.Ident] != nil { // the application's function may run its arguments as templates
				return
			}
			printed = printed && slices.Contains(bracePrinters, function.Ident)
		}

		for _, arg := range command.Args {
			if inner, ok := arg.(*parse.PipeNode); ok {
				l.eachUnprintedString(inner, printed, visit)
			}
			if literal, ok := arg.(*parse.StringNode); ok && !printed {
				visit(literal)
			}
		}
	}
}

// stringFault describes an action in a string that reads one of vars, or returns "".
func stringFault(literal *parse.StringNode, vars bindings) string {
	const format = "%s: %.200q has an action inside a string, where it never runs; join values with print, and with urlquery in a link's query"

	for _, match := range quotedAction.FindAllStringSubmatch(literal.Text, -1) {
		if vars.areReadBy(match[1]) {
			return fmt.Sprintf(format, location(nil, literal), literal.Text)
		}
	}
	return ""
}

// areReadBy reports whether an action reads something in scope. Placeholders such as {{unsubscribe_url}} and {{contact.name}} do not.
func (b bindings) areReadBy(action string) bool {
	for _, match := range pathStart.FindAllStringSubmatch(action, -1) {
		start := strings.TrimRight(match[1], " \t\r\n)|")
		if _, declared := b[start]; declared {
			return true
		}

		name, isMember := strings.CutPrefix(start, ".")
		if !isMember {
			continue
		}

		_, isMethod := viewType.MethodByName(name)
		field, isField := viewType.Elem().FieldByName(name)
		if isMethod || (isField && field.IsExported()) || b["."].kind != viewType {
			return true
		}
	}
	return false
}
