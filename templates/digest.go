package templates

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"errors"
	htmltemplate "html/template"
	"maps"
	"path"
	"slices"
	"strings"

	"github.com/notifyq/notifyq"
	summaries "github.com/notifyq/notifyq/internal/policy/digest"
	payloads "github.com/notifyq/notifyq/internal/policy/members"
	"github.com/notifyq/notifyq/internal/policy/optout"
	"github.com/notifyq/notifyq/internal/wire/chathook"
	"github.com/notifyq/notifyq/internal/wire/content"
	"github.com/notifyq/notifyq/internal/wire/size"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
)

const (
	// digestTemplate is the application's optional template for items that their own template cannot combine.
	digestTemplate = "digest"
	// combined is the directory of the built-in replacement. No payload can name it.
	combined     = ".combined"
	combinedMail = `{{define "subject"}}{{.Subject}}{{end}}
{{define "text"}}{{range $i, $_ := .Items}}{{if $i}}{{"\n\n"}}---{{"\n\n"}}{{end}}{{.Subject}}{{"\n\n"}}{{.Text}}{{end}}{{end}}
{{define "html"}}{{range $i, $_ := .Items}}{{if $i}}<hr>{{end}}` + heading + `{{.HTML}}{{end}}{{end}}`
	heading = `<h2>{{.Subject}}</h2>`
	// sections is the channel of the same mail for items that bring their heading; see asSections.
	sections = "sections"
)

// maxExcerptBytes lets the subjects and texts of 1,000 items fit maxRenderedBytes, in both parts and however they are escaped.
const maxExcerptBytes = 500

// unfilled stands for a plain item's unsubscribe placeholder if the digest has no link. Unlike noLink, it holds nothing back.
var unfilled = rand.Text()

