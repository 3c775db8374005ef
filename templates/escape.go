package templates

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	htmltemplate "html/template"
	"net/url"
	"path"
	"reflect"
	"regexp"
	"slices"
	"strings"
	"sync"
	"unicode"
	"unicode/utf8"

	"github.com/notifyq/notifyq/internal/wire/size"
)

// maxRenderedBytes limits what the templates of one job may print.
const maxRenderedBytes = 10 << 20

// maxLookBehind limits the bytes that are searched for the start of a link, so that a long list takes linear time.
const maxLookBehind = 16 << 10

const errTooLarge = problem("the rendered message must be at most 10 MiB")

// problem is an error that contains no variable's value, so it may be logged.
type problem string

func (p problem) Error() string { return string(p) }

// markup is the language of the parts other than html.
type markup string

const (
	plain    markup = "plain"
	slack    markup = "slack"
	telegram markup = "telegram" // Telegram's HTML
	markdown markup = "markdown"
)

var (
	slackEscaper    = strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;")
	telegramEscaper = strings.NewReplacer("&", "&amp;", "<", "&lt;", ">", "&gt;", `"`, "&quot;", "'", "&#39;")
	scriptURL       = regexp.MustCompile(`^(?i:javascript|vbscript|data):`)
)

func (m markup) escape(s string) string {
	switch m {
	case slack:
		return slackEscaper.Replace(s)
	case telegram:
		return telegramEscaper.Replace(s)
	case markdown, commonMark:
		return escapePunctuation(s)
	default:
		return s
	}
}

type (
	// escaped is text that is already in the channel's markup.
	escaped string
	// encoded is a result of urlquery.
	encoded string
)

// text/template passes each literal text and each value to one call of Write. A value starts with valueMark, which
// templates cannot contain, followed by its kind, its source, valueMark and its text.
const valueMark = "\x00"

const (
	kindText    = 't'
	kindEscaped = 'e'
	kindEncoded = 'u'
	kindScalar  = 's' // a number or boolean
	kindJSON    = 'j' // a list, an object or null
	// These surround a range, and have no source or text.
	kindListStart = '['
	kindListEnd   = ']'
)

func markValue(source string, value any) (string, error) {
	if s, ok := value.(string); ok {
		return valueMark + string(kindText) + source + valueMark + s, nil
	}

	kind := kindText
	switch value.(type) {
	case escaped, htmltemplate.HTML:
		kind = kindEscaped
	case encoded:
		kind = kindEncoded
	case json.Number, bool, int, int64, float64:
		kind = kindScalar
	case arguments: // as JSON, its values would be neither escaped nor shortened
		return "", problem(source + objectRule)
	case fmt.Stringer:
		// It is text, even if it is a map or a slice.
	default:
		if k := reflect.ValueOf(value).Kind(); k == reflect.Invalid || k == reflect.Map || k == reflect.Slice {
			data, err := marshal(value)
			if err != nil {
				return "", err
			}
			kind = kindJSON
			value = string(data)
		}
		value = printable(source, value)
	}

	return valueMark + string(kind) + source + valueMark + fmt.Sprint(value), nil
}

// output collects one part. It escapes each value for the place at which it is printed, and shortens it.
type output struct {
	*draft
	job       *job
	part      string
	file      *file
	lengths   lengths
	bytesLeft *int // of maxRenderedBytes
	text      []byte

	dialect        markup // of the file, for this job
	chat           chat
	markdownValues []markdownValue

	textEnd int // no URL that starts before it is continued
	linkEnd int // the end of the latest value that is a link

	placedCount int // the number of variables whose containing text is known
	lists       []openList
	loopStart   int // see startLoop

	// The position in the part "json".
	inString       bool
	afterBackslash bool
	stringStart    int
	key            string   // the latest member name
	path           []string // the names of the open objects and arrays

	addresses []addressVariable // of the open string
	err       error             // of a string that has ended
}

// An openList is the state at the start of a range.
type openList struct {
	start      int
	itemRanges int
	inURL      bool
}

