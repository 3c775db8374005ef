package templates

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	htmltemplate "html/template"
	"maps"
	"path"
	"slices"
	"strings"
	"text/template"

	"golang.org/x/net/html"

	"github.com/notifyq/notifyq"
	summaries "github.com/notifyq/notifyq/internal/policy/digest"
	"github.com/notifyq/notifyq/internal/policy/optout"
	"github.com/notifyq/notifyq/internal/wire/content"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
)

const (
	// digestTemplate is the application's optional template for items that their own template cannot combine.
	digestTemplate = "digest"
	// combined is the directory of the built-in replacement. No payload can name it.
	combined     = ".combined"
	combinedMail = `{{define "subject"}}{{len .Items}} new notifications{{end}}
{{define "text"}}{{range $i, $_ := .Items}}{{if $i}}{{"\n\n---\n\n"}}{{end}}{{.Subject}}{{"\n\n"}}{{.Text}}{{end}}{{end}}
{{define "html"}}{{range $i, $_ := .Items}}{{if $i}}<hr>{{end}}<h2>{{.Subject}}</h2>{{.HTML}}{{end}}{{end}}`
)

// maxListBytes is the length of a list of items that fits one message. Other channels get Telegram's limit.
var maxListBytes = map[string]int{"sms": 1400, "push": 1400}

const (
	maxChatBytes = 4000
	// maxExcerptBytes lets the subjects and texts of 1,000 items fit maxRenderedBytes, in both parts and however they are escaped.
	maxExcerptBytes = 500
)

// unfilled stands for a plain item's unsubscribe placeholder if the digest has no link. Unlike noLink, it holds nothing back.
var unfilled = rand.Text()

// addCombined compiles the built-in digest mail for each top-level layout.
func (l *library) addCombined(funcs template.FuncMap) error {
	for _, key := range append(slices.Collect(maps.Keys(l.layouts)), layout) {
		if path.Dir(key) != "." {
			continue
		}
		name := combined + "/email" + strings.TrimPrefix(key, layout)
		own, err := parseFile(name, combinedMail, funcs)
		if err != nil {
			return err
		}
		if l.files[name], err = l.compile(name, own, l.layouts[key], funcs); err != nil {
			return err
		}
	}
	return nil
}

// isSummary reports whether d is a digest that no earlier hook has rendered.
func isSummary(d *notifyq.Delivery) bool {
	return len(d.Items) > 0 && strictjson.Valid(d.Payload) && membersOf(d.Payload)["digest"] != nil
}

// item is an item of a digest. If its payload is plain, the name is empty and every member is kept.
type item struct {
	notifyq.DigestItem
	templated
	file     *file
	view     *view
	rendered members
}

// digest returns nil to keep the worker's default summary.
func (j *job) digest(key string, stored []notifyq.DigestItem) (members, error) {
	items, err := j.parseItems(stored)
	if err != nil {
		return nil, err
	}
	newest := &items[len(items)-1]
	whole := *newest.view
	whole.items = nil
	allPlain := true
	for _, it := range items {
		if it.file != nil {
			whole.Data, allPlain = it.view.Data, false
		}
		whole.items = append(whole.items, it.view)
		whole.user, whole.Locale = cmp.Or(it.user, whole.user), cmp.Or(it.locale, whole.Locale)
	}
	if newest.file != nil && !slices.ContainsFunc(items, func(it item) bool { return it.name != newest.name }) {
		rendered, err := newest.file.render(newest.file.parts, &whole)
		switch {
		case errors.Is(err, errTooLarge) && len(items) > 1:
		case err != nil:
			return nil, err
		case len(items) == 1:
			return rendered.with(newest.kept), nil
		case j.usedItems && j.fits(rendered): // otherwise it shows only the newest
			return rendered.with(envelope(items, func(it item) members { return it.kept })), nil
		}
	}
	own, _ := j.find(digestTemplate, j.channel, whole.Locale)
	rendered, err := j.combine(own, key, items, &whole)
	// Plain items were accepted without a template, so none may keep them from being sent.
	holdsBack := allPlain && (err != nil || rendered.printsNoLink())
	if own != nil && (holdsBack || errors.Is(err, errTooLarge) || !j.fits(rendered)) {
		return j.combine(nil, key, items, &whole)
	}
	return rendered, err
}

