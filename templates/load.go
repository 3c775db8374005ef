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
	"strings"
	"text/template"
	"text/template/parse"
	"unicode/utf8"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/locale"
	"github.com/notifyq/notifyq/internal/wire/content"
	"github.com/notifyq/notifyq/internal/wire/size"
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
var defaultMarkup = map[string]markup{
	"email":    plain,
	"sms":      plain,
	"push":     plain,
	"inbox":    plain,
	"slack":    slack,
	"telegram": telegram,
}

// library is one version of the files.
type library struct {
	sources map[string]string // by path
	locale  string
	funcs   map[string]any // Config.Funcs
	schemes []string       // Config.URLSchemes

	// modifiesData is set if one of funcs could modify a variable, so that each job needs its own copy.
	modifiesData bool

	// files and layouts are keyed by directory and lowercase stem, as in "mention/email.de".
	files   map[string]*file
	layouts map[string]trees
	names   map[string]bool
	stems   map[string][]string // by template; see templateaccess.Files

	// locales has the endings of the keys by what precedes them, as in "mention/email": {"de", "fr"}.
	locales map[string][]string

	catalogue *locale.Catalogue

	// warnings are the mistakes that did not stop loading. Each starts with its file's path and a colon.
	warnings []string

	unused []string // see templateaccess.Unused
	cache  cache
}

// file is a template for one channel and locale.
type file struct {
	path     string
	version  string
	language string // "" if neither the name nor Config.Locale gives one
	markup   markup
	limits   size.Format // "" if only a message's members can reveal them
	mail     bool
	push     bool

	// forTelegram is set if its Markdown is Telegram's.
	forTelegram bool

	parts map[string]executor

	// bare has the parts without the layout, for an item of a combined digest.
	bare map[string]executor

	// wrapsText is true if the layout has its own text around the part "text".
	wrapsText bool

	// wasText is true if version 0.4.0 sent the part "html" as text, and so accepted jobs without the layout's variables.
	wasText bool

	dates dateCalls

	variant
	variants *variants // nil unless it prints money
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
		} else if err == nil && (isTemplate(name) || locale.IsCatalogue(name)) {
			var source []byte
			source, err = fs.ReadFile(fsys, name)
			into[name] = string(source)
			if isTemplate(name) { // a catalogue may be UTF-16
				into[name] = strings.ReplaceAll(strings.TrimPrefix(into[name], "\uFEFF"), "\r\n", "\n")
			}
		} else if err == nil {
			into[name] = "" // it may be a misnamed template
		}
		if err != nil {
			return err
		}
	}

	return nil
}

func load(cfg Config, sources map[string]string) (l *library, err error) {
	if err := checkFunctions(cfg.Funcs); err != nil {
		return nil, err
	}

	l = &library{
		sources:      sources,
		locale:       cfg.Locale,
		funcs:        cfg.Funcs,
		schemes:      cfg.URLSchemes,
		modifiesData: mayModifyArguments(cfg.Funcs),
		files:        map[string]*file{},
		layouts:      map[string]trees{},
		names:        map[string]bool{},
		locales:      map[string][]string{},
	}

	parsed := map[string]trees{}
	paths := map[string]string{}
	catalogues := map[string]string{}
	for _, name := range slices.Sorted(maps.Keys(sources)) {
		if locale.IsCatalogue(name) {
			catalogues[name] = sources[name]
		}

		if !isTemplate(name) || isStrayLayout(name) {
			continue
		}

		dir := path.Dir(name)
		stem := strings.TrimSuffix(normalize(path.Base(name)), extension)
		key := path.Join(dir, stem)
		if paths[key] != "" {
			return nil, fmt.Errorf("%s and %s are for the same channel and locale", paths[key], name)
		}

		paths[key] = name
		l.addLocale(key)
		defined, err := l.parseFile(name, sources[name])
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
			parsed[key] = defined
			l.names[dir] = true
		}
	}

	if len(parsed)+len(catalogues) == 0 && !cfg.Reload {
		return nil, content.ErrNoTemplates
	}

	l.catalogue, l.warnings = locale.Load(catalogues)
	l.findUnused()

	for _, key := range slices.Sorted(maps.Keys(parsed)) {
		l.files[key], err = l.compile(paths[key], key, parsed[key], l.layoutOf(key))
		if err != nil {
			return nil, l.withRightName(paths[key], err)
		}
	}

	l.listStems()
	return l, l.addCombined()
}

// normalize makes file names, channels and locales comparable.
func normalize(name string) string { return strings.ReplaceAll(strings.ToLower(name), "_", "-") }