var buffers = sync.Pool{New: func() any { return new([]byte) }}

// execute returns what a part prints.
func (o *output) execute(part executor, v *view) (string, error) {
	buffer, _ := buffers.Get().(*[]byte)
	o.text = (*buffer)[:0]
	o.job.out = o
	o.chat = v.chat
	o.dialect = v.chat.dialect(o.file.dialect(v.forTelegram))

	err := part.Execute(o, v)
	if o.part != "json" {
		o.endMarkdown(0)
	}
	printed := string(o.text)

	// The buffer is reused after an error too.
	*buffer = o.text
	o.text = nil

	// A pooled buffer keeps its content and its memory, so sensitive and large ones are dropped.
	if !o.job.sensitive && cap(*buffer) <= maxSharedBytes {
		buffers.Put(buffer)
	}
	return printed, err
}

func (o *output) Write(p []byte) (int, error) {
	before := len(o.text)
	written := len(p)
	p = o.job.takeNotes(p)

	value, isValue := bytes.CutPrefix(p, []byte(valueMark))
	switch {
	case !isValue || o.part == "html":
		o.writeLiteral(p)
	case value[0] == kindListStart:
		inURL, _ := o.inURL()
		o.lists = append(o.lists, openList{start: len(o.text), itemRanges: o.job.itemRanges, inURL: inURL})
	case value[0] == kindListEnd:
		o.endList()
	default:
		source, s, _ := strings.Cut(string(value[1:]), valueMark)
		if err := o.writeValue(rune(value[0]), source, s); err != nil {
			return 0, err
		}
	}

	if o.err != nil {
		return 0, o.err
	}

	*o.bytesLeft -= len(o.text) - before
	if *o.bytesLeft < 0 {
		return 0, errTooLarge
	}
	return written, nil
}

// writeLiteral prints the template's own text. In the part "json", it also tracks the position.
func (o *output) writeLiteral(p []byte) {
	if o.part != "json" {
		o.text = append(o.text, p...)
		return
	}

	for _, b := range p {
		switch {
		case o.afterBackslash:
			o.afterBackslash = false
		case b == '\\':
			o.afterBackslash = true
		case o.inString:
			if b == '"' {
				o.endString()
			}
		case b == '"':
			o.inString = true
			o.stringStart = len(o.text) + 1
		case b == ',':
			o.key = ""
		case b == '{' || b == '[':
			o.path = append(o.path, o.key)
		case b == '}' || b == ']':
			o.path = o.path[:max(len(o.path)-1, 0)]
		}

		o.text = append(o.text, b)
	}
}

// endString finishes the open JSON string, before its closing quote is printed.
func (o *output) endString() {
	if o.addresses != nil && o.decodeFrom(o.stringStart) != "" {
		o.err = cmp.Or(o.err, o.endAddresses())
	}
	o.addresses = nil
	o.endMarkdown(o.stringStart)

	o.textEnd = len(o.text)
	o.linkEnd = 0
	o.inString = false
	o.key = string(o.text[o.stringStart:])

	if o.placedCount < len(o.variables) {
		o.placeVariables(o.decodeFrom(o.stringStart))
	}
}

// writeValue prints the result of an action. In the part "json", text outside a string becomes a string.
func (o *output) writeValue(kind rune, source, s string) error {
	inJSON := o.part == "json"
	switch {
	case inJSON && o.afterBackslash:
		return problem(source + " must not follow a backslash")
	case inJSON && !o.inString && (kind == kindScalar || kind == kindJSON):
		o.text = append(o.text, s...)
		return nil
	case kind == kindJSON && s == "null":
		return problem(source + nullRule)
	case kind == kindJSON:
		return problem(source + objectRule)
	case inJSON && !o.inString:
		o.writeLiteral([]byte(`"`))
		defer o.writeLiteral([]byte(`"`))
	}

	return o.writeTextValue(kind, source, s)
}

