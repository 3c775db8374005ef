package templates

import (
	"bytes"
	"cmp"
	"crypto/rand"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"maps"
	"math/big"
	"path"
	"regexp"
	"slices"
	"strings"
	"text/template/parse"
	"time"
	"unicode"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/brand"
	"github.com/notifyq/notifyq/internal/base/locale"
	"github.com/notifyq/notifyq/internal/base/textfile"
	"github.com/notifyq/notifyq/internal/wire/content"
	"github.com/notifyq/notifyq/internal/wire/size"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
	"github.com/notifyq/notifyq/message"
)

// Finding is a result of [Set.Check].
type Finding struct {
	// File is a path in Config.FS. It is empty if the directory cannot be read.
	File string `json:"file"`

	// Severity is slog.LevelError if a job would be refused or arrive broken, slog.LevelWarn for a likely mistake, and
	// otherwise slog.LevelInfo.
	Severity slog.Level `json:"severity"`

	// Message starts with the file, and with the line if that is known.
	Message string `json:"message"`
}

const (
	sampleName  = "sample.json"
	sampleLink  = "https://example.com/unsubscribe"
	sampleItems = 3
)

var (
	topVariable = regexp.MustCompile(`^\$?\.Data\.(\w+)$`)
	svgImage    = regexp.MustCompile(`(?i)<img\b[^>]*\ssrc\s*=\s*["'][^"'?#>]*\.svgz?["'?#]`)
)

// Check renders every file with the variables in its directory's sample.json, as scheduling would: with and without an
// unsubscribe link, as a digest, and with the application's brand and an empty one. It also finds wrong calls and date layouts in
// the branches that the sample does not reach. It returns its findings in the order of their files. It needs no database, and
// never calls Config.Brand.
//
// A brand file or a messages.LOCALE.json that cannot be parsed is an error, although [New] only warns of it.
func (s *Set) Check() []Finding {
	supplied := map[string]bool{}
	l, err := s.loadForCheck(supplied)
	if err != nil {
		return []Finding{{Severity: slog.LevelError, Message: err.Error()}}
	}

	// Loading runs each HTML part without variables, which says nothing about the samples.
	clear(supplied)

	c := &checker{
		library:      l,
		fs:           s.cfg.FS,
		reached:      map[*parse.Tree]bool{},
		faultsByCall: map[string]note{},
		blamesSample: map[Finding]bool{},
	}
	for _, m := range c.mistakes {
		c.findings = append(c.findings, Finding{File: m.file, Severity: slog.LevelError, Message: m.text})
	}

	for _, key := range slices.Sorted(maps.Keys(c.files)) {
		if path.Dir(key) == combinedDir {
			continue
		}
		if c.files[key].mistake != nil {
			c.checkSampleOf(c.files[key])
			continue
		}

		before := len(c.findings)
		c.checkFile(c.files[key])
		c.inspect(key, c.findings[before:])
	}

	c.inspectUnreached()
	c.checkSources()
	c.addWarnings(supplied)
	for _, text := range c.brandFile.LogoNotes() {
		c.addFinding(slog.LevelInfo, brand.FileName, text)
	}

	slices.SortStableFunc(c.findings, func(a, b Finding) int { return cmp.Compare(a.File, b.File) })
	return c.findings
}

// loadForCheck loads a copy of the files that records in supplied whether each optional variable ever had a value. Jobs use
// the original, so they do not pay for the recording.
func (s *Set) loadForCheck(supplied map[string]bool) (*library, error) {
	current, err := s.current()
	if err != nil {
		return nil, err
	}

	recordOptional := func(source string, value any, names ...string) any {
		found := optional(source, value, names...)
		if args, ok := value.(arguments); ok && args[names[0]] == nil { // the caller has left it out, and not the sample
			return found
		}

		supplied[source] = supplied[source] || found != nil
		return found
	}

	cfg := s.cfg
	cfg.Funcs = map[string]any{"_optional": recordOptional}
	maps.Copy(cfg.Funcs, s.cfg.Funcs)
	return load(cfg, current.sources)
}

