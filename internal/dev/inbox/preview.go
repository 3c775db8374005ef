package inbox

import (
	"fmt"
	"hash/crc32"
	"io/fs"
	"log/slog"
	"maps"
	"net/url"
	"path"
	"slices"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/message"
	"github.com/notifyq/notifyq/templates"
)

// preview is the state of the page that shows templates.
type preview struct {
	Files    map[string]findings // the templates, and any other file that has a finding
	Selected string
	Back     string // the template to show when the selected file no longer has a finding
	Renders  bool   // the selected file is a template
	Digest   bool
	Error    string
	Version  uint32 // changes with the files
	unused   []string
}

type findings []templates.Finding

// Of returns the messages of one severity.
func (all findings) Of(severity string) []string {
	var messages []string
	for _, f := range all {
		if f.Severity.String() == severity {
			messages = append(messages, f.Message)
		}
	}
	return messages
}

// Unused reports whether no job is likely to use a file.
func (v *preview) Unused(file string) bool { return slices.Contains(v.unused, file) }

// LeadsBack reports whether the link to a file needs Back.
func (v *preview) LeadsBack(file string) bool { return v.Back != "" && !isMessage(file) }

// directory is the result of checking one version of the templates.
type directory struct {
	checksum uint32
	files    map[string]findings
	listed   map[string]bool // in this or an earlier version
	unused   []string
	set      core.Templates
	err      error
}

// checkTemplates repeats the check only if a file has changed, because the page polls and a large directory takes seconds.
func (in *Inbox) checkTemplates() *directory {
	in.checkMu.Lock()
	defer in.checkMu.Unlock()

	dir := &directory{files: map[string]findings{}}
	dir.scan(in.Templates.FS, ".")
	if last := in.lastChecked; last != nil && last.checksum == dir.checksum {
		return last
	}

	dir.err = dir.check(in.Templates)

	dir.listed = map[string]bool{}
	if in.lastChecked != nil {
		maps.Copy(dir.listed, in.lastChecked.listed)
	}
	for name := range dir.files {
		dir.listed[name] = true
	}

	in.lastChecked = dir
	return dir
}

// check loads the templates and records their findings.
func (d *directory) check(cfg templates.Config) error {
	cfg.Logger = slog.New(slog.DiscardHandler)
	cfg.Reload = true // an empty directory is no error here
	core.Of(&cfg).AcceptsBroken = true

	set, err := templates.New(cfg)
	if err != nil {
		return err
	}

	d.set = core.Of(set)
	d.unused = d.set.Unused()
	for _, f := range set.Check() {
		d.files[f.File] = append(d.files[f.File], f)
	}
	return nil
}

// scan lists the templates, also if they do not load. Like loading, it follows symbolic links and skips hidden files.
func (d *directory) scan(fsys fs.FS, dir string) {
	const maxDepth = 8
	entries, _ := fs.ReadDir(fsys, dir) // loading reports what cannot be read
	for _, entry := range entries {
		name := path.Join(dir, entry.Name())
		base := strings.ToLower(entry.Name())
		if strings.HasPrefix(base, ".") {
			continue
		}

		var source []byte
		ext := path.Ext(base)
		switch {
		case ext == ".tmpl" || ext == ".json":
			source, _ = fs.ReadFile(fsys, name)
			if isMessage(name) {
				d.files[name] = nil
			}
		case !entry.Type().IsRegular() && strings.Count(name, "/") < maxDepth:
			d.scan(fsys, name)
		}

		d.checksum = crc32.Update(d.checksum, crc32.IEEETable, append(source, name...))
	}
}

func isMessage(name string) bool {
	base := strings.ToLower(path.Base(name))
	return path.Ext(base) == ".tmpl" && !strings.HasPrefix(base, "layout.")
}

// replacementFor returns the query to go to if a file has left the list, because it was corrected or renamed. Otherwise, it
// returns "".
func (d *directory) replacementFor(name, back string) string {
	if _, present := d.files[name]; present || !d.listed[name] {
		return ""
	}
	if _, present := d.files[back]; present {
		return "?template=" + url.QueryEscape(back)
	}

	messages := slices.DeleteFunc(slices.Sorted(maps.Keys(d.files)), func(other string) bool { return !isMessage(other) })
	if len(messages) == 0 {
		return "?template"
	}

	beside := slices.IndexFunc(messages, func(other string) bool { return path.Dir(other) == path.Dir(name) })
	return "?template=" + url.QueryEscape(messages[max(beside, 0)])
}

// showPreview renders one file, or shows why it is broken.
func (p *page) showPreview(dir *directory, query url.Values) {
	selected := query.Get("template")
	view := &preview{
		Files:    dir.files,
		Selected: selected,
		Back:     query.Get("back"),
		Digest:   query.Has("digest"),
		Version:  dir.checksum,
		unused:   dir.unused,
	}
	p.Preview = view

	if selected == "" && len(view.Files) > 0 {
		view.Selected = slices.Min(slices.Collect(maps.Keys(view.Files)))
	}

	if _, listed := view.Files[view.Selected]; !listed {
		p.Missing = selected != ""
		view.Selected = ""
		return
	}

	if isMessage(view.Selected) {
		view.Back = view.Selected
	}

	if dir.err != nil {
		view.Error = dir.err.Error()
		return
	}

	channel, payload, err := dir.set.Preview(view.Selected, view.Digest)
	view.Renders = channel != ""
	if err != nil {
		alreadyShown := strings.Contains(fmt.Sprint(view.Files[view.Selected]), err.Error())
		if !alreadyShown {
			view.Error = err.Error()
		}
		return
	}

	p.Content = parseContent(notifyq.Delivery{Channel: notifyq.Channel(channel), Payload: payload})
	p.Payload = truncate(string(payload), maxPayloadRunes)
	if p.Content == (content{}) { // chats and inbox items look like a push message
		p.Content.Push = ifValid(message.ParsePush(payload))
	}
}
