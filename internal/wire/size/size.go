// Package size has the vendors' size limits. It measures payloads as the vendors do, and shortens text.
package size

import (
	"bytes"
	"encoding/json"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"unicode/utf16"
	"unicode/utf8"
)

// Format is a kind of payload.
type Format string

// The formats that have size limits.
const (
	SMS      Format = "sms"
	Push     Format = "push"
	Inbox    Format = "inbox"
	Slack    Format = "slack"
	Telegram Format = "telegram"
)

// The limits.
const (
	TwilioCharacters   = 1600
	SNSCharacters      = 1600
	VonageCharacters   = 3600 // according to resellers; Vonage documents no limit, but rejects long texts
	FCMBytes           = 4096
	APNsBytes          = 4096
	APNsVoIPBytes      = 5120
	WebPushBytes       = 3993 // 4,096 after encryption (RFC 8291, 4)
	SlackCharacters    = 40_000
	SlackBlocks        = 50
	TelegramCharacters = 4096 // without markup
	InboxBytes         = 16 << 10
	GmailClipBytes     = 102_000 // Gmail hides the rest of an HTML body behind a link
)

// Excess is one broken limit.
type Excess struct {
	// Field is a path that is stable while texts get shorter, such as "slack.blocks[2].text.text".
	Field string
	// Rule is like "must be at most 3000 characters", without the value.
	Rule string
	// Texts are the decoded strings that count towards the limit. It is nil if the limit is a number of elements.
	Texts []string
}

type object = map[string]any

type excesses []Excess

// Check returns every limit that a payload breaks. A payload without an excess passes the size checks of every built-in provider
// of the format. Check returns nil for an unknown format, and for anything but a JSON object.
func Check(f Format, payload []byte) []Excess {
	var p object
	decoder := json.NewDecoder(bytes.NewReader(payload))
	decoder.UseNumber()
	if decoder.Decode(&p) != nil {
		return nil
	}
	field := "text"
	if p[field] == nil || p[field] == "" {
		field = "body"
	}
	var e excesses
	switch f {
	case SMS:
		e.text(field, p[field], min(TwilioCharacters, SNSCharacters, VonageCharacters), units)
	case Push:
		e.push(p)
	case Inbox:
		item := object{"title": p["title"], "body": p["body"], "url": p["url"]}
		if encodedBytes(item) > InboxBytes {
			e = excesses{{"body", fmt.Sprintf("must keep the inbox item within %d bytes", InboxBytes), texts(item)}}
		}
	case Slack:
		e.text(field, p[field], SlackCharacters, utf8.RuneCountInString)
		e.slack("slack", "message", p["slack"])
	case Telegram:
		own, _ := p["telegram"].(object)
		mode, _ := own["parse_mode"].(string)
		count := func(s string) int { return units(withoutMarkup(s, mode)) }
		e.text(field, p[field], TelegramCharacters, count)
		e.text("telegram.text", own["text"], TelegramCharacters, count)
	}
	return e
}

func (e *excesses) text(field string, value any, limit int, count func(string) int) {
	if s, _ := value.(string); len(s) > limit && count(s) > limit {
		*e = append(*e, Excess{field, fmt.Sprintf("must be at most %d characters", limit), []string{s}})
	}
}

// units returns the length of s in UTF-16.
func units(s string) int { return len(utf16.Encode([]rune(s))) }

func (e *excesses) push(p object) {
	if encodedBytes(object{"title": p["title"], "body": p["body"], "text": p["text"], "data": p["data"], "fcm": p["fcm"], "apns": p["apns"], "webpush": p["webpush"]})+60 > WebPushBytes {
		*e = append(*e, Excess{"body", "must keep the push message within 4 KB", texts([]any{p["title"], p["body"], p["text"], p["data"], p["fcm"], p["apns"], p["webpush"]})})
	}
}

func encodedBytes(value any) int {
	var out bytes.Buffer
	encoder := json.NewEncoder(&out)
	encoder.SetEscapeHTML(false)
	_ = encoder.Encode(value) // it was decoded from JSON
	return out.Len() - len("\n")
}

// texts returns the strings in a JSON value.
func texts(value any) (all []string) {
	switch value := value.(type) {
	case string:
		return []string{value}
	case []any:
		for _, element := range value {
			all = append(all, texts(element)...)
		}
	case object:
		for _, name := range slices.Sorted(maps.Keys(value)) {
			all = append(all, texts(value[name])...)
		}
	}
	return all
}

var slackLimits = map[string]int{
	"message.text": SlackCharacters, "message.blocks[]": SlackBlocks, "section.text": 3000, "section.fields": 2000, "header.text": 150,
	"button.text": 75, "context.elements": 3000, "markdown.text": 12_000, "image.alt_text": 2000,
}

func (e *excesses) slack(path, key string, value any) {
	switch value := value.(type) {
	case string:
		if limit := slackLimits[key]; limit > 0 {
			e.text(path, value, limit, utf8.RuneCountInString)
		}
	case []any:
		if limit := slackLimits[key+"[]"]; limit > 0 && len(value) > limit {
			*e = append(*e, Excess{Field: path, Rule: fmt.Sprintf("must have at most %d elements", limit)})
		}
		for i, element := range value {
			e.slack(fmt.Sprintf("%s[%d]", path, i), key, element)
		}
	case object:
		kind, _ := value["type"].(string)
		if kind == "mrkdwn" || kind == "plain_text" {
			e.slack(path+".text", key, value["text"])
			return
		}
		if kind == "" {
			kind = key
		}
		for _, name := range slices.Sorted(maps.Keys(value)) {
			e.slack(path+"."+name, kind+"."+name, value[name])
		}
	}
}

var tags = regexp.MustCompile(`<[^>]*>|(&)#?\w+;`)

func withoutMarkup(s, mode string) string {
	if strings.EqualFold(mode, "html") {
		return tags.ReplaceAllString(s, "$1")
	}
	return s
}

// The GSM 03.38 alphabet. A character of the extension takes two septets.
const (
	gsmBasic = "\n\r !\"#$%&'()*+,-./0123456789:;<=>?@ABCDEFGHIJKLMNOPQRSTUVWXYZ_abcdefghijklmnopqrstuvwxyz" +
		"¡£¤¥§¿ÄÅÆÇÉÑÖØÜßàäåæèéìñòöøùüΓΔΘΛΞΠΣΦΨΩ"
	gsmExtension = `[\]^{|}~€`
)

// IsGSM reports whether an SMS can have s in the 7-bit alphabet.
func IsGSM(s string) bool { return strings.Trim(s, gsmBasic+gsmExtension) == "" }

// Segments returns the number of parts in which an SMS is sent and billed.
func Segments(text string) int {
	single, part, gsm := 70, 67, IsGSM(text)
	if gsm {
		single, part = 160, 153
	}
	total, parts, free := 0, 0, 0
	for _, r := range text {
		width := utf16.RuneLen(r)
		if gsm && strings.ContainsRune(gsmExtension, r) {
			width = 2
		}
		if width > free {
			parts, free = parts+1, part
		}
		total, free = total+width, free-width
	}
	if total <= single {
		return min(parts, 1)
	}
	return parts
}
