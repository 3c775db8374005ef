package inbox

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"hash/crc32"
	"io/fs"
	"log/slog"
	"maps"
	"path"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/notifyq/notifyq"
	stored "github.com/notifyq/notifyq/internal/wire/content"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
	"github.com/notifyq/notifyq/message"
	"github.com/notifyq/notifyq/templates"
)

// preview is the state of the page that shows templates.
type preview struct {
	Files    []string
	Selected string
	Digest   bool
	Error    string
	Version  uint32 // changes with what the page shows
}

// showPreview renders one file. It reads the directory for each request, so it also shows why a file is broken.
func (p *page) showPreview(ctx context.Context, dir fs.FS, selected string, digest bool) {
	v := &preview{Files: templateFiles(dir), Selected: selected, Digest: digest}
	if p.Preview = v; selected == "" && len(v.Files) > 0 {
		v.Selected = v.Files[0]
	}
	if p.Missing = selected != "" && !slices.Contains(v.Files, selected); p.Missing || v.Selected == "" {
		v.Selected = ""
	} else if d, err := renderSample(ctx, dir, v.Selected, digest); err != nil {
		v.Error = err.Error()
	} else {
		p.Content, p.Payload = parse(d), string(d.Payload)
		if p.Content == (content{}) { // chats and inbox items look like a push message
			p.Content.Push = ifValid(message.ParsePush(d.Payload))
		}
	}
	v.Version = crc32.ChecksumIEEE(fmt.Append(nil, v.Files, v.Error, p.Payload))
	p.Payload = truncate(p.Payload, maxPayloadRunes)
}

func templateFiles(dir fs.FS) (files []string) {
	// Rendering reports a directory that cannot be read.
	_ = fs.WalkDir(dir, ".", func(name string, _ fs.DirEntry, _ error) error {
		base, _, _ := strings.Cut(strings.ToLower(path.Base(name)), ".")
		if path.Ext(name) == ".tmpl" && base != "layout" && !strings.Contains("/"+name, "/.") {
			files = append(files, name)
		}
		return nil
	})
	return files
}

// fileLocale leaves a longer ending, such as "ios", in the channel. Both select the same file.
var fileLocale = regexp.MustCompile(`\.([A-Za-z]{2}([-_]\w+)*)$`)

func renderSample(ctx context.Context, dir fs.FS, file string, digest bool) (d notifyq.Delivery, err error) {
	set, err := templates.New(templates.Config{FS: dir, Logger: slog.New(slog.DiscardHandler)})
	if err != nil {
		return d, err
	}
	name, channel, locale := path.Dir(file), strings.TrimSuffix(path.Base(file), ".tmpl"), ""
	if found := fileLocale.FindStringSubmatch(channel); found != nil {
		channel, locale = strings.TrimSuffix(channel, found[0]), found[1]
	}
	d = notifyq.Delivery{
		Channel: notifyq.Channel(strings.ToUpper(channel)), UnsubscribeURL: "https://example.com/unsubscribe",
		FirstAttemptAt: time.Now().Truncate(time.Hour),
	}
	if d.Payload, err = samplePayload(dir, name, locale); err != nil {
		return d, err
	}
	if name == "digest" { // it shows other templates' messages
		digest, d.Payload = true, json.RawMessage(`{"subject":"A sample item","text":"The text of the item."}`)
		d.Channel += notifyq.Channel(strings.TrimSuffix("."+locale, ".")) // plain items have no locale
	}
	if digest {
		d.Items = slices.Repeat([]notifyq.DigestItem{{ScheduledAt: d.FirstAttemptAt, Payload: d.Payload}}, 3)
		d.Payload = json.RawMessage(`{"digest":{}}`)
	}
	err = set.Prepare(ctx, &d)
	return d, err
}

func samplePayload(dir fs.FS, name, locale string) (json.RawMessage, error) {
	file := path.Join(name, "sample.json")
	sample, err := fs.ReadFile(dir, file)
	if errors.Is(err, fs.ErrNotExist) {
		sample = []byte("{}")
	} else if err != nil {
		return nil, err
	}
	payload, err := templates.Payload(name, locale, json.RawMessage(sample))
	if err != nil {
		return nil, fmt.Errorf("%s: %w", file, err)
	}
	reference := maps.Collect(strictjson.Members(payload))[stored.TemplateMember]
	return stored.WithTemplate([]byte(`{}`), reference, "ann", "Ann Example"), nil
}
