package templates

import (
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"reflect"
	"slices"
	"strings"
	"text/template/parse"
	"time"
)

// maxStandIns limits the variables of a call that is tried, because every combination may be needed.
const maxStandIns = 3

// standIns has a value of each kind that a built-in function accepts. "%[1]v" is a format for any number of values.
var standIns = []any{1, "EUR", "2030-01-31T08:00:00Z", 1.5, true, "%[1]v"}

var (
	viewType = reflect.TypeFor[*view]()
	timeType = reflect.TypeFor[time.Time]()
	// dataType is the type of everything in .Data, which has no methods.
	dataType = reflect.TypeFor[map[string]any]()
)

// known is what the source shows of a value. Each field may be unset.
type known struct {
	kind    reflect.Type
	literal parse.Node
}

// bindings have the variables by name, and the dot under ".". A variable $x that is reassigned also has the key "=$x".
type bindings map[string]known

// declare binds the variables that a pipeline declares, if any.
func (b bindings) declare(pipe *parse.PipeNode, result known) {
	if pipe == nil {
		return
	}

	for i, v := range pipe.Decl {
		if i == len(pipe.Decl)-1 {
			b[v.Ident[0]] = result
		} else {
			b[v.Ident[0]] = known{} // a loop's index
		}
	}
}

// inspection finds the mistakes in a file's source, also in the branches that its sample does not reach.
type inspection struct {
	*checker
	file     *file
	all      trees
	visited  map[visit]bool
	ofSample []Finding
	inUTC    []*parse.StringNode // see labelledUTC
}

type visit struct {
	tree *parse.Tree
	dot  reflect.Type
}

// inspect follows the file's parts into its layout and partials.
func (c *checker) inspect(key string, ofSample []Finding) {
	f := c.files[key]
	own, _ := c.parseFile(f.path, c.sources[f.path]) // it has loaded
	shared := c.layoutOf(key)

	in := &inspection{
		checker:  c,
		file:     f,
		all:      trees{},
		ofSample: ofSample,
		visited:  map[visit]bool{},
	}
	maps.Copy(in.all, shared)
	maps.Copy(in.all, own)

	in.definition(own[f.path], viewType)
	for _, part := range partNames {
		in.definition(own[part], viewType)
		if f.mail && f.parts[part] != nil {
			in.definition(shared[part], viewType)
		}
	}
}

// inspectUnreached covers the definitions of layouts that no file uses yet.
func (c *checker) inspectUnreached() {
	for _, key := range slices.Sorted(maps.Keys(c.layouts)) {
		for _, name := range slices.Sorted(maps.Keys(c.layouts[key])) {
			tree := c.layouts[key][name]
			if c.reached[tree] {
				continue
			}

			// Its language is that of the file that will call it. Arabic has every plural form.
			f := &file{path: tree.ParseName, language: "ar", markup: plain}
			in := &inspection{checker: c, file: f, visited: map[visit]bool{}}
			in.definition(tree, nil)
		}
	}
}

func (in *inspection) definition(tree *parse.Tree, dot reflect.Type) {
	key := visit{tree: tree, dot: dot}
	if tree == nil || in.visited[key] {
		return
	}
	in.visited[key] = true
	in.reached[tree] = true

	s := bindings{".": {kind: dot}, "$": {kind: dot}}
	walk(tree.Root, func(node parse.Node) {
		if pipe := pipeOf(node); pipe != nil && pipe.IsAssign {
			for _, v := range pipe.Decl {
				s["="+v.Ident[0]] = known{} // nothing is known of a variable that changes
			}
		}
	})

	in.list(tree.Root, s)
}

func (in *inspection) list(list *parse.ListNode, outer bindings) {
	if list == nil {
		return
	}

	s := maps.Clone(outer)
	in.inUTC = append(in.inUTC, labelledUTC(list)...)
	for _, node := range list.Nodes {
		pipe := pipeOf(node)
		result := in.pipe(pipe, s)
		inner := s
		if branchOf(node).List != nil {
			inner = maps.Clone(s)
		}

		if _, loops := node.(*parse.RangeNode); loops {
			result = known{kind: elementOf(result.kind)}
		}

		inner.declare(pipe, result)

		otherwise := maps.Clone(inner)
		switch node := node.(type) {
		case *parse.TemplateNode:
			in.definition(in.all[node.Name], result.kind)
		case *parse.RangeNode, *parse.WithNode:
			inner["."] = result
		}

		in.list(branchOf(node).List, inner)
		in.list(branchOf(node).ElseList, otherwise)
	}
}

