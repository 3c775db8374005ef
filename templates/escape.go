package templates

import (
	"bytes"
	"encoding/json"
	"fmt"
	htmltemplate "html/template"
	"net/url"
	"reflect"
	"regexp"
	"strings"
	"unicode"
)

// maxRenderedBytes limits what the templates of one job may print.
const maxRenderedBytes = 10 << 20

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
	punctuation     = regexp.MustCompile(`[[:punct:]]`)
	scriptURL       = regexp.MustCompile(`^(?i:javascript|vbscript|data):`)
)

func (m markup) escape(s string) string {
	switch m {
	case slack:
		return slackEscaper.Replace(s)
	case telegram:
		return telegramEscaper.Replace(s)
	case markdown:
		return punctuation.ReplaceAllString(s, `\$0`)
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
)

func mark(source string, value any) (string, error) {
	kind := kindText
	switch value.(type) {
	case escaped, htmltemplate.HTML:
		kind = kindEscaped
	case encoded:
		kind = kindEncoded
	case json.Number, bool, int, int64, float64:
		kind = kindScalar
	case fmt.Stringer:
	default:
		if k := reflect.ValueOf(value).Kind(); k == reflect.Invalid || k == reflect.Map || k == reflect.Slice {
			data, err := marshal(value)
			if err != nil {
				return "", err
			}
			kind, value = kindJSON, string(data)
		}
	}
	return valueMark + string(kind) + source + valueMark + fmt.Sprint(value), nil
}

// output collects one part, and escapes each value for the place at which it is printed.
type output struct {
	job  *job
	part string
	file *file
	left *int // of maxRenderedBytes
	text []byte

	// The position in the part "json".
	inString, afterBackslash bool
	stringStart              int
	key                      string // the latest member name
}

func (o *output) Write(p []byte) (int, error) {
	before, written := len(o.text), len(p)
	p = o.job.takeNotes(p)
	if value, ok := bytes.CutPrefix(p, []byte(valueMark)); !ok || o.part == "html" {
		o.literal(p)
	} else {
		source, s, _ := strings.Cut(string(value[1:]), valueMark)
		if err := o.value(rune(value[0]), source, s); err != nil {
			return 0, err
		}
	}
	if *o.left -= len(o.text) - before; *o.left < 0 {
		return 0, errTooLarge
	}
	return written, nil
}

func (o *output) literal(p []byte) {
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
		case b == '"' && o.inString:
			o.inString, o.key = false, string(o.text[o.stringStart:])
		case b == '"':
			o.inString, o.stringStart = true, len(o.text)+1
		case b == ',' && !o.inString:
			o.key = ""
		}
		o.text = append(o.text, b)
	}
}

func (o *output) value(kind rune, source, s string) (err error) {
	inJSON := o.part == "json"
	switch {
	case inJSON && o.afterBackslash:
		return problem(source + " must not follow a backslash")
	case inJSON && !o.inString && (kind == kindScalar || kind == kindJSON):
		o.text = append(o.text, s...)
		return nil
	case kind == kindJSON && s == "null":
		return problem(source + " is null or missing")
	case kind == kindJSON:
		return problem(source + " is a list or an object, and cannot be printed as text")
	case inJSON && !o.inString:
		o.literal([]byte(`"`))
		defer o.literal([]byte(`"`))
	}
	isURL := o.part == "url" || inJSON && strings.HasSuffix(strings.ToLower(o.key), "url")
	if kind == kindText {
		if s, err = o.inURL(source, s, isURL); err != nil {
			return err
		}
	}
	if kind != kindEscaped && !isURL {
		s = o.file.markup.escape(s)
	}
	if inJSON && o.file.mail { // headers and addresses
		s = oneLine(s)
	}
	if inJSON {
		quoted := quote(s)
		s = string(quoted[1 : len(quoted)-1])
	}
	o.text = append(o.text, s...)
	return nil
}

// inURL percent-encodes s if it starts or continues a URL. Like html/template, it keeps the delimiters of s unless s is in
// the query or fragment.
func (o *output) inURL(source, s string, isURL bool) (string, error) {
	recent := o.text[max(len(o.text)-2048, 0):]
	before := bytes.TrimRightFunc(recent, func(r rune) bool { return !endsURL(r) })
	word := string(recent[len(before):])
	switch o.file.markup {
	case slack:
		if bytes.HasSuffix(before, []byte("<")) {
			if isURL = true; word == "" && strings.IndexAny(s, "!@#") == 0 { // would be a mention
				return "", problem(source + " must be a URL")
			}
		}
	case telegram:
		isURL = isURL || bytes.HasSuffix(before, []byte(`href="`))
	default:
	}
	_, address, absolute := strings.Cut(word, "://")
	switch {
	case !isURL && !absolute:
		return s, nil
	case strings.ContainsAny(address, "?#"), !absolute && strings.ContainsAny(strings.TrimPrefix(word, "#"), "?#"):
		return strings.ReplaceAll(url.QueryEscape(s), "+", "%20"), nil
	case scriptURL.MatchString(word+s) && !scriptURL.MatchString(word):
		return "", problem(source + " must not be a javascript:, vbscript: or data: URL")
	}
	var b strings.Builder
	for _, c := range []byte(s) {
		if endsURL(rune(c)) {
			fmt.Fprintf(&b, "%%%02X", c)
		} else {
			b.WriteByte(c)
		}
	}
	return b.String(), nil
}

func endsURL(r rune) bool { return r <= ' ' || r > '~' || strings.ContainsRune("\"<>|\\`", r) }

// oneLine replaces each run of line breaks and other control characters with a space.
func oneLine(s string) string {
	breaks := func(r rune) bool { return unicode.IsControl(r) || r == '\u2028' || r == '\u2029' }
	return strings.Join(strings.FieldsFunc(s, breaks), " ")
}