// baseOf returns "push" for "PUSH.ios" and for "push.de".
func baseOf(name string) string {
	base, _, _ := strings.Cut(normalize(name), ".")
	return base
}

// parseFile returns a file's definitions. Text outside them is defined under the file's name.
func (l *library) parseFile(name, source string) (trees, error) {
	for i, line := range strings.Split(source, "\n") {
		if !utf8.ValidString(line) || strings.Contains(line, valueMark) {
			return nil, fmt.Errorf("%s:%d: must be UTF-8 text without NUL characters", name, i+1)
		}
	}

	t, err := template.New(name).Funcs(new(file).functions(l.funcs)).Parse(source)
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

func (l *library) listStems() {
	l.stems = map[string][]string{}
	for _, key := range slices.Sorted(maps.Keys(l.files)) {
		if locale.IsLanguage(strings.TrimPrefix(path.Ext(key), ".")) {
			key = strings.TrimSuffix(key, path.Ext(key))
		}

		name := path.Dir(key)
		stem := path.Base(key)
		stems := l.stems[name]
		if l.files[l.nearest(key, "", l.files[key] != nil)] != nil && !slices.Contains(stems, stem) {
			stems = append(stems, stem)
		}

		l.stems[name] = stems
	}
}

func (l *library) addLocale(key string) {
	if ending := path.Ext(key); ending != "" {
		stem := strings.TrimSuffix(key, ending)
		l.locales[stem] = append(l.locales[stem], ending[1:])
	}
}

// nearest returns the key, among those that start with stem, for a reader of a locale. After the reader's language, it tries
// the default one. The result may not exist.
func (l *library) nearest(stem, wanted string, stemExists bool) string {
	named := l.locales[stem]
	if len(named) == 0 {
		return stem
	}

	// A file without a locale is in the default language, and may be nearer than a regional one.
	all := named
	usual := normalize(cmp.Or(l.locale, "en"))
	if stemExists && !slices.ContainsFunc(named, func(tag string) bool { return strings.HasPrefix(usual+"-", tag+"-") }) {
		all = append(slices.Clip(named), usual)
	}

	i := locale.Nearest(wanted, all)
	if i < 0 {
		i = locale.Nearest(l.locale, all)
	}

	if i < 0 || i == len(named) {
		return stem
	}
	return stem + "." + named[i]
}

// layoutOf returns the nearest layout in the file's own language, so that a message never mixes two.
func (l *library) layoutOf(key string) trees {
	for dir := path.Dir(key); ; dir = path.Dir(dir) {
		stem := path.Join(dir, layout)
		if found := l.layouts[l.nearest(stem, strings.TrimPrefix(path.Ext(key), "."), l.layouts[stem] != nil)]; found != nil || dir == "." {
			return found
		}
	}
}

// find tries every locale for PUSH.ios, and then for PUSH.
func (l *library) find(name string, channel notifyq.Channel, wanted string) (*file, error) {
	for stem := normalize(string(channel)); stem != ""; stem = strings.TrimSuffix(stem, cmp.Or(path.Ext(stem), stem)) {
		key := name + "/" + stem
		if f := l.files[l.nearest(key, wanted, l.files[key] != nil)]; f != nil {
			return f.forReader(wanted)
		}
	}

	if !l.names[name] {
		return nil, fmt.Errorf("the template %q does not exist", name)
	}

	return nil, fmt.Errorf("the template %q has no file %s%s for the channel %s", name, baseOf(string(channel)), extension, channel)
}

// compile turns the definitions of the named file into its parts.
func (l *library) compile(name, key string, own, shared trees) (f *file, err error) {
	base := baseOf(path.Base(name))
	outside := own[name]
	if outside == nil {
		return l.compileParts(name, key, own, shared)
	}

	delete(own, name)
	m, _ := markupOf(base, own) // compileParts reports its error
	if mail := base == "email" || (own["subject"] != nil && m == plain && defaultMarkup[base] == ""); mail && own["html"] == nil && isHTML(outside, own, shared) {
		asHTML := maps.Clone(own)
		asHTML["html"] = outside
		f, err = l.compileParts(name, key, asHTML, shared)
		if own["text"] != nil {
			return f, err
		} else if err == nil {
			f.wasText = true
			return f, nil
		}

		// It loaded as text in earlier releases.
		l.warnings = append(l.warnings, fmt.Sprintf("%s: is sent as plain text, because its HTML has a mistake: %v", name, err))
	}

	switch {
	case own["text"] != nil || own["body"] != nil || own["html"] != nil:
		return nil, fmt.Errorf("%s: has text outside its definitions", location(outside, outside.Root))
	case base == "inbox":
		own["body"] = outside
	default:
		own["text"] = outside
	}

	return l.compileParts(name, key, own, shared)
}

func (l *library) compileParts(name, key string, own, shared trees) (f *file, err error) {
	base := baseOf(path.Base(name))
	f = &file{path: name, language: l.locale, mail: own["subject"] != nil, push: base == "push"}
	if ending := strings.TrimPrefix(path.Ext(key), "."); locale.IsLanguage(ending) {
		f.language = ending
	}

	f.markup, err = markupOf(base, own)
	if err != nil {
		return nil, fmt.Errorf("%s: %w", name, err)
	}

	f.limits = declaredLimits(base, f.markup, own)
	f.wrapsText = f.mail && shared["text"] != nil
	all := trees{}
	maps.Copy(all, shared)
	maps.Copy(all, own)

	if err := checkCalls(own, all, shared); err != nil {
		return nil, err
	}

	f.forTelegram = f.markup == markdown && isForTelegram(base, f.limits, all)
	f.setVersion(own, shared, all)
	f.dates = dateCallsIn(all)
	build := func(f *file) error { return l.buildParts(f, own, shared, all) }
	if printsMoney(all) {
		f.variants = &variants{build: build}
	}

	if err := build(f); err != nil {
		return nil, err
	}
	if len(f.parts) == 0 {
		return nil, fmt.Errorf("%s: must define one of %s", name, strings.Join(partNames, ", "))
	}
	return f, nil
}

// buildParts sets f.parts and f.bare.
func (l *library) buildParts(f *file, own, shared, all trees) (err error) {
	funcs := f.functions(l.funcs)
	f.parts = map[string]executor{}
	f.bare = map[string]executor{}
	for _, part := range partNames {
		if own[part] == nil {
			continue
		}

		f.bare[part], err = l.build(part, all, funcs)
		if err != nil {
			return err
		}

		f.parts[part] = f.bare[part]
		if f.mail && shared[part] != nil {
			wrapped := maps.Clone(all)
			wrapped[part], wrapped["content"] = shared[part], own[part]
			f.parts[part], err = l.build(part, wrapped, funcs)
			if err != nil {
				return err
			}
		}
	}

	return nil
}

// declaredLimits returns the limits that a file names or implies, or "".
func declaredLimits(base string, m markup, own trees) size.Format {
	if declared := declaration(own["limits"]); declared != "" {
		return declared
	}
	if own["subject"] != nil {
		return cmp.Or(size.ByName[base], unlimited)
	}
	return cmp.Or(size.ByName[base], size.ByName[string(m)])
}

// declaration returns "" unless a definition only names limits. Any other may be the application's own.
func declaration(limits *parse.Tree) size.Format {
	if limits == nil {
		return ""
	}

	name := strings.TrimSpace(limits.Root.String())
	if size.Format(name) == unlimited {
		return unlimited
	}
	return size.ByName[name]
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
	called := map[string]bool{"markup": true, "limits": declaration(own["limits"]) != ""}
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
		switch {
		case called[name] || slices.Contains(partNames, name):
		case name == "limits":
			err = fmt.Errorf(`%s: "limits" must be sms, push, inbox, slack, telegram or none`, location(tree, tree.Root))
		default:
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
		guard(part, copies[name].Root)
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
		walk(branchOf(node).List, visit)
		walk(branchOf(node).ElseList, visit)
	}
}

// branchOf returns the zero value for a statement that contains no others.
func branchOf(node parse.Node) parse.BranchNode {
	switch node := node.(type) {
	case *parse.IfNode:
		return node.BranchNode
	case *parse.RangeNode:
		return node.BranchNode
	case *parse.WithNode:
		return node.BranchNode
	}
	return parse.BranchNode{}
}

// pipeOf returns a statement's pipeline, or nil.
func pipeOf(node parse.Node) *parse.PipeNode {
	switch node := node.(type) {
	case *parse.ActionNode:
		return node.Pipe
	case *parse.TemplateNode:
		return node.Pipe
	}
	return branchOf(node).Pipe
}

// eachCommand visits the commands of a pipeline, and those in parentheses.
func eachCommand(pipe *parse.PipeNode, visit func(*parse.CommandNode)) {
	if pipe == nil {
		return
	}

	for _, command := range pipe.Cmds {
		visit(command)
		for _, arg := range command.Args {
			inner, _ := arg.(*parse.PipeNode)
			eachCommand(inner, visit)
		}
	}
}