func elementOf(list reflect.Type) reflect.Type {
	switch {
	case list == dataType:
		return dataType
	case list != nil && list.Kind() == reflect.Slice:
		return list.Elem()
	}
	return nil
}

func (in *inspection) pipe(pipe *parse.PipeNode, s bindings) known {
	if pipe == nil {
		return known{}
	}

	var result known
	for i, command := range pipe.Cmds {
		var args []known
		for _, arg := range command.Args[1:] {
			args = append(args, in.value(arg, nil, arg, s))
		}

		if i > 0 {
			args = append(args, result)
		}
		result = in.value(command.Args[0], args, command, s)
	}

	return result
}

// value checks a node that is called with args, as part of whole.
func (in *inspection) value(node parse.Node, args []known, whole parse.Node, s bindings) known {
	switch node := node.(type) {
	case *parse.StringNode, *parse.NumberNode, *parse.BoolNode, *parse.NilNode:
		return known{literal: node}
	case *parse.DotNode:
		return s["."]
	case *parse.PipeNode:
		return in.pipe(node, s)
	case *parse.FieldNode:
		return in.members(s["."], node.Ident, args, whole)
	case *parse.ChainNode:
		receiver := in.value(node.Node, nil, node.Node, s)
		return in.members(receiver, node.Field, args, whole)
	case *parse.VariableNode:
		if _, changes := s["="+node.Ident[0]]; !changes {
			return in.members(s[node.Ident[0]], node.Ident[1:], args, whole)
		}
	case *parse.IdentifierNode:
		in.checkCall(node.Ident, args, whole)
	}

	return known{}
}

// members follows a path such as .User.Name. The last name gets the arguments.
func (in *inspection) members(from known, names []string, args []known, whole parse.Node) known {
	for i, name := range names {
		var given []known
		if i == len(names)-1 {
			given = args
		}
		from = known{kind: in.member(from.kind, name, given, whole)}
	}
	return from
}

func (in *inspection) member(of reflect.Type, name string, args []known, whole parse.Node) reflect.Type {
	switch {
	case (of == nil || of == viewType) && name == "Date" && len(args) == 2:
		in.try("$.Date", args, whole)
		in.checkLayout(args[0], true, whole)
		return nil
	case of == timeType && name == "In" && len(args) == 1: // it is no longer in UTC
		return nil
	case of == timeType && name == "Format" && len(args) == 1:
		in.checkLayout(args[0], false, whole)
	case of == dataType && len(args) > 0:
		in.report(slog.LevelError, whole, "gives arguments to one of the job's variables; inside range and with, write $.Date for .Date")
	}

	if of == nil || of == dataType {
		return of
	}
	if method, ok := of.MethodByName(name); ok {
		in.checkCount(method.Type, len(args)+1, whole) // the receiver counts
		return method.Type.Out(0)
	}

	if of.Kind() == reflect.Pointer {
		of = of.Elem()
	}

	if of.Kind() == reflect.Struct {
		if field, ok := of.FieldByName(name); ok && field.IsExported() {
			return field.Type
		}
	}

	in.report(slog.LevelError, whole, "has no field "+name+"; the job's variables are in .Data")
	return nil
}

func (in *inspection) checkCount(function reflect.Type, given int, whole parse.Node) {
	fitsVariadic := function.IsVariadic() && given >= function.NumIn()-1
	if given != function.NumIn() && !fitsVariadic {
		in.report(slog.LevelError, whole, "has the wrong number of arguments")
	}
}

func (in *inspection) checkCall(name string, args []known, whole parse.Node) {
	// A stand-in may not suit the application's own function.
	if own := in.funcs[name]; own != nil {
		in.checkCount(reflect.TypeOf(own), len(args), whole)
		return
	}

	// These need a function or a collection, for which there is no stand-in.
	if name == "call" || name == "index" || name == "slice" {
		return
	}

	in.try(name, args, whole)
}