// fits reports whether a digest is short enough for its channel, whose provider would refuse all of its items otherwise.
func (j *job) fits(m members) bool {
	limit := maxListBytes[baseOf(string(j.channel))]
	if m["telegram"] != nil {
		limit = maxChatBytes
	}
	return limit == 0 || len(text(m["title"]))+len(cmp.Or(text(m["text"]), text(m["body"]))) <= limit
}

func (j *job) parseItems(stored []notifyq.DigestItem) (items []item, err error) {
	items = make([]item, len(stored))
	for i := range stored {
		it := &items[i]
		if it.DigestItem = stored[i]; content.IsTemplate(it.Payload) {
			if it.templated, err = parsePayload(it.Payload); err == nil {
				it.file, err = j.find(it.name, j.channel, it.locale)
			}
			if err != nil {
				return nil, err
			}
		} else if strictjson.Valid(it.Payload) {
			// Rendering hides placeholders, so those of a plain item are filled first.
			it.kept = membersOf(optout.Fill(it.Payload, cmp.Or(string(j.link), unfilled)))
		}
		it.view = j.view(it.templated, it.ScheduledAt)
	}
	return items, nil
}

// combine renders each item alone, and joins the results with the file own, which may be nil.
func (j *job) combine(own *file, key string, items []item, whole *view) (members, error) {
	mail, hasText, hasHTML, hasBodies, allPlain := true, true, false, true, true
	for i := range items {
		it := &items[i]
		if err := it.render(); err != nil {
			return nil, err
		}
		text, html := it.view.Text != "", it.rendered["html"] != nil
		mail = mail && it.rendered["subject"] != nil
		hasText, hasHTML, hasBodies, allPlain = hasText && text, hasHTML || html, hasBodies && (text || html), allPlain && it.file == nil
	}
	base := baseOf(string(j.channel))
	mail = base == "email" || mail && !allPlain && maxListBytes[base] == 0
	kept := envelope(items, func(it item) members { return it.rendered })
	_, filesFit := attachments(items, func(it item) members { return it.rendered })
	switch {
	case allPlain && (!hasBodies || !filesFit || !mail && own == nil):
		return nil, nil
	case len(items) == 1:
		return items[0].rendered, nil
	case own != nil:
		for _, it := range items {
			it.convert(own.markup)
		}
		rendered, err := own.render(own.parts, whole)
		return kept.with(rendered), err
	case !mail:
		return kept.with(summarize(key, items, cmp.Or(maxListBytes[base], maxChatBytes))), nil
	}
	rendered, err := j.joinMail(whole, allPlain)
	if errors.Is(err, errTooLarge) {
		for _, it := range items {
			it.view.abridge()
		}
		rendered, err = j.joinMail(whole, allPlain)
	}
	if !hasHTML {
		delete(rendered, "html")
	} else if !hasText { // a client that prefers text would miss an item
		delete(rendered, "text")
	}
	return kept.with(rendered), err
}

// joinMail renders the built-in digest mail.
func (j *job) joinMail(whole *view, allPlain bool) (members, error) {
	f, err := j.find(combined, notifyq.ChannelEmail, whole.Locale)
	if err != nil {
		return nil, err
	}
	rendered, err := f.render(f.parts, whole)
	if err != nil || allPlain && rendered.printsNoLink() { // the layout needs variables or a link that these items lack
		return f.render(f.bare, whole)
	}
	return rendered, err
}

func (it *item) render() (err error) {
	if it.file != nil {
		if it.rendered, err = it.file.render(it.file.bare, it.view); err != nil {
			return err
		}
	}
	m := it.rendered.with(it.kept)
	it.rendered = m
	it.view.show(cmp.Or(text(m["subject"]), text(m["title"])), cmp.Or(text(m["text"]), text(m["body"])), text(m["html"]))
	return nil
}

