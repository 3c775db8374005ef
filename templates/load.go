package templates

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"path"
	"slices"
	"strconv"
	"strings"
	"text/template"
	"text/template/parse"
	"unicode/utf8"

	"github.com/notifyq/notifyq"
)

const (
	extension = ".tmpl"
	layout    = "layout"
	// maxDepth stops a cycle of symbolic links.
	maxDepth = 8
)

// partNames are the definitions that become members of a payload. The part "json" supplies any others.
var partNames = []string{"subject", "title", "text", "body", "html", "url", "json"}

// defaultMarkup has the channels whose name implies their markup. CHAT may be served by Slack or Telegram.
var defaultMarkup = map[string]markup{"email": plain, "sms": plain, "push": plain, "inbox": plain, "slack": slack, "telegram": telegram}

// library is one version of the files.
type library struct {
	sources map[string]string // by path
	locale  string
	schemes []string // Config.URLSchemes
	// files and layouts are keyed by directory and lowercase stem, as in "mention/email.de".
	files   map[string]*file
	layouts map[string]trees
	names   map[string]bool
	// warnings are the mistakes that did not stop loading. Each starts with its file's path and a colon.
	warnings []string
	cache    cache
}

// file is a template for one channel and locale.
type file struct {
	path   string
	markup markup
	mail   bool
	push   bool
	parts  map[string]executor
	// bare has the parts without the layout, for an item of a combined digest.
	bare map[string]executor
}

type executor interface {
	Execute(w io.Writer, data any) error
}

// trees holds parsed definitions by name.
type trees map[string]*parse.Tree

