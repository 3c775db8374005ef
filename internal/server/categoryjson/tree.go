package categoryjson

import (
	"bytes"
	"encoding/json"
	"strconv"
	"strings"
)

// node is a value in a file. The decoder and the checks name only fields, and the tree has their places.
type node struct {
	name      string // of a member, or such as "[0]"
	isElement bool
	offset    int // of a member's name, or of an element
	value     []byte

	parent   *node
	children []*node
}

// parseTree needs valid JSON.
func parseTree(text []byte) (*node, error) {
	d := json.NewDecoder(bytes.NewReader(text))
	d.UseNumber()

	root := &node{}
	return root, root.read(d, text)
}

// read reads the node's value from d, which decodes text.
func (n *node) read(d *json.Decoder, text []byte) error {
	start := nextOffset(d, text)
	token, err := d.Token()
	if err != nil {
		return err
	}

	if opening, ok := token.(json.Delim); ok {
		if err := n.readChildren(d, text, opening == '['); err != nil {
			return err
		}
	}

	n.value = text[start:d.InputOffset()]
	return nil
}

func (n *node) readChildren(d *json.Decoder, text []byte, isArray bool) error {
	for d.More() {
		child := &node{isElement: isArray, offset: nextOffset(d, text), parent: n}
		if isArray {
			child.name = "[" + strconv.Itoa(len(n.children)) + "]"
		} else {
			token, err := d.Token()
			if err != nil {
				return err
			}
			child.name, _ = token.(string)
		}

		if err := child.read(d, text); err != nil {
			return err
		}
		n.children = append(n.children, child)
	}

	_, err := d.Token() // the closing bracket
	return err
}

// nextOffset returns the offset of the next token.
func nextOffset(d *json.Decoder, text []byte) int {
	rest := bytes.TrimLeft(text[d.InputOffset():], ",: \t\r\n")
	return len(text) - len(rest)
}

// find follows a field such as via[0].delaySeconds, or its Go form Via[0].Delay. It returns the last node that the file has, and
// the rest of the field.
func (n *node) find(field string) (found *node, rest string) {
	// The name of an unknown member can have any character.
	for _, child := range n.children {
		if child.name == field {
			return child, ""
		}
	}
	if field == "" {
		return n, ""
	}

	name := field
	if end := strings.IndexAny(field[1:], ".["); end >= 0 {
		name = field[:end+1]
	}
	rest = strings.TrimPrefix(field[len(name):], ".")

	name = strings.ToLower(name[:1]) + name[1:]
	for _, child := range n.children {
		if child.name == name || child.name == name+"Seconds" {
			return child.find(rest)
		}
	}

	return n, strings.TrimSuffix(name+"."+rest, ".")
}

// path returns a name such as mention.via[0].channel.
func (n *node) path() string {
	switch {
	case n.isElement:
		return n.parent.path() + n.name
	case n.parent.parent == nil:
		return printable(n.name)
	}
	return n.parent.path() + "." + printable(n.name)
}

// printable shortens a long name, and quotes one that would be hard to see.
func printable(name string) string {
	const maxBytes = 80
	if len(name) > maxBytes {
		name = strings.ToValidUTF8(name[:maxBytes], "") + "..."
	}

	quoted := strconv.QuoteToASCII(name)
	if name == "" || strings.ContainsAny(quoted, ` \`) {
		return quoted
	}
	return name
}