// show sets an item's rendered content. The HTML defaults to the text.
func (v *view) show(subject, text, page string) {
	v.Subject, v.Text = escaped(subject), escaped(text)
	v.HTML = htmltemplate.HTML(cmp.Or(page, `<p style="white-space:pre-wrap">`+htmltemplate.HTMLEscapeString(text)+"</p>"))
}

// abridge keeps only the start of an item's subject and text. An item without a text gets the words of its HTML.
func (v *view) abridge() {
	text := string(v.Text)
	if text == "" {
		text = wordsOf(string(v.HTML))
	}
	v.show(shorten(string(v.Subject), maxExcerptBytes), shorten(text, maxExcerptBytes), "")
}

func wordsOf(page string) string {
	var words []string
	hidden := false
	for tokens := html.NewTokenizer(strings.NewReader(page)); len(words) < maxExcerptBytes && tokens.Next() != html.ErrorToken; {
		t := tokens.Token()
		if t.Type == html.TextToken && !hidden {
			words = append(words, strings.Fields(t.Data)...)
		}
		hidden = t.Type == html.StartTagToken && slices.Contains([]string{"style", "script", "title"}, t.Data)
	}
	return strings.Join(words, " ")
}

// convert escapes the item's text if it is to be shown in another markup than its own.
func (it item) convert(to markup) {
	switch {
	case it.file != nil && it.file.markup == to:
	case it.file == nil && to == telegram && it.isTelegramHTML():
	case it.file == nil && to != telegram: // the channel would have read a plain payload as markup too
	default:
		it.view.Subject, it.view.Text = escaped(to.escape(string(it.view.Subject))), escaped(to.escape(string(it.view.Text)))
	}
}

func (it item) isTelegramHTML() bool {
	return strings.EqualFold(text(membersOf(it.rendered["telegram"])["parse_mode"]), "HTML")
}

// summarize lists as many whole items as fit. Like the default summary, it gives a gateway all of them in "digest".
func summarize(key string, items []item, maxBytes int) members {
	title := fmt.Sprintf("%d new notifications", len(items))
	m := members{"title": quote(title)}
	if slices.ContainsFunc(items, item.isTelegramHTML) {
		m["telegram"] = []byte(`{"parse_mode":"HTML"}`)
	}
	var lines []string
	var entries [][]byte
	for _, it := range items {
		if m["telegram"] != nil {
			it.convert(telegram)
		}
		line := strings.Join(slices.DeleteFunc([]string{string(it.view.Subject), string(it.view.Text)}, func(s string) bool { return s == "" }), ": ")
		if maxBytes -= len(line) + 1; line != "" && (maxBytes >= 0 || lines == nil) {
			lines = append(lines, line)
		}
		at, _ := json.Marshal(it.ScheduledAt) // it was decoded from JSON
		entries = append(entries, members{"id": quote(it.ID.String()), "scheduledAt": at, "payload": it.rendered.encode()}.encode())
	}
	if more := len(items) - len(lines); more > 0 && lines != nil {
		lines = append(lines, fmt.Sprintf("and %d more", more))
	}
	m["text"] = quote(cmp.Or(strings.Join(lines, "\n"), title))
	m["digest"] = members{"key": quote(key), "items": array(entries)}.encode()
	return m
}

// envelope returns the newest item's other members, and the attachments of all. It omits content, and copy recipients,
// who must not see the other items.
func envelope(items []item, of func(item) members) members {
	kept := members{}.with(of(items[len(items)-1]))
	for _, name := range append([]string{"cc", "bcc", "template", "slack", "telegram", "attachments"}, partNames...) {
		delete(kept, name)
	}
	if files, _ := attachments(items, of); files != nil {
		kept["attachments"] = array(files)
	}
	return kept
}

// attachments returns the distinct attachments of all items, and whether one email can hold them.
func attachments(items []item, of func(item) members) (files [][]byte, fit bool) {
	lists := make([][]byte, len(items))
	for i, it := range items {
		lists[i] = of(it)["attachments"]
	}
	files, n := summaries.Attachments(lists)
	return files, n == len(items)
}

func array(elements [][]byte) []byte {
	return slices.Concat([]byte("["), bytes.Join(elements, []byte(",")), []byte("]"))
}
