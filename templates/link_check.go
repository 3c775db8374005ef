package templates

import (
	"bytes"
	"cmp"
	"iter"
	"maps"
	"slices"
	"strings"
	"text/template/parse"

	"github.com/notifyq/notifyq/internal/wire/strictjson"
)

const (
	// These keep the search short, whatever the variables are.
	maxComparisons = 20_000
	maxSuspects    = 100
	// comparedBytes of a value count as one comparison.
	comparedBytes = 128

	unencodedRule = " is not encoded in a link's query, unless the application has done that; if not, pass it through urlquery"
	// unnamedVariable stands for a member whose name may be personal, because the template does not have it.
	unnamedVariable = "a value in .Data"
)

// linkJoins is what a file's source shows of the ways in which it can put a value in a query. Most files have none, and their
// messages are not searched.
type linkJoins struct {
	found      bool
	callsFuncs bool   // of Config.Funcs
	source     string // of the file and its layout
}

func (l *library) linkJoinsIn(defined ...trees) linkJoins {
	var joins linkJoins
	var paths []string
	for _, defs := range defined {
		for _, tree := range defs {
			paths = append(paths, tree.ParseName)
			joins.readWords(tree.Root, sourceWord{})
			walk(tree.Root, func(node parse.Node) { joins.readCalls(pipeOf(node), l.funcs) })
		}
	}

	if joins.found {
		slices.Sort(paths)
		for _, path := range slices.Compact(paths) {
			joins.source += l.sources[path] + "\n"
		}
	}
	return joins
}

// readCalls looks for a function that can join a link with an unencoded value.
func (k *linkJoins) readCalls(pipe *parse.PipeNode, own map[string]any) {
	if pipe == nil {
		return
	}

	for i, command := range pipe.Cmds {
		function := functionOf(pipe, i)
		if function != "urlquery" && slices.Contains(printers, function) {
			isPiped := i > 0
			k.found = k.found || isPiped || appendsUnencoded(function, command.Args[1:])
		}

		for _, arg := range command.Args {
			if chain, ok := arg.(*parse.ChainNode); ok {
				arg = chain.Node
			}

			switch arg := arg.(type) {
			case *parse.PipeNode:
				k.readCalls(arg, own)
			case *parse.IdentifierNode:
				k.callsFuncs = k.callsFuncs || own[arg.Ident] != nil
				k.found = k.found || k.callsFuncs
			}
		}
	}
}

// appendsUnencoded is false for print .Data.url "?to=" (urlquery .Data.to), in which only the start of the link is not encoded.
func appendsUnencoded(function string, args []parse.Node) bool {
	if len(args) == 0 {
		return false
	}

	appended := args[1:]
	if function == "printf" && len(appended) > 0 {
		format, ok := args[0].(*parse.StringNode)
		if !ok {
			return true
		}
		if strings.HasPrefix(format.Text, "%s") && !strings.Contains(format.Text, "%[") {
			appended = appended[1:]
		}
	}

	return slices.ContainsFunc(appended, func(arg parse.Node) bool {
		if pipe, ok := arg.(*parse.PipeNode); ok {
			return !isEncoded(pipe)
		}
		return arg.Type() != parse.NodeString
	})
}

func isEncoded(pipe *parse.PipeNode) bool { return functionOf(pipe, len(pipe.Cmds)-1) == "urlquery" }

// A sourceWord is what the source shows of the word that the next action would continue.
type sourceWord struct {
	mayBeQuery  bool
	inAttribute bool // href or src
	encodes     bool // the attribute has a literal "?", after which html/template encodes values
}

func (w sourceWord) after(text []byte) sourceWord {
	if end := bytes.LastIndexAny(text, linkEnds) + 1; end > 0 {
		before := text[:end]
		w = sourceWord{inAttribute: bytes.HasSuffix(before, []byte(` href="`)) || bytes.HasSuffix(before, []byte(` src="`))}
		text = text[end:]
	}

	w.mayBeQuery = w.mayBeQuery || bytes.ContainsAny(text, "?=")
	w.encodes = w.encodes || (w.inAttribute && bytes.ContainsRune(text, '?'))
	return w
}

func (w sourceWord) isUnsafe() bool { return w.mayBeQuery && !w.encodes }

// readWords looks for an action that may continue a query without encoding. It returns the word with which the list ends.
func (k *linkJoins) readWords(list *parse.ListNode, word sourceWord) sourceWord {
	if list == nil {
		return word
	}

	for _, node := range list.Nodes {
		switch node := node.(type) {
		case *parse.TextNode:
			word = word.after(node.Text)
		case *parse.ActionNode:
			if spaceOf(node.Pipe) != "" {
				word = sourceWord{}
			} else if len(node.Pipe.Decl) == 0 {
				k.found = k.found || (word.isUnsafe() && !isEncoded(node.Pipe))
				word.mayBeQuery = true // the value may have a "?"
			}
		case *parse.TemplateNode:
			k.found = k.found || word.isUnsafe()
			word.mayBeQuery = true
		default:
			word = k.readBranches(node, word)
		}
	}
	return word
}