// addCombined compiles the built-in digest mail for each top-level layout.
func (l *library) addCombined() error {
	for _, key := range append(slices.Collect(maps.Keys(l.layouts)), layout) {
		if path.Dir(key) != "." {
			continue
		}
		for channel, source := range map[string]string{"email": combinedMail, sections: strings.Replace(combinedMail, heading, "", 1)} {
			name := combined + "/" + channel + strings.TrimPrefix(key, layout)
			own, err := l.parseFile(name, source)
			if err != nil {
				return err
			}
			if l.files[name], err = l.compile(name, name, own, l.layouts[key]); err != nil {
				return err
			}
			l.addLocale(name)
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
	rendered, err := j.renderDigest(key, items)
	for _, name := range []string{"cc", "bcc"} {
		has := func(it item) bool { return !payloads.IsEmpty(it.kept[name]) || !payloads.IsEmpty(it.rendered[name]) }
		if rendered != nil && rendered[name] == nil && slices.ContainsFunc(items, has) {
			j.add(note{text: "the digest left out its items' " + name + ", who must not see the other items", normalInDigest: true})
		}
	}
	return rendered, err
}

func (j *job) renderDigest(key string, items []item) (members, error) {
	newest := &items[len(items)-1]
	whole := *newest.view
	whole.items = nil
	allPlain := true
	j.language = j.locale
	for _, it := range items {
		if it.file != nil {
			whole.Data = it.view.Data
			j.language = it.file.language
			allPlain = false
		}
		whole.items = append(whole.items, it.view)
		whole.user, whole.Locale = cmp.Or(it.user, whole.user), cmp.Or(it.locale, whole.Locale)
	}
	notes := j.notes // those of a discarded message are dropped
	if newest.file != nil && len(items) == 1 {
		rendered, _, err := j.fit(newest.file, &whole, newest.kept, allSteps)
		return rendered.with(newest.kept), err
	}
	if newest.file != nil && !slices.ContainsFunc(items, func(it item) bool { return it.name != newest.name }) {
		kept := envelope(items, func(it item) members { return it.kept })
		if mode := membersOf(newest.kept["telegram"])["parse_mode"]; mode != nil && newest.file.markup == markdown {
			kept["telegram"] = members{"parse_mode": mode}.encode() // without it, Telegram would show the escapes
		}
		switch rendered, excess, err := j.fit(newest.file, &whole, kept, digestSteps); {
		case err != nil && !errors.Is(err, errTooLarge):
			return nil, err
		case err == nil && excess == nil && j.usedItems: // otherwise it shows only the newest
			return rendered.with(kept), nil
		}
		j.notes = notes
	}
	own, _ := j.find(digestTemplate, j.channel, whole.Locale)
	rendered, err := j.combine(own, key, items, &whole)
	// Plain items were accepted without a template, so none may keep them from being sent.
	holdsBack := allPlain && (err != nil || rendered.printsNoLink())
	if own != nil && (holdsBack || errors.Is(err, errTooLarge)) {
		j.notes = notes
		return j.combine(nil, key, items, &whole)
	}
	return rendered, err
}

func (j *job) parseItems(stored []notifyq.DigestItem) (items []item, err error) {
	items = make([]item, len(stored))
	for i := range stored {
		it := &items[i]
		it.DigestItem = stored[i]
		if content.IsTemplate(it.Payload) {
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
	mail := true
	hasText := true
	hasHTML := false
	hasBodies := true
	allPlain := true
	for i := range items {
		it := &items[i]
		if err := j.renderItem(it, lengths{}); err != nil {
			return nil, err
		}
		text, html := it.view.Text != "", it.rendered["html"] != nil
		mail = mail && it.rendered["subject"] != nil
		hasText = hasText && text
		hasHTML = hasHTML || html
		hasBodies = hasBodies && (text || html)
		allPlain = allPlain && it.file == nil
	}
	directions := j.directions(items)
	isolate(whole.items)
	newest := items[len(items)-1]
	limits := j.limitsOf(newest.file, newest.rendered)
	mail = baseOf(string(j.channel)) == "email" || mail && !allPlain && limits == unlimited
	_, filesFit := attachments(items, func(it item) members { return it.rendered })
	switch {
	case allPlain && (!hasBodies || !filesFit || !mail && own == nil):
		return nil, nil
	case len(items) == 1:
		return items[0].rendered, nil
	case own != nil:
		for i, d := range directions {
			items[i].view.HTML = d.wrap(items[i].view.HTML)
		}
		return j.joinWith(own, items, whole)
	case !mail:
		return j.summarize(key, items, limits), nil
	}
	rendered, err := j.joinMail(whole, items, directions, allPlain)
	if errors.Is(err, errTooLarge) {
		for _, it := range items {
			it.view.abridge()
		}
		j.shortened(size.Excess{Field: "a digest", Rule: "must be at most 10 MiB"})
		rendered, err = j.joinMail(whole, items, directions, allPlain)
	}
	if !hasHTML {
		delete(rendered, "html")
	} else if !hasText { // a client that prefers text would miss an item
		delete(rendered, "text")
	}
	return j.shortenItems(items, step{}).with(rendered), err
}

// joinWith renders the application's digest file.
func (j *job) joinWith(own *file, items []item, whole *view) (members, error) {
	to := dialect{markup: own.markup}
	if own.markup == telegram {
		to = telegramDialects["html"]
	} else if own.markup == markdown && (own.forTelegram || items[len(items)-1].rendered["telegram"] != nil) {
		to, whole.forTelegram = telegramDialects["markdownv2"], true
	}
	join := func(most step, steps []step) (members, *size.Excess, error) {
		kept := j.shortenItems(items, most)
		for _, it := range items {
			it.convert(to)
		}
		rendered, excess, err := j.fit(own, whole, kept, steps)
		return kept.with(rendered), excess, err
	}
	rendered, excess, err := join(step{}, nil)
	if excess != nil && !j.probing { // the items' variables come first, because a cut in .Text would remove its closing link
		j.shortened(*excess)
		n := longest(func(n int) bool {
			_, excess, _ := join(step{itemText, n}, nil)
			return excess == nil
		})
		rendered, excess, err = join(step{itemText, n}, digestSteps)
	}
	if excess != nil {
		err = errTooLarge
	}
	return rendered, err
}

// shortenItems renders the items again unless the step is zero, and returns their envelope.
func (j *job) shortenItems(items []item, most step) members {
	for i := 0; i < len(items) && most.kinds != 0; i++ {
		_ = j.renderItem(&items[i], lengths{step: most}) // shortening cannot make an item fail
	}
	return envelope(items, func(it item) members { return it.rendered })
}

// joinMail renders the built-in digest mail.
func (j *job) joinMail(whole *view, items []item, directions []direction, allPlain bool) (members, error) {
	channel := notifyq.ChannelEmail
	if directions != nil || slices.ContainsFunc(items, item.isMarkdown) {
		channel = sections
		whole = asSections(whole, items, directions)
	}
	f, err := j.find(combined, channel, j.language)
	if err != nil {
		return nil, err
	}
	whole.Subject = escaped(j.digestWords(j.language, len(whole.items)).Count("digest.title", len(whole.items)))
	d, err := j.run(f, f.parts, whole, lengths{})
	if err != nil || allPlain && d.printsNoLink() { // the layout needs variables or a link that these items lack
		d, err = j.run(f, f.bare, whole, lengths{})
	}
	return d.members, err
}

func (j *job) renderItem(it *item, most lengths) (err error) {
	var d draft
	if it.file != nil {
		if d, err = j.run(it.file, it.file.bare, it.view, most); err != nil {
			return err
		}
	}
	m := d.with(it.kept)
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
		text = strings.Join(strings.Fields(textOf(string(v.HTML))), " ")
	}
	v.show(shorten(string(v.Subject), maxExcerptBytes), shorten(text, maxExcerptBytes), "")
}

// A dialect is a markup, and the parse_mode under which Telegram reads it, if any.
type dialect struct {
	markup markup
	mode   string
}

var telegramDialects = map[string]dialect{"html": {telegram, "HTML"}, "markdownv2": {markdown, "MarkdownV2"}, "markdown": {markdown, "Markdown"}}

// dialect returns false for a plain payload that names none.
func (it item) dialect() (dialect, bool) {
	d, named := telegramDialects[strings.ToLower(text(membersOf(it.rendered["telegram"])["parse_mode"]))]
	if !named && it.file != nil {
		return dialect{markup: it.file.markup}, true
	}
	return d, named
}

// isMarkdown reports whether the item's file has that markup. Its subject is then plain, unlike its text.
func (it item) isMarkdown() bool { return it.file != nil && it.file.markup == markdown }

// convert rewrites the item's texts if they are to be shown in another dialect than their own.
func (it item) convert(to dialect) {
	from, known := it.dialect()
	texts := []*escaped{&it.view.Subject, &it.view.Text}
	if it.isMarkdown() {
		it.view.Subject, texts = escaped(it.view.chat.escape(to.markup, string(it.view.Subject))), texts[1:]
	}
	if from == to || !known && to.mode == "" { // the channel would have read a plain payload as markup too
		return
	}
	if it.view.chat != noChat && it.file != nil && (it.isMarkdown() || it.file.markup == slack) { // it was rendered for that chat
		return
	}
	for _, s := range texts {
		*s = escaped(it.view.chat.escape(to.markup, size.TelegramText(string(*s), from.mode, true)))
	}
}

// envelope returns the newest item's other members, and the attachments of all. It omits content, and copy recipients,
// who must not see the other items.
func envelope(items []item, of func(item) members) members {
	kept := members{}.with(of(items[len(items)-1]))
	for _, name := range append([]string{"cc", "bcc", "template", "slack", "telegram", chathook.Member, "attachments"}, partNames...) {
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
