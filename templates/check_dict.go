package templates

import (
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"text/template/parse"

	"github.com/notifyq/notifyq/internal/base/suggest"
)

// A dictCall is what the source shows of a result of dict.
type dictCall struct {
	call   parse.Node
	values map[string]knownValue
}

// checkDict returns nil if the call is wrong, or if a name is not literal.
func (in *inspection) checkDict(args []knownValue, whole parse.Node) *dictCall {
	if len(args)%2 != 0 {
		in.report(slog.LevelError, whole, errDictPairs.Error())
		return nil
	}

	d := &dictCall{call: whole, values: map[string]knownValue{}}
	for pair := range slices.Chunk(args, 2) {
		if pair[0].literal == nil {
			return nil
		}

		name, ok := pair[0].literal.(*parse.StringNode)
		if !ok {
			in.report(slog.LevelError, whole, errDictPairs.Error())
			return nil
		}
		if _, repeated := d.values[name.Text]; repeated {
			in.report(slog.LevelError, whole, errDictTwice.Error())
			return nil
		}

		d.values[name.Text] = pair[1].withoutLiteral()
	}
	return d
}

// withoutLiteral is what a definition knows of its argument. A condition may keep a literal from the call that it would break.
func (v knownValue) withoutLiteral() knownValue {
	v.literal = nil
	return v
}

// checkArguments compares the names in a dict with those that the called definition reads.
func (in *inspection) checkArguments(name string, d *dictCall) {
	tree := in.definitions[name]
	if tree == nil || d == nil {
		return
	}

	for _, needed := range alwaysPrinted(tree) {
		if _, given := d.values[needed]; !given {
			in.addArgumentFinding(slog.LevelError, d, fmt.Sprintf("lacks %q, which %q prints", needed, name))
		}
	}

	read := fieldsOf(tree)
	absent := slices.DeleteFunc(slices.Clone(read), func(field string) bool {
		_, given := d.values[field]
		return given
	})
	for _, given := range slices.Sorted(maps.Keys(d.values)) {
		if meant := suggest.Closest(given, absent); meant != "" && !slices.Contains(read, given) {
			in.addArgumentFinding(slog.LevelWarn, d, fmt.Sprintf("has %q, which %q does not read; did you mean %q?", given, name, meant))
		}
	}
}

// addArgumentFinding does not use report, because the sample's finding names only the definition, and not its caller.
func (in *inspection) addArgumentFinding(severity slog.Level, d *dictCall, fault string) {
	in.addFinding(severity, in.file.path, location(nil, d.call)+": dict "+fault)
}

// alwaysPrinted returns the names in a definition's actions such as {{.label}}, outside its conditions and loops.
func alwaysPrinted(tree *parse.Tree) []string {
	var names []string
	for _, node := range tree.Root.Nodes {
		action, ok := node.(*parse.ActionNode)
		if !ok {
			continue
		}

		commands := action.Pipe.Cmds
		if field, ok := commands[0].Args[0].(*parse.FieldNode); ok && len(commands) == 1 {
			names = append(names, field.Ident[0])
		}
	}
	return names
}

// fieldsOf returns the first name of each path in a definition, such as "brand" for .brand.Color and $.brand.
func fieldsOf(tree *parse.Tree) []string {
	var names []string
	add := func(command *parse.CommandNode) {
		for _, arg := range command.Args {
			if field, ok := arg.(*parse.FieldNode); ok {
				names = append(names, field.Ident[0])
			}
			if variable, ok := arg.(*parse.VariableNode); ok && len(variable.Ident) > 1 {
				names = append(names, variable.Ident[1])
			}
		}
	}

	walk(tree.Root, func(node parse.Node) { eachCommand(pipeOf(node), add) })
	return names
}
