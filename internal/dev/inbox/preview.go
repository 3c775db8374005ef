package inbox

import (
	"fmt"
	"hash/crc32"
	"io/fs"
	"log/slog"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/sample"
	"github.com/notifyq/notifyq/message"
	"github.com/notifyq/notifyq/templates"
)

// preview is the state of the page that shows templates.
type preview struct {
	Files    map[string]findings // the templates, and any other file that has a finding
	Selected string
	Renders  bool // the selected file is a template
	Digest   bool
	Error    string
	Version  uint32 // changes with what the page shows
}

type findings []templates.Finding

// Of returns the messages of one severity, without the file's name.
func (all findings) Of(severity string) (messages []string) {
	for _, f := range all {
		if f.Severity.String() == severity {
			messages = append(messages, strings.TrimPrefix(f.Message, f.File+": "))
		}
	}
	return messages
}

// Unused reports whether no job is likely to use the file.
func (all findings) Unused() bool {
	return slices.ContainsFunc(all, func(f templates.Finding) bool { return strings.HasPrefix(f.Message, f.File+": is unused") })
}

// showPreview renders one file. It reads the directory for each request, so it also shows why a file is broken.
func (p *page) showPreview(cfg templates.Config, selected string, digest bool) {
	v := &preview{Files: templateFiles(cfg.FS), Selected: selected, Digest: digest}
	if p.Preview = v; selected == "" && len(v.Files) > 0 {
		v.Selected = slices.Min(slices.Collect(maps.Keys(v.Files)))
	}
	cfg.Logger, cfg.Reload = slog.New(slog.DiscardHandler), true // an empty directory is no error here
	set, err := templates.New(cfg)
	if err == nil {
		for _, f := range set.Check() {
			v.Files[f.File] = append(v.Files[f.File], f)
		}
	}
	var channel string
	var payload []byte
	if _, listed := v.Files[v.Selected]; !listed {
		p.Missing, v.Selected = selected != "", ""
	} else if err == nil {
		channel, payload, err = sample.Of(set)(v.Selected, digest)
	}
	v.Renders = channel != ""
	if err == nil {
		p.Content, p.Payload = parse(notifyq.Delivery{Channel: notifyq.Channel(channel), Payload: payload}), string(payload)
		if p.Content == (content{}) { // chats and inbox items look like a push message
			p.Content.Push = ifValid(message.ParsePush(payload))
		}
	} else if !strings.Contains(fmt.Sprint(v.Files[v.Selected]), err.Error()) {
		v.Error = err.Error()
	}
	v.Version = crc32.ChecksumIEEE(fmt.Append(nil, v.Files, v.Error, p.Payload))
	p.Payload = truncate(p.Payload, maxPayloadRunes)
}

func templateFiles(dir fs.FS) map[string]findings {
	files := map[string]findings{}
	// Loading reports a directory that cannot be read.
	_ = fs.WalkDir(dir, ".", func(name string, _ fs.DirEntry, _ error) error {
		base := strings.ToLower(path.Base(name))
		if path.Ext(base) == ".tmpl" && !strings.HasPrefix(base, "layout.") && !strings.Contains("/"+name, "/.") {
			files[name] = nil
		}
		return nil
	})
	return files
}