type checker struct {
	*library
	fs           fs.FS
	findings     []Finding
	sample       members              // of the file that is being checked
	reached      map[*parse.Tree]bool // by an inspection
	faultsByCall map[string]note      // the fault of each call

	// blamesSample has the findings of a variable that a sample lacks. They show no fault in the source.
	blamesSample map[Finding]bool
}

func (c *checker) addFinding(severity slog.Level, name, text string) Finding {
	if !strings.HasPrefix(text, name+":") {
		text = name + ": " + text
	}

	found := Finding{File: name, Severity: severity, Message: text}
	if !slices.Contains(c.findings, found) {
		c.findings = append(c.findings, found)
	}
	return found
}

func (c *checker) checkSources() {
	for name, source := range c.sources {
		if name == brand.FileName {
			continue
		}

		for i, line := range strings.Split(source, "\n") {
			if encodedAction.MatchString(line) {
				c.addFinding(slog.LevelError, name, fmt.Sprintf("%s:%d%s", name, i+1, encodedActionRule))
			}
		}

		if isTemplate(name) && svgImage.MatchString(source) {
			c.addFinding(slog.LevelInfo, name, "has an SVG image, which Gmail does not show; use PNG or JPEG")
		}

		rest, nested := strings.CutPrefix(name, "templates/")
		if nested && isTemplate(name) && strings.Contains(rest, "/") {
			const fault = `is part of the templates' names, so this is probably the parent of the right directory; in Go, use fs.Sub`
			c.addFinding(slog.LevelWarn, "templates", fault)
		}
	}
}

// addWarnings adds the warnings from loading, and one for each optional variable that no sample has supplied.
func (c *checker) addWarnings(supplied map[string]bool) {
	warnings := slices.Clone(c.warnings)
	for _, source := range slices.Sorted(maps.Keys(supplied)) {
		if !supplied[source] {
			warning := source + " is optional and not in " + sampleName + "; it may be misspelled, and its use is not checked"
			warnings = append(warnings, warning)
		}
	}

	for _, warning := range warnings {
		name, _, _ := strings.Cut(warning, ":")
		severity := slog.LevelWarn
		if c.isSkipped(name) {
			severity = slog.LevelError
		}
		c.addFinding(severity, name, warning)
	}
}

// isSkipped reports whether name is a brand file or a catalogue of which nothing applies. Loading only warns, so that mail is still sent.
func (c *checker) isSkipped(name string) bool {
	if name == brand.FileName {
		return c.brandFile.IsSkipped()
	}

	source, exists := c.sources[name]
	if !exists || !locale.IsCatalogue(name) {
		return false
	}

	_, err := textfile.Object(name, []byte(source))
	return err != nil
}

// checkSampleOf reports the sample of a file that cannot be rendered.
func (c *checker) checkSampleOf(f *file) {
	samplePath := path.Join(path.Dir(f.path), sampleName)
	if _, err := readSample(c.fs, samplePath); err != nil && !errors.Is(err, fs.ErrNotExist) {
		c.addFinding(slog.LevelError, samplePath, err.Error())
	}
}

func (c *checker) checkFile(f *file) {
	samplePath := path.Join(path.Dir(f.path), sampleName)
	data, err := readSample(c.fs, samplePath)
	if errors.Is(err, fs.ErrNotExist) {
		c.addFinding(slog.LevelInfo, f.path, "is rendered without variables, because "+samplePath+" does not exist")
	} else if err != nil {
		c.addFinding(slog.LevelError, samplePath, err.Error())
		return
	}
	c.sample = data

	// A job's policy decides whether it has an unsubscribe link, so the file must work in both cases.
	for _, unsubscribe := range []link{sampleLink, ""} {
		j, rendered, err := c.renderSample(f, data, unsubscribe, false)
		if err != nil {
			c.addErrors(f, data, unsubscribe, err)
			return
		}

		c.addNotes(f, j.notes)
		for _, source := range j.addressLists {
			c.addFinding(slog.LevelWarn, f.path, source+` can hold several addresses; write the member as an array, as in ["…"], to allow only one`)
		}

		switch {
		case unsubscribe != "":
			c.checkMessage(f, j, rendered)
			c.checkWithoutBrand(f, data, j)
		case rendered.printsNoLink() && baseOf(string(j.channel)) == "inbox":
			c.addFinding(slog.LevelError, f.path, "prints .UnsubscribeURL, which an inbox item does not have")
		case rendered.printsNoLink():
			c.addFinding(slog.LevelInfo, f.path, "always prints .UnsubscribeURL, so its jobs need a category with unsubscribe links")
		}

		c.checkDigest(f, data, unsubscribe)
	}
}