// writeTextValue shortens, escapes and prints a value inside text.
func (o *output) writeTextValue(kind rune, source, s string) error {
	o.endLink(s)
	o.dropScheme(s)

	m := o.markup()
	isItem := kind == kindEscaped && o.job.usedItems // a digest's items contain users' text
	inPlainPartOfMarkdown := o.file.markup == markdown && m == plain
	if isItem && inPlainPartOfMarkdown && path.Dir(o.file.path) == digestTemplate {
		s = unescape(s)
	}

	inURL, inQuery := o.inURL()

	// Record the value as a variable, and shorten it. Numbers and pieces of URLs are never shortened.
	hasLink := !inURL && strings.Contains(s, "://")
	isLink := hasLink && isOnlyURL(s)

	switch {
	case inURL && kind == kindText:
		var err error
		s, err = o.encodeInURL(source, o.recordVariable(fixedText, s, plain), inQuery)
		if err != nil {
			return err
		}
	case inURL, kind == kindScalar, kind == kindEncoded:
		o.recordVariable(fixedText, s, plain)
	case kind == kindEscaped:
		s = o.recordVariable(o.kindOf(s), s, m)
	default:
		s = o.recordVariable(o.kindOf(s), s, plain)
	}

	// Escaping comes after shortening, so that a cut cannot split an escape.
	trusted := kind == kindEscaped && !isItem
	if !trusted {
		s = o.escape(m, s, inURL, isItem)
	}
	if o.part == "json" && o.file.isMail { // headers and addresses
		s = oneLine(s)
	}

	start := len(o.text)
	o.append(s)

	// Remember where the value is, for the steps that need the text after it: endMarkdown, endLink and endAddresses.
	if m == commonMark && !trusted {
		o.markdownValues = append(o.markdownValues, markdownValue{
			start: start,
			end:   len(o.text),
			inURL: inURL,
			item:  isItem,
		})
	}

	if hasLink && !trusted {
		if isLink {
			o.linkEnd = len(o.text)
		} else {
			o.textEnd = len(o.text) // a link at the end of a sentence is not the start of a longer one
		}
	}

	if kind != kindEscaped && o.inAddresses() {
		o.addresses = append(o.addresses, addressVariable{source: source, start: start, end: len(o.text)})
	}
	return nil
}

// escape returns a value in the markup of the current text. A digest's item already has its escapes.
func (o *output) escape(m markup, s string, inURL, item bool) string {
	inHTML := o.chat == googleChat && (slices.Contains(o.path, "cardsV2") || slices.Contains(o.path, "cards"))
	if m == slack && o.chat.hasOwnEscapes(m) && !inHTML {
		before := string(o.text[max(len(o.text)-maxLookBehind, o.stringStart):])
		if o.part == "json" {
			before = strings.ReplaceAll(before, `\n`, "\n")
		}
		return o.chat.slackValue(before, s, inURL, item)
	}

	if !item {
		s = m.escape(s)
	}
	inBlockText := o.part == "json" && (o.key == "text" || o.key == "pretext")
	if m == slack && inBlockText {
		return o.withoutMentions(s)
	}
	return s
}

func isOnlyURL(s string) bool {
	scheme, rest, _ := strings.Cut(strings.TrimSpace(s), "://")
	return validScheme.MatchString(scheme) && !strings.ContainsFunc(rest, unicode.IsSpace)
}

// endLink decides whether the next value continues a value that is a link. After a space or punctuation alone, it is text.
func (o *output) endLink(next string) {
	if o.linkEnd == 0 || o.linkEnd > len(o.text) {
		return
	}

	between := o.text[o.linkEnd:]
	o.linkEnd = 0

	isPort := string(between) == ":" && next != "" && strings.Trim(next, "0123456789") == ""
	if isPort {
		return
	}

	first, _ := utf8.DecodeRuneInString(next)
	startsWithSpace := len(between) == 0 && unicode.IsSpace(first)
	afterPunctuation := len(between) > 0 && bytes.ContainsAny(between[:1], ",;:!()[]*~'") && !bytes.ContainsAny(between, "/?#=")
	if startsWithSpace || afterPunctuation {
		o.textEnd = len(o.text)
	}
}

