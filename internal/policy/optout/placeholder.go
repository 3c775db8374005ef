package optout

import (
	"bytes"
	"encoding/json/jsontext"
	"errors"
	"slices"
	"strings"

	"github.com/notifyq/notifyq/internal/wire/strictjson"
)

const placeholderName = "unsubscribe_url"

// Templates hide a placeholder in their data by writing hiddenName in JSON. It stays hidden in a decoded string as maskedName,
// because a payload cannot contain U+0000.
const (
	hiddenName = `unsubscribe\u005furl`
	maskedName = `unsubscribe\u0000url`
)

// Fill returns a JSON payload with link in place of its placeholders, and of "http://" or "https://" directly before them. It skips
// those that could reveal the link to another site.
// It never modifies payload, and link must need no escaping.
func Fill(payload []byte, link string) []byte {
	if !MayHavePlaceholder(payload) {
		return payload
	}

	var filled []byte
	done := 0
	decoder := jsontext.NewDecoder(bytes.NewBuffer(payload), jsontext.AllowDuplicateNames(true), jsontext.AllowInvalidUTF8(true))
	for {
		quoted, err := nextString(decoder)
		if err != nil {
			return append(filled, payload[done:]...)
		}
		if !MayHavePlaceholder(quoted) || isLabel(decoder.StackPointer()) {
			continue
		}

		text := unquote(quoted)
		found := findInMember(decoder.StackPointer().LastToken(), text)
		if len(found) == 0 {
			continue
		}

		end := int(decoder.InputOffset())
		filled = append(filled, payload[done:end-len(quoted)]...)
		filled = append(filled, quote(replace(text, found, link))...)
		done = end
	}
}

// isLabel reports whether a string is a subject, a name or an address. A few links would exceed its limit, and a reply could
// carry one to a stranger.
func isLabel(path jsontext.Pointer) bool {
	for name := range path.Tokens() {
		switch strings.ToLower(name) {
		case "subject", "name", "filename", "from", "replyto", "reply_to", "cc", "bcc":
			return true
		}
	}
	return false
}

// findInMember reads a string as its member's name suggests. Any other string, such as a variable of a vendor's template, may be
// shown as text or as HTML.
func findInMember(name, text string) []placeholder {
	switch name = strings.ToLower(name); {
	case strings.Contains(name, "html"):
		return findInHTML(text)
	case name == "text" || name == "body":
		return findInText(text)
	}

	inHTML := findInHTML(text)
	return slices.DeleteFunc(findInText(text), func(p placeholder) bool {
		_, found := slices.BinarySearchFunc(inHTML, p.start, func(other placeholder, start int) int { return other.start - start })
		return !found
	})
}

// FillText is like Fill for plain text.
func FillText(text, link string) string { return replace(text, findInText(text), link) }

func nextString(decoder *jsontext.Decoder) ([]byte, error) {
	for decoder.PeekKind() != '"' {
		if _, err := decoder.ReadToken(); err != nil {
			return nil, err
		}
	}
	return decoder.ReadValue()
}

func unquote(quoted []byte) string {
	return strictjson.UnquoteString(bytes.ReplaceAll(quoted, []byte(hiddenName), []byte(maskedName)))
}

func quote(text string) []byte {
	return bytes.ReplaceAll(strictjson.Quote(text), []byte(maskedName), []byte(hiddenName))
}

// MayHavePlaceholder is a quick test that is true whenever HasPlaceholder is.
func MayHavePlaceholder(payload []byte) bool {
	return bytes.Contains(payload, []byte("_url")) && bytes.Contains(payload, []byte(placeholderName)) // a rare first byte is found much faster
}

// HasPlaceholder reports whether Fill would insert a link.
func HasPlaceholder(payload []byte) bool {
	return MayHavePlaceholder(payload) && !bytes.Equal(Fill(payload, ""), payload)
}

// HasUnfilled reports whether a result of Fill still has a placeholder.
func HasUnfilled(filled []byte) bool {
	return MayHavePlaceholder(filled) && len(findAll(string(filled))) > 0
}

// NeedsLink reports whether a placeholder is a whole href in a payload's member "html", or in that of a digest's item. Only such a
// placeholder may hold or fail a mail, because any other may be in a user's comment.
func NeedsLink(payload []byte) bool {
	if !MayHavePlaceholder(payload) || !strictjson.Valid(payload) {
		return false
	}

	digest := strictjson.Member(payload, "digest")
	for _, item := range strictjson.Elements(strictjson.Member(digest, "items")) {
		if hasWholeHref(strictjson.Member(item, "payload")) {
			return true
		}
	}
	return hasWholeHref(payload)
}

func hasWholeHref(payload []byte) bool {
	page := strictjson.Member(payload, "html")
	if !MayHavePlaceholder(page) || page[0] != '"' {
		return false
	}
	return slices.ContainsFunc(findInHTML(unquote(page)), func(p placeholder) bool { return p.wholeHref })
}

// ErrBrokenLink is wrapped by the error with which a provider's check refuses BrokenHTML. Such a provider sends links as they are,
// whereas a gateway may fill in a placeholder.
var ErrBrokenLink = errors.New("the mail has a broken link")

// BrokenHTML is a JSON string with a link that leads nowhere in a mail.
const BrokenHTML = `"<a href=\"/\">Unsubscribe</a>"`

// NoCategoryRule is why a mail is refused if a placeholder would remain as its link.
const NoCategoryRule = "links to {{" + placeholderName + "}}, which a job without a category never gets; " +
	"set a category whose policy has unsubscribe links, or remove the link"

// NoLinkRule is like NoCategoryRule for a job with a category.
const NoLinkRule = "links to {{" + placeholderName + "}}, but the job has no link; " +
	"set PUBLIC_URL or WorkerConfig.UnsubscribeURL, and set unsubscribe in the category's policy"

// Escape breaks every spelling of the placeholder in text with a word joiner, which is invisible.
func Escape(text string) string {
	return strings.ReplaceAll(text, placeholderName, "unsubscribe\u2060_url")
}

// CCRule is why a mail with a cc is refused if its body needs the link.
const CCRule = "must not be combined with an unsubscribe link, which would let the cc readers change the recipient's preferences; " +
	"send each reader their own mail, or print the link inside {{with .UnsubscribeURL}}"

// CCWarning is the warning of such a mail that was already stored.
const CCWarning = "the unsubscribe link was left out, because the mail has a cc"

// RemovedWarning is the warning of a job that must not wait for a link.
const RemovedWarning = "the unsubscribe placeholder was removed, because this job has no link"

// UnfilledWarning is the warning of a job with a placeholder that Fill skipped.
const UnfilledWarning = "an unsubscribe placeholder was not filled in, because it is inside another URL or inside markup"