func (in *inspection) checkLayout(layout known, isDate bool, whole parse.Node) {
	text, ok := layout.literal.(*parse.StringNode)
	if !ok {
		return
	}

	if fault := layoutNote(text, isDate); fault != "" {
		in.add(slog.LevelWarn, in.file.path, fault)
		return
	}

	hidesZone := !isDate && showsHour(text.Text) && !namesZone(text.Text)
	if hidesZone && !slices.Contains(in.inUTC, text) {
		in.report(slog.LevelWarn, whole, "prints the time in UTC, and does not say so; use $.Date for the reader's time zone")
	}
}

// report skips a fault that the sample has already shown.
func (in *inspection) report(severity slog.Level, node parse.Node, fault string) {
	at := location(nil, node)
	line := at[:strings.LastIndex(at, ":")+1]
	shown := slices.ContainsFunc(in.ofSample, func(f Finding) bool {
		quotesNode := strings.Contains(f.Message, line) && strings.Contains(f.Message, " "+strings.Fields(node.String())[0])
		return f.Severity == severity && quotesNode && !in.blamesSample[f]
	})

	if !shown {
		in.add(severity, in.file.path, at+": "+node.String()+" "+fault)
	}
}

// try calls a built-in function with its literal arguments. It reports the call if no stand-ins for the others make it work.
func (in *inspection) try(function string, args []known, whole parse.Node) {
	action := function
	unknown := 0
	for _, arg := range args {
		if arg.literal != nil {
			action += " " + arg.literal.String()
		} else {
			action += fmt.Sprint(" .Data.v", unknown)
			unknown++
		}
	}

	if unknown > maxStandIns {
		return
	}

	key := fmt.Sprint(in.file.language, " ", in.file.limits, " ", action)
	fault, tried := in.tried[key]
	if !tried {
		fault = in.probe(action, unknown)
		in.tried[key] = fault
	}

	if fault.refused {
		in.report(slog.LevelError, whole, fault.text)
	} else if fault.text != "" {
		in.report(slog.LevelWarn, whole, fault.text)
	}
}

// probe runs an action with every combination of stand-ins. It returns the most telling fault, or none if one combination works.
func (in *inspection) probe(action string, unknown int) note {
	const name = "probe"
	defined, err := in.parseFile(name, "{{"+action+"}}")
	if err != nil {
		return note{}
	}

	f := &file{path: name, language: in.file.language, limits: in.file.limits, markup: plain}
	part, err := in.build("text", trees{"text": defined[name]}, f.functions(nil))
	if err != nil {
		return note{}
	}

	combinations := 1
	for range unknown {
		combinations *= len(standIns)
	}

	var fault note
	best := 0
	for n := range combinations {
		j := &job{library: in.library, file: f}
		v := &view{job: j, Data: map[string]any{}}
		for i := range unknown {
			v.Data[fmt.Sprint("v", i)] = standIns[n%len(standIns)]
			n /= len(standIns)
		}

		left := maxRenderedBytes
		out := &output{draft: &draft{}, job: j, part: "text", file: f, left: &left}
		_, err := out.execute(part, v)

		notes := slices.DeleteFunc(j.notes, func(n note) bool { return !strings.Contains(n.text, action) })
		found, rank := probeFault(err, notes, action)
		if found.text == "" {
			return note{}
		}

		if rank > best {
			fault = found
			best = rank
		}
	}

	return fault
}

// The ranks of probeFault.
const (
	rankNoFault = iota
	rankNotExecuted
	rankBrokenRule
	rankNoted
)

// probeFault describes one run. The further a call came, the higher is its rank, and the less likely is a stand-in to blame.
func probeFault(err error, notes []note, action string) (fault note, rank int) {
	if rule, ok := errors.AsType[problem](err); ok {
		return note{text: string(rule), refused: !errors.Is(err, decimalNumber)}, rankBrokenRule
	}
	if err != nil {
		reason := "cannot be executed"
		if found := execError.FindStringSubmatch(err.Error()); found != nil {
			reason += ": " + found[3]
		}
		return note{text: reason, refused: true}, rankNotExecuted
	}

	if len(notes) == 0 {
		return note{}, rankNoFault
	}

	_, text, _ := strings.Cut(notes[0].text, action+" ")
	return note{text: text, refused: notes[0].refused}, rankNoted
}
