package templates

// This file finds an action or a block that is not closed. text/template reports the line at which it gives up, which may be the
// last, and has no tree after an error.

import (
	"fmt"
	"strings"

	"github.com/notifyq/notifyq/internal/base/lazyregexp"
)

var (
	// actionStart matches an action up to its closing braces, or up to where those are missing.
	actionStart  = lazyregexp.New(`^\{\{-?\s*(\w*)(?:"(?:[^"\\\n]|\\.)*"|'(?:[^'\\\n]|\\.)*'|` + "`[^`]*`|[^\"'`{}])*")
	commentStart = lazyregexp.New(`^\{\{(?:-\s)?/\*`)
	commentClose = lazyregexp.New(`^(?:\s-)?\}\}`)
	// closesInLine matches the rest of an action that has its closing braces.
	closesInLine = lazyregexp.New(`^[^{}\n]*\}\}`)
)

// An action is read from a source that does not parse.
type action struct {
	keyword string
	text    string
	line    int
	indent  int // of its line
}

// A block is an action such as {{if}}, and the {{end}} that the parser gives it.
type block struct{ start, end action }

// findUnclosed returns the first action or block of a file that is not closed, or nil.
func findUnclosed(name, source string) *mistake {
	var open []action
	var closed []block // within open[0]

	line := 1
	for at := 0; ; {
		before, _, found := strings.Cut(source[at:], "{{")
		if !found {
			break
		}
		at += len(before)
		line += strings.Count(before, "\n")

		a, rule := readAction(source[at:])
		if rule != "" {
			return mistakeInLine(name, line, rule)
		}

		lineText := source[strings.LastIndexByte(source[:at], '\n')+1:]
		a.indent = len(lineText) - len(strings.TrimLeft(lineText, " \t"))
		a.line = line
		at += len(a.text)
		line += strings.Count(a.text, "\n")

		switch a.keyword {
		case "define", "block", "if", "range", "with":
			if len(open) == 0 {
				closed = nil
			} else if a.keyword == "define" { // definitions do not nest
				return missingEnd(name, open, closed)
			}
			open = append(open, a)
		case "end":
			if len(open) == 0 { // the parser has its line
				return nil
			}
			closed = append(closed, block{start: open[len(open)-1], end: a})
			open = open[:len(open)-1]
		}
	}

	if len(open) == 0 {
		return nil
	}
	return missingEnd(name, open, closed)
}

// readAction returns the action or comment that source starts with, or else the rule that it breaks.
func readAction(source string) (a action, rule string) {
	if start := commentStart().FindString(source); start != "" {
		_, rest, _ := strings.Cut(source[len(start):], "*/")
		end := commentClose().FindString(rest)
		if end == "" {
			return action{}, "{{/* has no closing */}}"
		}
		return action{text: source[:len(source)-len(rest)] + end}, ""
	}

	match := actionStart().FindStringSubmatch(source)
	rest := source[len(match[0]):]
	switch {
	case strings.HasPrefix(rest, "}}"):
		return action{keyword: match[1], text: match[0] + "}}"}, ""
	case closesInLine().MatchString(rest) && !strings.Contains(match[0], "\n"):
		return action{}, "a string in this action has no closing quote"
	}
	return action{}, "{{ has no closing }}"
}

// missingEnd blames the innermost open block. A block inside it may have taken its {{end}}, so it also names the likeliest one:
// the first whose {{end}} is indented less, or else the last that spans several lines.
func missingEnd(name string, open []action, closed []block) *mistake {
	outer := open[len(open)-1]

	var inner *action
	for _, b := range closed {
		if b.start.line < outer.line || b.start.line == b.end.line {
			continue
		}

		inner = &b.start
		if b.end.indent < b.start.indent {
			break
		}
	}

	if inner == nil {
		return mistakeInLine(name, outer.line, oneLine(outer.text)+" has no {{end}}")
	}

	rule := fmt.Sprintf("%s has no {{end}}, or %s on line %d has none", oneLine(inner.text), oneLine(outer.text), outer.line)
	return mistakeInLine(name, inner.line, rule)
}