func (k *linkJoins) readBranches(node parse.Node, word sourceWord) sourceWord {
	branch := branchOf(node)
	afterThen := k.readWords(branch.List, word)
	if node.Type() == parse.NodeRange && afterThen != word { // the next element continues this one's word
		k.readWords(branch.List, afterThen)
	}

	afterElse := k.readWords(branch.ElseList, word)
	return sourceWord{
		mayBeQuery:  afterThen.mayBeQuery || afterElse.mayBeQuery,
		inAttribute: afterThen.inAttribute && afterElse.inAttribute,
		encodes:     afterThen.encodes && afterElse.encodes,
	}
}

// A jobValue is a text that a template can read.
type jobValue struct {
	text   string
	name   string // as in a template, or the member of .Data
	inData bool
	nested bool // in a list or an object
}

// label names a value without revealing anything that the template's source lacks.
func (v jobValue) label(source string) string {
	if !v.inData {
		return v.name
	}

	name := ".Data." + v.name
	for _, after := range strings.Split(source, name)[1:] {
		if v.name == "" || after == "" || isWordByte(after[0]) || after[0] == '_' {
			continue
		}
		if v.nested {
			return "a value in " + name
		}
		return name
	}
	return unnamedVariable
}

// values returns the texts that the running file can have printed.
func (v *view) values() iter.Seq[jobValue] {
	return func(yield func(jobValue) bool) {
		for _, item := range v.items {
			for name, member := range item.Data {
				_, isString := member.(string)
				more := eachString(member, func(s string) bool {
					return yield(jobValue{text: s, name: name, inData: true, nested: !isString})
				})
				if !more {
					return
				}
			}
		}

		for _, value := range v.otherValues() {
			if !yield(value) {
				return
			}
		}
	}
}

// otherValues returns the texts that are not in .Data.
func (v *view) otherValues() []jobValue {
	j := v.job
	subject, _ := v.Subject.(string)
	values := []jobValue{
		{text: v.user.ID, name: ".User.ID"},
		{text: j.userID, name: ".User.ID"},
		{text: v.user.Name, name: ".User.Name"},
		{text: subject, name: ".Subject"},
		{text: string(j.link), name: ".UnsubscribeURL"},
	}

	if j.usedBrand {
		b := v.Brand()
		for _, text := range []string{b.Name, b.URL, b.LogoURL, b.Color, b.Footer} {
			values = append(values, jobValue{text: text, name: "a value in .Brand"})
		}
	}

	for _, date := range j.dates {
		values = append(values, jobValue{text: date, name: "a result of .Date"})
	}
	return values
}

// eachString visits the strings in a decoded JSON value, until visit returns false.
func eachString(value any, visit func(string) bool) bool {
	switch value := value.(type) {
	case string:
		return visit(value)
	case []any:
		for _, element := range value {
			if !eachString(element, visit) {
				return false
			}
		}
	case map[string]any:
		for _, member := range value {
			if !eachString(member, visit) {
				return false
			}
		}
	}
	return true
}

// encodeQueries encodes the values that certainly stand unencoded in the queries of a message's links. It adds a note for each
// other value that seems to.
func (j *job) encodeQueries(f *file, v *view, d draft) {
	m := d.members
	search := querySearch{view: v, joins: f.joins}
	for _, name := range slices.Sorted(maps.Keys(m)) { // the search's limits must have the same effect in every attempt
		switch name {
		case "subject": // it could become too long
		case "html":
			page := j.pageOf(m)
			if encoded := search.encode(page); encoded != page {
				m[name] = quote(encoded)
			}
		default:
			m[name] = search.encodeJSON(m[name])
		}
	}

	if search.encoded != nil {
		j.encodesQueries = true
		for i, printed := range d.variables { // shortening finds a variable by the text that contains it
			d.variables[i].container = cmp.Or(search.encoded[printed.container], printed.container)
		}
	}

	// A job may run a file several times, and one finding is enough.
	if slices.ContainsFunc(j.notes, func(n note) bool { return n.ofQuery }) {
		return
	}

	slices.Sort(search.labels)
	labels := slices.Compact(search.labels)
	if len(labels) > 1 { // it is probably an unused copy of another one
		labels = slices.DeleteFunc(labels, func(label string) bool { return label == unnamedVariable })
	}

	for _, label := range labels {
		text := label + unencodedRule
		if !f.isCombined() { // only its layout can be at fault
			text = f.path + ": " + text
		}
		j.addNote(note{text: text, ofQuery: true})
	}
}

// A querySearch compares a job's values with the queries in its message.
type querySearch struct {
	view  *view
	joins linkJoins

	labels  []string          // of the values that may be wrong
	encoded map[string]string // the texts that have changed

	comparisons int
	suspects    map[string][]string // the texts that contain each piece of a link, all in lower case
}