// readSources follows symbolic links and skips hidden files, as a Kubernetes ConfigMap requires.
func readSources(fsys fs.FS, dir string, into map[string]string) error {
	if strings.Count(dir, "/") >= maxDepth {
		return fmt.Errorf("%s: directories must be at most %d levels deep", dir, maxDepth)
	}
	entries, err := fs.ReadDir(fsys, dir)
	if err != nil {
		return err
	}
	for _, entry := range entries {
		if strings.HasPrefix(entry.Name(), ".") {
			continue
		}
		name := path.Join(dir, entry.Name())
		info, err := fs.Stat(fsys, name)
		if err == nil && info.IsDir() {
			err = readSources(fsys, name, into)
		} else if err == nil && strings.EqualFold(path.Ext(name), extension) {
			var source []byte
			source, err = fs.ReadFile(fsys, name)
			into[name] = strings.ReplaceAll(strings.TrimPrefix(string(source), "\uFEFF"), "\r\n", "\n")
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func load(cfg Config, sources map[string]string) (*library, error) {
	l := &library{sources: sources, locale: cfg.Locale, schemes: cfg.URLSchemes, files: map[string]*file{}, layouts: map[string]trees{}, names: map[string]bool{}}
	funcs, err := functions(cfg.Funcs)
	if err != nil {
		return nil, err
	}
	parsed, paths := map[string]trees{}, map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(sources)) {
		dir, stem := path.Dir(name), strings.TrimSuffix(normalize(path.Base(name)), extension)
		key := path.Join(dir, stem)
		if paths[key] != "" {
			return nil, fmt.Errorf("%s and %s are for the same channel and locale", paths[key], name)
		}
		paths[key] = name
		defined, err := parseFile(name, sources[name], funcs)
		switch {
		case err != nil:
			return nil, err
		case baseOf(stem) == layout && defined[name] != nil:
			return nil, fmt.Errorf(`%s: a layout must have its text inside {{define "html"}} or {{define "text"}}`, name)
		case baseOf(stem) == layout:
			l.layouts[key] = defined
		case len(dir) > maxNameBytes || !validName.MatchString(dir):
			return nil, fmt.Errorf("%s: must be in a directory, as in welcome/email.tmpl, whose name %s", name, nameRule)
		default:
			parsed[key], l.names[dir] = defined, true
		}
	}
	if len(parsed) == 0 && !cfg.Reload {
		return nil, errors.New("found no templates, such as welcome/email.tmpl")
	}
	for _, key := range slices.Sorted(maps.Keys(parsed)) {
		if l.files[key], err = l.compile(paths[key], parsed[key], l.layoutOf(key), funcs); err != nil {
			return nil, err
		}
	}
	return l, l.addCombined(funcs)
}

// normalize makes file names, channels and locales comparable.
func normalize(name string) string { return strings.ReplaceAll(strings.ToLower(name), "_", "-") }

// baseOf returns "push" for "PUSH.ios" and for "push.de".
func baseOf(name string) string {
	base, _, _ := strings.Cut(normalize(name), ".")
	return base
}

// parseFile returns a file's definitions. Text outside them is defined under the file's name.
func parseFile(name, source string, funcs template.FuncMap) (trees, error) {
	for i, line := range strings.Split(source, "\n") {
		if !utf8.ValidString(line) || strings.Contains(line, valueMark) {
			return nil, fmt.Errorf("%s:%d: must be UTF-8 text without NUL characters", name, i+1)
		}
	}
	t, err := template.New(name).Funcs(funcs).Parse(source)
	if err != nil {
		return nil, errors.New(strings.TrimPrefix(err.Error(), "template: "))
	}
	defined := trees{}
	for _, d := range t.Templates() {
		if d.Tree != nil && (d.Name() != name || !parse.IsEmptyTree(d.Root)) {
			defined[d.Name()] = d.Tree
		}
	}
	return defined, nil
}

// suffixes returns the endings of the stems to try for a locale: ".de-ch", ".de", the default's, and "".
func (l *library) suffixes(locale string) (all []string) {
	for _, tag := range []string{normalize(locale), normalize(l.locale)} {
		for ; tag != ""; tag = tag[:max(strings.LastIndexByte(tag, '-'), 0)] {
			all = append(all, "."+tag)
		}
	}
	return append(all, "")
}

// layoutOf returns the nearest layout in the file's own language, so that a message never mixes two.
func (l *library) layoutOf(key string) trees {
	suffixes := l.suffixes(strings.TrimPrefix(path.Ext(key), "."))
	for dir := path.Dir(key); ; dir = path.Dir(dir) {
		for _, suffix := range suffixes {
			if found := l.layouts[path.Join(dir, layout+suffix)]; found != nil {
				return found
			}
		}
		if dir == "." {
			return nil
		}
	}
}

// find tries every locale for PUSH.ios, and then for PUSH.
func (l *library) find(name string, channel notifyq.Channel, locale string) (*file, error) {
	suffixes := l.suffixes(locale)
	for stem := normalize(string(channel)); stem != ""; stem = strings.TrimSuffix(stem, cmp.Or(path.Ext(stem), stem)) {
		for _, suffix := range suffixes {
			if f := l.files[name+"/"+stem+suffix]; f != nil {
				return f, nil
			}
		}
	}
	if !l.names[name] {
		return nil, fmt.Errorf("the template %q does not exist", name)
	}
	return nil, fmt.Errorf("the template %q has no file %s%s for the channel %s", name, baseOf(string(channel)), extension, channel)
}

// compile turns the definitions of the named file into its parts.
func (l *library) compile(name string, own, shared trees, funcs template.FuncMap) (f *file, err error) {
	base := baseOf(path.Base(name))
	if outside := own[name]; outside != nil {
		part := "text"
		if base == "inbox" {
			part = "body"
		}
		if own["subject"] != nil && own["html"] == nil && isHTML(outside) {
			part = "html"
		} else if own["text"] != nil || own["body"] != nil || own["html"] != nil {
			return nil, fmt.Errorf("%s: has text outside its definitions", location(outside, outside.Root))
		}
		own[part] = outside
		delete(own, name)
	}
	f = &file{path: name, mail: own["subject"] != nil, push: base == "push", parts: map[string]executor{}, bare: map[string]executor{}}
	if f.markup, err = markupOf(base, own); err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}
	all := trees{}
	maps.Copy(all, shared)
	maps.Copy(all, own)
	if err := checkCalls(own, all, shared); err != nil {
		return nil, err
	}
	for _, part := range partNames {
		if own[part] == nil {
			continue
		}
		if f.bare[part], err = l.build(part, all, funcs); err != nil {
			return nil, err
		}
		f.parts[part] = f.bare[part]
		if f.mail && shared[part] != nil {
			wrapped := maps.Clone(all)
			wrapped[part], wrapped["content"] = shared[part], own[part]
			if f.parts[part], err = l.build(part, wrapped, funcs); err != nil {
				return nil, err
			}
		}
	}
	if len(f.parts) == 0 {
		return nil, fmt.Errorf("%s: must define one of %s", name, strings.Join(partNames, ", "))
	}
	return f, nil
}

func markupOf(base string, own trees) (markup, error) {
	m, known := defaultMarkup[base]
	if declared := own["markup"]; declared != nil {
		m = markup(strings.TrimSpace(declared.Root.String()))
	} else if !known && own["subject"] != nil {
		m = plain
	}
	if !slices.Contains([]markup{plain, slack, telegram, markdown}, m) {
		return m, errors.New(`must say how to escape variables, as in {{define "markup"}}slack{{end}}; use plain, slack, telegram or markdown`)
	}
	return m, nil
}

// checkCalls finds misspelled names, which Go reports only when a branch runs, or not at all.
func checkCalls(own, all, shared trees) (err error) {
	called := map[string]bool{"markup": true}
	for _, defined := range []trees{all, shared} {
		for name, tree := range defined {
			wrapsContent := false
			walk(tree.Root, func(node parse.Node) {
				call, ok := node.(*parse.TemplateNode)
				switch {
				case !ok:
				case call.Name == "content" && tree == shared[name]:
					wrapsContent = true
				case all[call.Name] == nil:
					err = fmt.Errorf("%s: %q is not defined", location(tree, call), call.Name)
				default:
					called[call.Name] = true
				}
			})
			if tree == shared[name] && slices.Contains(partNames, name) && !wrapsContent {
				err = fmt.Errorf(`%s: a layout's %q must contain {{template "content" .}}`, location(tree, tree.Root), name)
			}
		}
	}
	for name, tree := range own {
		if !called[name] && !slices.Contains(partNames, name) {
			err = fmt.Errorf("%s: %q is never used, and is not one of %s", location(tree, tree.Root), name, strings.Join(partNames, ", "))
		}
	}
	return err
}

func location(tree *parse.Tree, node parse.Node) string {
	at, _ := tree.ErrorContext(node)
	return at
}

// build returns the template for one part. It copies the definitions, because each part rewrites them differently.
func (l *library) build(part string, all trees, funcs template.FuncMap) (executor, error) {
	copies := make(trees, len(all))
	for name, tree := range all {
		copies[name] = tree.Copy()
		if name == "content" {
			trim(copies[name].Root.Nodes)
		}
		walk(copies[name].Root, func(node parse.Node) { guard(part, node) })
	}
	if part == "html" {
		t, err := buildHTML(copies, funcs, l.schemes)
		if err != nil {
			return nil, fmt.Errorf("%s: %w", all[part].ParseName, err)
		}
		return t, nil
	}
	set := template.New("").Option("missingkey=error").Funcs(textFunctions).Funcs(funcs)
	for name, tree := range copies {
		if _, err := set.AddParseTree(name, tree); err != nil {
			return nil, err
		}
	}
	return set.Lookup(part), nil
}

func trim(nodes []parse.Node) {
	if len(nodes) == 0 {
		return
	}
	if first, ok := nodes[0].(*parse.TextNode); ok {
		first.Text = []byte(strings.TrimLeft(string(first.Text), " \t\r\n"))
	}
	if last, ok := nodes[len(nodes)-1].(*parse.TextNode); ok {
		last.Text = []byte(strings.TrimRight(string(last.Text), " \t\r\n"))
	}
}

// walk visits the statements of a template.
func walk(list *parse.ListNode, visit func(parse.Node)) {
	if list == nil {
		return
	}
	for _, node := range list.Nodes {
		visit(node)
		var branch parse.BranchNode
		switch node := node.(type) {
		case *parse.IfNode:
			branch = node.BranchNode
		case *parse.RangeNode:
			branch = node.BranchNode
		case *parse.WithNode:
			branch = node.BranchNode
		}
		walk(branch.List, visit)
		walk(branch.ElseList, visit)
	}
}

// guard sends every printed value through a function, as html/template does, so that an author cannot forget to escape one.
func guard(part string, node parse.Node) {
	switch node := node.(type) {
	case *parse.RangeNode:
		if _, literal := node.Pipe.Cmds[0].Args[0].(*parse.NumberNode); !literal {
			pipeTo(node.Pipe, "_list")
		}
	case *parse.ActionNode:
		last := node.Pipe.Cmds[len(node.Pipe.Cmds)-1].Args[0].String()
		switch {
		case len(node.Pipe.Decl) > 0: // an assignment prints nothing
		case part != "html":
			pipeTo(node.Pipe, "_mark")
		case last != "html" && last != "urlquery": // html/template accepts these only at the end
			pipeTo(node.Pipe, "_present")
		}
	}
}

// pipeTo appends a call whose first argument describes the pipeline, for errors.
func pipeTo(pipe *parse.PipeNode, function string) {
	source := location(nil, pipe) + ": " + pipe.Cmds[0].String()
	pipe.Cmds = append(pipe.Cmds, &parse.CommandNode{NodeType: parse.NodeCommand, Pos: pipe.Pos, Args: []parse.Node{
		parse.NewIdentifier(function).SetPos(pipe.Pos),
		&parse.StringNode{NodeType: parse.NodeString, Pos: pipe.Pos, Quoted: strconv.Quote(source), Text: source},
	}})
}