// checkWithoutBrand reports what only an empty brand causes. A tenant may have one, and gets one if Config.Brand fails.
func (c *checker) checkWithoutBrand(f *file, data members, branded *job) {
	if !branded.usedBrand {
		return
	}

	unbranded := &checker{library: c.library, sample: c.sample}
	j, rendered, err := c.renderSampleWith(brand.Brand{}, f, data, sampleLink, false)
	if err != nil {
		unbranded.addFinding(slog.LevelError, f.path, err.Error())
	} else {
		unbranded.addNotes(f, j.notes)
		unbranded.checkMessage(f, j, rendered)
	}

	for _, found := range unbranded.findings {
		if found.Severity > slog.LevelInfo && !slices.Contains(c.findings, found) {
			c.addFinding(found.Severity, f.path, found.Message+" (with an empty brand)")
		}
	}
}

// checkLinks may quote the links, because they come from a sample. If a variable starts the link, the template may be right,
// and a strict check must pass. Its own link is only a warning, because a tenant's brand may have a URL.
func (c *checker) checkLinks(f *file, j *job, digest bool) {
	links := j.finished.broken
	if len(links) == 0 {
		return
	}

	fromSample := c.linksFromSample(f, j, links, digest)
	for _, link := range links {
		if slices.Contains(fromSample, link) {
			c.addFinding(slog.LevelInfo, f.path, fmt.Sprintf("has the relative link %.100q from %s, %s", link, sampleName, relativeLinkRule))
		} else {
			c.addFinding(slog.LevelWarn, f.path, fmt.Sprintf("%s: has the relative link %.100q, %s", c.placeOfLink(f, link), link, relativeLinkRule))
		}
	}
}

// sampleMark precedes the strings of a sample that may start a link. It has only digits, so that no escaping alters it.
var sampleMark = new(big.Int).SetBytes([]byte(rand.Text())).String()

// linksFromSample returns the links that only variables start. It renders j's message again with those variables marked, because
// the template's own link may equal one of them.
func (c *checker) linksFromSample(f *file, j *job, links []string, digest bool) []string {
	var candidates []string
	sample := mapStrings(decodeVariables(c.sample.encode()), func(text string) string {
		before := len(candidates)
		for _, link := range links {
			if text != "" && strings.HasPrefix(link, text) {
				candidates = append(candidates, link)
			}
		}

		if len(candidates) == before {
			return text
		}
		return sampleMark + text
	})
	if len(candidates) == 0 {
		return nil
	}

	data, _ := marshal(sample) // it was JSON
	b, _ := j.findBrand()
	var remaining []string
	if _, rendered, err := c.renderSampleWith(b, f, membersOf(data), j.link, digest); err == nil {
		remaining = relativeLinks(stringOf(rendered["html"]))
	}

	return slices.DeleteFunc(candidates, func(link string) bool {
		isMarked := false
		for _, other := range remaining {
			if strings.ReplaceAll(other, sampleMark, "") != link {
				continue
			}
			if !strings.HasPrefix(other, sampleMark) {
				return true
			}
			isMarked = true
		}

		// The link is gone if a condition or a function needs the real value. Then only the source can show whose it is.
		return !isMarked && strings.Contains(c.sources[f.path], `="`+link+`"`)
	})
}

// mapStrings replaces the strings in a decoded JSON value, which it modifies.
func mapStrings(value any, replace func(string) string) any {
	switch value := value.(type) {
	case string:
		return replace(value)
	case []any:
		for i, element := range value {
			value[i] = mapStrings(element, replace)
		}
	case map[string]any:
		for name, member := range value {
			value[name] = mapStrings(member, replace)
		}
	}
	return value
}

