package templates

import "text/template/parse"

// A statementPool lets parts share the statements that they have rewritten in the same way. Most of an email is its layout, so
// this halves its memory.
type statementPool map[statementKey]parse.Node

// A statementKey includes the place, because errors name it.
type statementKey struct {
	file string
	at   parse.Pos
	text string
}

// intern replaces a definition's statements with equal ones from the pool. Nothing may change them afterwards, so html/template
// must have escaped them already. A nil pool does nothing.
func (p statementPool) intern(tree *parse.Tree) {
	if p == nil || tree == nil {
		return
	}

	for i, node := range tree.Root.Nodes {
		key := statementKey{file: tree.ParseName, at: node.Position(), text: node.String()}
		if p[key] == nil {
			p[key] = node
		}
		tree.Root.Nodes[i] = p[key]
	}
}