// wordJoiner is invisible.
const wordJoiner = "\u2060"

var (
	linkOrMention = regexp.MustCompile(`<[^>]*>|https?://\S+|(?:\B|_)@[\pL\pN]`)
	broadcast     = regexp.MustCompile(`^(?i:all|here|channel|everyone)(?:$|[^[:alnum:]])`)
)

// withoutMentions separates each @ from its name, because Slack turns a plain @here in a block into a mention.
func (o *output) withoutMentions(s string) string {
	if inURL, _ := o.inURL(); inURL {
		return s
	}

	if bytes.HasSuffix(o.text, []byte("@")) && broadcast.MatchString(s) {
		s = wordJoiner + s
	}

	return linkOrMention.ReplaceAllStringFunc(s, func(found string) string {
		if found[0] == '<' || strings.HasPrefix(found, "http") {
			return found
		}
		name := strings.LastIndexByte(found, '@') + 1
		return found[:name] + wordJoiner + found[name:]
	})
}

func (o *output) append(s string) {
	if o.part == "json" {
		quoted := quote(s)
		s = string(quoted[1 : len(quoted)-1])
	}
	o.text = append(o.text, s...)
}

// decodeFrom returns the text from an offset on, which in the part "json" must be within the open string.
func (o *output) decodeFrom(from int) string { return o.decode(o.text[from:]) }

func (o *output) decode(text []byte) string {
	if o.part != "json" {
		return string(text)
	}

	var s string
	quoted := slices.Concat([]byte(`"`), text, []byte(`"`))
	_ = json.Unmarshal(quoted, &s) // parseExtra reports invalid JSON
	return s
}

// isURL reports whether the whole part or JSON string is a URL.
func (o *output) isURL() bool {
	return o.part == "url" || (o.part == "json" && strings.HasSuffix(strings.ToLower(o.key), "url"))
}

// markup returns the markup of the current text. Telegram parses only a message's text, and shows buttons as they are.
func (o *output) markup() markup {
	if o.isURL() || slices.Contains(o.path, "reply_markup") || (o.file.markup == markdown && !o.isMarkdown()) {
		return plain
	}
	if o.chat.hasOwnEscapes(o.dialect) && o.chat.showsAsIs(o.path, o.key) {
		return plain
	}
	return o.dialect
}

func (o *output) kindOf(s string) variableKind {
	switch {
	case o.lengths.byIndex == nil && o.lengths.kinds == 0: // most messages fit, and looking for links is slow
		return fixedText
	case size.IsLink(s):
		return wholeLink
	case slices.Contains(o.path, "data"):
		return pushData
	}
	return shownText
}

// recordVariable records printed text, and returns as much of it as the lengths allow.
func (o *output) recordVariable(kind variableKind, s string, m markup) string {
	v := variable{kind: kind, length: utf8.RuneCountInString(s)}
	o.variables = append(o.variables, v)
	if n := o.lengths.limitFor(len(o.variables)-1, v); n < v.length && kind != fixedText {
		return cut(s, n, m, ellipsisOf(o.file.limits))
	}
	return s
}

// placeVariables sets the text that contains the latest variables.
func (o *output) placeVariables(in string) {
	for ; o.placedCount < len(o.variables); o.placedCount++ {
		o.variables[o.placedCount].container = in
	}
}

// endList treats all that a range has printed as one variable, if that is a piece of one text. A digest must count the items that
// it omits, so they are exempt.
func (o *output) endList() {
	list := o.lists[len(o.lists)-1]
	o.lists = o.lists[:len(o.lists)-1]
	start := list.start

	listsItems := list.itemRanges != o.job.itemRanges
	inOneText := o.part != "json" || (o.inString && start >= o.stringStart)
	if listsItems || !inOneText || o.inAddresses() {
		return
	}

	whole := o.decodeFrom(start)
	kind := listText
	if list.inURL && !strings.ContainsAny(whole, " \n") {
		kind = fixedText
	}

	m := o.markup()
	if m == commonMark { // its values still have their escapes
		m = markdown
	}

	short := o.recordVariable(kind, whole, m)
	if short == whole {
		return
	}

	// Write the unchanged start first, so that cutValues does not take the ellipsis for part of a value.
	kept := commonPrefix(short, whole)
	o.text = o.text[:start]
	o.append(short[:kept])
	o.cutValues()

	// The text after the list may rely on its last line break.
	trailingSpace := whole[len(strings.TrimRight(whole, " \n")):]
	o.append(short[kept:] + trailingSpace)
}