// addErrors reports err. Rendering stops at a missing variable, so it tries stand-ins to find the next one.
func (c *checker) addErrors(f *file, data members, unsubscribe link, err error) {
	missing := missingVariable(err)
	if missing == "" || data[missing] != nil {
		c.addFinding(slog.LevelError, f.path, err.Error())
		return
	}

	found := c.addFinding(slog.LevelError, f.path, err.Error()+" from "+sampleName)
	c.blamesSample[found] = true

	// The variable's type is unknown, so try a list, a number and a date.
	for _, standIn := range []string{`[]`, `1`, `"2030-01-31"`} {
		more := data.with(members{missing: []byte(standIn)})
		if _, _, err := c.renderSample(f, more, unsubscribe, false); missingVariable(err) != "" {
			c.addErrors(f, more, unsubscribe, err)
			return
		}
	}
}

// missingVariable returns the name of the variable in .Data whose absence caused err, or "".
func missingVariable(err error) string {
	missing, ok := errors.AsType[*missingError](err)
	if !ok {
		return ""
	}

	match := topVariable.FindStringSubmatch(missing.source)
	if match == nil {
		return ""
	}
	return match[1]
}

func (c *checker) addNotes(f *file, notes []note) {
	for _, n := range notes {
		if n.ofRelativeLink || n.ofDeadAction { // see checkLinks, checkSources and checkStrings
			continue
		}

		if n.refused {
			c.addFinding(slog.LevelError, f.path, n.text)
		} else {
			c.addFinding(slog.LevelWarn, f.path, n.text)
		}
	}
}

func (c *checker) checkDigest(f *file, data members, unsubscribe link) {
	j, rendered, err := c.renderSample(f, data, unsubscribe, true)
	if err != nil {
		c.addDigestError(f, err)
	} else if c.hasUntranslatedTitle(f, rendered) {
		c.addFinding(slog.LevelWarn, f.path, "has an English title in a digest; add messages."+f.language+".json")
	}

	c.checkLinks(f, j, true)
	notes := slices.DeleteFunc(j.notes, func(n note) bool { return n.normalInDigest })
	c.addNotes(f, notes)
}

func (c *checker) addDigestError(f *file, err error) {
	if isMistake(err) { // it has its own finding
		return
	}
	if strings.HasPrefix(err.Error(), digestTemplate+"/") { // this template may never be part of a digest
		c.addFinding(slog.LevelWarn, f.path, "cannot be an item of a digest: "+err.Error())
		return
	}
	c.addFinding(slog.LevelError, f.path, err.Error()+" in a digest")
}

func (c *checker) hasUntranslatedTitle(f *file, digest members) bool {
	if f.language == "" || c.catalogue.Has(f.language) {
		return false
	}

	title := c.catalogue.In().Count("digest.title", sampleItems)
	return bytes.Contains(digest.encode(), []byte(title))
}

func (c *checker) checkMessage(f *file, j *job, m members) {
	var err error
	switch baseOf(string(j.channel)) {
	case "email":
		_, err = message.ParseEmail(m.payload())
	case "sms":
		_, err = message.ParseSMS(m.payload())
	case "push":
		_, err = message.ParsePush(m.payload())
	}

	if invalid, ok := errors.AsType[*notifyq.InvalidError](err); ok {
		c.addFinding(slog.LevelError, f.path, "the built-in providers would refuse it: "+invalid.Field+" "+invalid.Rule)
	}
	c.checkLinks(f, j, false)
	if page := stringOf(m["html"]); len(page) > size.GmailClipBytes {
		c.addFinding(slog.LevelWarn, f.path, fmt.Sprintf("has %d bytes of HTML, and Gmail clips mail after %d", len(page), size.GmailClipBytes))
	}
	if sms := cmp.Or(stringOf(m["text"]), stringOf(m["body"])); sms != "" && j.limitsOf(f, m) == size.SMS {
		c.checkSMS(f, sms)
	}
}

func (c *checker) checkSMS(f *file, sms string) {
	n := size.Segments(sms)
	unit := "segments"
	if n == 1 {
		unit = "segment"
	}

	others := slices.DeleteFunc([]rune(sms), func(r rune) bool { return size.IsGSM(string(r)) })
	if len(others) == 0 {
		c.addFinding(slog.LevelInfo, f.path, fmt.Sprintf("is %d SMS %s in GSM-7", n, unit))
		return
	}

	// A language may need its letters, but punctuation and emoji can be replaced.
	letter := slices.IndexFunc(others, unicode.IsLetter)
	severity := slog.LevelInfo
	if letter < 0 && n > 1 {
		severity = slog.LevelWarn
	}

	example := others[max(letter, 0)]
	c.addFinding(severity, f.path, fmt.Sprintf("is %d SMS %s in UCS-2, because GSM-7 lacks %c (%[3]U)", n, unit, example))
}

