package templates

// This file finds the actions that never run, because an editor has encoded them or an author has put them in a string.

import (
	"html"
	"net/url"
	"slices"
	"strings"
	"text/template/parse"

	"github.com/notifyq/notifyq/internal/base/lazyregexp"
)

const encodedActionRule = ": has a link whose action is encoded, and never runs; write it with {{ and }}"

var (
	encodedAction = lazyregexp.New(`(?i)%7B%7B|(?:href|src)\s*=\s*["']?[^"'\s>]*(?:&#0*123;|&#x0*7B;|&lbrace;|&lcub;){2}`)
	// plainComment omits Outlook's conditional comments, which are sent.
	plainComment = lazyregexp.New(`(?s)<!--[^\[<>].*?(?:-->|$)`)
)

// ownNames recognize only names such as .Data, because any other may be for a gateway's own templates.
var ownNames = bindings{".": {kind: viewType}, "$": {kind: viewType}}

// deadActions returns a refusal for each such action in the definitions that a file's parts call.
func (l *library) deadActions(f *file, fileDefs, layoutDefs, allDefs trees) []note {
	var notes []note
	refuse := func(text string) { notes = append(notes, note{text: text, refused: true, ofDeadAction: true}) }

	reached := map[*parse.Tree]bool{}
	var read func(*parse.Tree)
	read = func(tree *parse.Tree) {
		if tree == nil || reached[tree] {
			return
		}
		reached[tree] = true

		walk(tree.Root, func(node parse.Node) {
			l.eachUnprintedString(pipeOf(node), node.Type() == parse.NodeAction, func(literal *parse.StringNode) {
				if fault := stringFault(literal, ownNames); fault != "" {
					refuse(fault)
				}
			})

			switch node := node.(type) {
			case *parse.TemplateNode:
				read(allDefs[node.Name])
			case *parse.TextNode:
				if at := findEncodedAction(string(node.Text)); at >= 0 {
					refuse(location(tree, &parse.TextNode{Pos: node.Pos + parse.Pos(at)}) + encodedActionRule)
				}
			}
		})
	}

	for _, part := range partNames {
		read(fileDefs[part])
		if f.isMail && fileDefs[part] != nil {
			read(layoutDefs[part])
		}
	}
	return notes
}

// findEncodedAction returns the offset of an encoded action that reads one of ownNames, or -1.
func findEncodedAction(text string) int {
	if !strings.ContainsAny(text, "%&") {
		return -1
	}

	for _, match := range encodedAction().FindAllStringIndex(text, -1) {
		isAround := func(comment []int) bool { return comment[0] < match[0] && match[0] < comment[1] }
		if slices.ContainsFunc(plainComment().FindAllStringIndex(text, -1), isAround) {
			continue
		}

		link := text[match[1]:]
		if end := strings.IndexAny(link, "\"'<>\n"); end >= 0 {
			link = link[:end]
		}
		if decoded, err := url.QueryUnescape(link); err == nil {
			link = decoded
		}

		action, _, _ := strings.Cut(html.UnescapeString(link), "}}")
		if ownNames.areReadBy(action) {
			return match[0]
		}
	}
	return -1
}