// cutValues forgets what was printed after the end of the text.
func (o *output) cutValues() {
	end := len(o.text)
	o.textEnd = min(o.textEnd, end)
	o.linkEnd = 0
	o.markdownValues = slices.DeleteFunc(o.markdownValues, func(v markdownValue) bool { return v.start >= end })
	if last := len(o.markdownValues) - 1; last >= 0 {
		o.markdownValues[last].end = min(o.markdownValues[last].end, end)
	}
}

// lastWord returns the end of the text that could be the start of a URL, and the text before it.
func (o *output) lastWord() (before []byte, word string) {
	const maxWordBytes = 2048

	recent := o.text[max(len(o.text)-maxWordBytes, o.textEnd):]
	if o.file.markup == markdown {
		recent = o.markdownWord(recent)
	}
	before = bytes.TrimRightFunc(recent, func(r rune) bool { return !endsURL(r) })
	return before, string(recent[len(before):])
}

// escapeInURL reports whether the next value starts or continues a URL, and whether it is in the query or fragment.
func (o *output) inURL() (inURL, query bool) {
	before, word := o.lastWord()
	if _, address, absolute := strings.Cut(word, "://"); absolute {
		return true, strings.ContainsAny(address, "?#")
	}

	inSlackLink := o.dialect == slack && bytes.HasSuffix(before, []byte("<"))
	inTelegramLink := o.file.markup == telegram && bytes.HasSuffix(before, []byte(`href="`))

	inURL = o.isURL() || inSlackLink || inTelegramLink
	query = strings.ContainsAny(strings.TrimPrefix(word, "#"), "?#")
	return inURL, query
}

var percentEscape = regexp.MustCompile(`^%[[:xdigit:]]{2}`)

// encodeInURL percent-encodes a value in a URL. Like html/template, it keeps the delimiters and escapes of s unless s is in the
// query or fragment.
func (o *output) encodeInURL(source, s string, query bool) (string, error) {
	before, word := o.lastWord()
	startsSlackLink := o.dialect == slack && word == "" && bytes.HasSuffix(before, []byte("<"))

	switch {
	case startsSlackLink && strings.IndexAny(s, "!@#") == 0: // a mention
		return "", problem(source + " must be a URL")
	case query:
		return strings.ReplaceAll(url.QueryEscape(s), "+", "%20"), nil
	case scriptURL.MatchString(word+s) && !scriptURL.MatchString(word):
		return "", problem(source + " must not be a javascript:, vbscript: or data: URL")
	}
	return percentEncode(s, ""), nil
}

// percentEncode encodes the characters that would end a URL, and some more.
func percentEncode(s, more string) string {
	var b strings.Builder
	for i, c := range []byte(s) {
		strayPercent := c == '%' && !percentEscape.MatchString(s[i:])
		if endsURL(rune(c)) || strayPercent || strings.IndexByte(more, c) >= 0 {
			fmt.Fprintf(&b, "%%%02X", c)
		} else {
			b.WriteByte(c)
		}
	}
	return b.String()
}

func endsURL(r rune) bool { return r <= ' ' || r > '~' || strings.ContainsRune("\"<>|\\`", r) }

// oneLine replaces each run of line breaks and other control characters with a space.
func oneLine(s string) string {
	breaks := func(r rune) bool { return unicode.IsControl(r) || r == '\u2028' || r == '\u2029' }
	return strings.Join(strings.FieldsFunc(s, breaks), " ")
}