// readSample returns the variables in a sample.
func readSample(fsys fs.FS, name string) (members, error) {
	source, err := fs.ReadFile(fsys, name)
	if err != nil {
		return nil, err
	}

	source, err = textfile.Object(name, source)
	if err != nil {
		return nil, err
	}

	err = strictjson.Check(source, strictjson.Limits{}) // as for a payload
	if broken, ok := errors.AsType[*strictjson.Error](err); ok {
		return nil, textfile.At(name, source, broken.Offset, broken.Rule)
	}

	return membersOf(bytes.TrimSpace(source)), nil
}

// renderSample renders f for a job that selects it and has no tenant. The job has the notes, also after an error.
func (l *library) renderSample(f *file, data members, unsubscribe link, digest bool) (j *job, rendered members, err error) {
	return l.renderSampleWith(l.brandFile.For(""), f, data, unsubscribe, digest)
}

func (l *library) renderSampleWith(b brand.Brand, f *file, data members, unsubscribe link, digest bool) (j *job, rendered members, err error) {
	channel := strings.TrimSuffix(path.Base(f.path), path.Ext(f.path))
	language := ""
	if ending := path.Ext(channel); ending != "" && locale.IsLanguage(ending[1:]) {
		channel = strings.TrimSuffix(channel, ending)
		language = ending[1:]
	}

	j = &job{
		library:    l,
		channel:    notifyq.Channel(strings.ToUpper(channel)),
		link:       unsubscribe,
		sampleChat: chatsByFile[baseOf(channel)],
		findBrand:  fixedBrand(b),
		fileSite:   l.brandFile.For("").URL,
	}
	payload := parsedPayload{
		name:   path.Dir(f.path),
		locale: language,
		data:   data.encode(),
		user:   user{ID: "ann", Name: "Ann Example"},
	}
	now := time.Now().Truncate(time.Minute)
	v := j.newView(payload, now)

	// The template "digest" shows other templates' messages, so it gets made-up items. It is rendered directly, because
	// renderDigest could hide its failure by using the built-in digest.
	if payload.name == digestTemplate {
		item := j.newView(payload, now)
		item.setContent("A sample item", "The text of the item.", "")
		v.items = slices.Repeat([]*view{item}, sampleItems)
	} else if digest {
		rendered, err := j.renderDigest("", sampleDigestItems(payload, now))
		return j, rendered, err
	}

	rendered, excess, err := j.renderToFit(f, v, nil, allSteps)
	if err != nil {
		return j, nil, err
	}
	if refusal := j.tooLongError(f, excess); refusal != nil {
		j.addNote(note{text: refusal.Error(), refused: true})
	}

	return j, rendered, nil
}

func sampleDigestItems(m parsedPayload, now time.Time) []notifyq.DigestItem {
	reference := members{"name": quote(m.name), "locale": quote(m.locale), "data": m.data}
	payload := content.WithTemplate([]byte(`{}`), reference.encode(), content.User{ID: m.user.ID, Name: m.user.Name})
	return slices.Repeat([]notifyq.DigestItem{{ScheduledAt: now, Payload: payload}}, sampleItems)
}

// preview implements core.Templates.Preview.
func (s *Set) preview(name string, digest bool) (channel string, payload []byte, err error) {
	l, err := s.current()
	if err != nil {
		return "", nil, err
	}

	f := l.files[fileKey(name)]
	if f == nil { // a layout, a sample or an unused file
		return "", nil, nil
	}
	if f.mistake != nil {
		return "", nil, f.mistake
	}

	data, err := readSample(s.cfg.FS, path.Join(path.Dir(name), sampleName))
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return "", nil, err
	}

	j, rendered, err := l.renderSample(f, data, sampleLink, digest)
	if err != nil {
		return string(j.channel), nil, err // the channel shows that the file is a message
	}
	return string(j.channel), rendered.payload(), nil
}