// encodeJSON applies encode to the strings in a valid JSON value.
func (s *querySearch) encodeJSON(value []byte) []byte {
	if bytes.IndexByte(value, '?') < 0 && bytes.IndexByte(value, '#') < 0 {
		return value
	}

	switch value[0] {
	case '{':
		return strictjson.EditMembers(value, func(_ string, member []byte) []byte { return s.encodeJSON(member) })
	case '[':
		var elements [][]byte
		for _, element := range strictjson.Elements(value) {
			elements = append(elements, s.encodeJSON(element))
		}
		return jsonArray(elements)
	}

	text := stringOf(value)
	if encoded := s.encode(text); encoded != text {
		return quote(encoded)
	}
	return value
}

func (s *querySearch) encode(text string) string {
	var places queryPlaces
	places.addText(text)
	if places.count == 0 {
		return text
	}

	needed := escapes{}
	for value := range s.view.values() {
		trimmed := strings.TrimSpace(value.text)
		if !s.encodeValue(places.byWord[wordHash(trimmed)], trimmed, needed) {
			s.labels = append(s.labels, value.label(s.joins.source))
		}
	}
	if s.joins.callsFuncs {
		s.encodeTokens(places, needed)
	}

	if len(needed) == 0 {
		return text
	}

	if s.encoded == nil {
		s.encoded = map[string]string{}
	}
	s.encoded[text] = needed.apply(text)
	return s.encoded[text]
}

// encodeValue adds a value's escapes at the places that start like it. It reports false if the value may still be wrong at one.
func (s *querySearch) encodeValue(places []queryPlace, value string, needed escapes) bool {
	if len(places) == 0 || !strings.ContainsAny(value, harmfulBytes) {
		return true
	}

	isRight := true
	for _, p := range places {
		s.comparisons += 1 + min(len(value), maxLinkBytes)/comparedBytes
		if s.comparisons > maxComparisons {
			break
		}

		start, shown := p.unencoded(value)
		if start == "" || !p.suits(value) || s.isExplained(p, value, start, shown) {
			continue
		}

		// A script may read a fragment without decoding it. In a whole query, "&" may separate parameters without values.
		isWholeQuery := strings.HasSuffix(p.before, "?") && strings.Contains(value, "&")
		if p.inFragment || isWholeQuery || !isCertainlyUnencoded(value) || !needed.add(p, value) {
			isRight = false
		}
	}
	return isRight
}

// encodeTokens looks for base64 that is none of the job's values, such as a signature from one of Config.Funcs.
func (s *querySearch) encodeTokens(places queryPlaces, needed escapes) {
	for _, word := range slices.Sorted(maps.Keys(places.byWord)) {
		for _, p := range places.byWord[word] {
			if token := p.token(); token != "" && !p.inFragment && !s.isExplained(p, token, token, token) {
				needed.add(p, token)
			}
		}
	}
}

// isExplained reports whether the text at p only looks like a value. It may belong to a whole URL or to the template's own
// text, or be what urlquery prints for another value.
func (s *querySearch) isExplained(p queryPlace, value, start, shown string) bool {
	preceding := strings.ToLower(asShown(p.before[max(len(p.before)-maxLinkBytes/2, 0):]))
	for _, piece := range slices.Compact([]string{strings.ToLower(start), strings.ToLower(shown)}) {
		texts, ok := s.textsWith(piece)
		if !ok || slices.ContainsFunc(texts, func(whole string) bool { return s.isWithin(whole, preceding, piece) }) {
			return true
		}
	}

	decoded := strings.ReplaceAll(value, "+", " ")
	if decoded == value || strings.ContainsAny(value, "@/=:&# ") {
		return false
	}

	for other := range s.view.values() {
		s.comparisons++
		if other.text == decoded {
			return true
		}
	}
	return false
}

// textsWith returns the texts from which a piece of a link can have come. It reports false if the search has reached its limit.
func (s *querySearch) textsWith(piece string) ([]string, bool) {
	if texts, ok := s.suspects[piece]; ok {
		return texts, true
	}
	if len(s.suspects) >= maxSuspects {
		return nil, false
	}

	var texts []string
	add := func(text string) {
		if text = strings.ToLower(text); len(text) > len(piece) && strings.Contains(text, piece) {
			texts = append(texts, text)
		}
	}

	add(s.joins.source)
	for _, item := range s.view.items { // in a digest, each was searched with its own source
		add(asShown(string(item.HTML)))
		add(asShown(string(item.Text)))
	}
	for value := range s.view.values() {
		add(value.text)
	}

	if s.suspects == nil {
		s.suspects = map[string][]string{}
	}
	s.suspects[piece] = texts
	return texts, true
}

// queryWarnings returns the job's notes of unencoded values as sentences, for scheduling.
func (j *job) queryWarnings() []string {
	var warnings []string
	for _, n := range j.notes {
		if n.ofQuery && len(warnings) < maxWarnings {
			warnings = append(warnings, n.text+".")
		}
	}
	return warnings
}
