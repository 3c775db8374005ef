package payload

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/notifyq/notifyq/internal/base/suggest"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
)

// Format lists the top-level members that a kind of provider reads.
type Format []string

// The formats of the built-in providers.
var (
	Email = Format{"subject", "text", "body", "html", "from", "cc", "bcc", "replyTo", "reply_to", "headers", "attachments", "template"}
	Push  = Format{"title", "body", "text", "data", "collapseId", "ttl", "subscription", "fcm", "apns", "webpush"}
	Text  = Format{"text", "body", "slack", "telegram"}

	anyFormat = slices.Concat(Email, Push, Text)
)

// maxNamed is how many ignored members a warning names.
const maxNamed = 5

// identifier excludes the names that could be an address, a number or a token.
var identifier = regexp.MustCompile(`^[A-Za-z][A-Za-z_-]{0,29}[0-9]{0,2}$`)

// Ignored returns the warning about the members of a valid payload that no built-in provider reads, or "". Other formats'
// members are accepted, because one payload can serve several channels.
func (f Format) Ignored(payload []byte) string {
	var found ignored
	for name, value := range strictjson.Members(payload) {
		switch {
		case !slices.Contains(anyFormat, name):
			found.add("", name, value, f)
		case !slices.Contains(f, name):
		case name == "subscription":
			found.addNested("subscription.", value, "endpoint", "expirationTime", "keys")
		case name == "attachments" && value[0] == '[':
			found.addChatAttachments(value)
		}
	}
	if found.others > 0 {
		found.named = append(found.named, fmt.Sprintf("%d not shown", found.others))
	}
	if found.named == nil {
		return ""
	}
	return store.WarningIgnored + strings.Join(found.named, ", ")
}

type ignored struct {
	named  []string
	others int
}

func (found *ignored) add(path, name string, value []byte, known []string) {
	switch {
	case value[0] == 'n', strings.HasPrefix(name, "_"): // null, or marked as the application's own
	case !identifier.MatchString(name):
		found.others++
	default:
		if meant := cmp.Or(suggest.Closest(name, known), suggest.Closest(name, anyFormat)); meant != "" && meant != name {
			name += " (did you mean " + meant + "?)"
		}
		found.name(path + name)
	}
}

func (found *ignored) name(text string) {
	if len(found.named) == maxNamed {
		found.others++
		return
	}
	found.named = append(found.named, text)
}

// addNested checks a Web Push subscription, which is parsed regardless of case. Other objects refuse unknown members, or pass
// them to the vendor.
func (found *ignored) addNested(path string, object []byte, known ...string) {
	if object[0] != '{' {
		return
	}
	for name, value := range strictjson.Members(object) {
		if !slices.ContainsFunc(known, func(k string) bool { return strings.EqualFold(k, name) }) {
			found.add(path, name, value, known)
		} else if strings.EqualFold(name, "keys") {
			found.addNested(path+"keys.", value, "p256dh", "auth")
		}
	}
}

// addChatAttachments finds the attachments that are not files, which email providers skip.
func (found *ignored) addChatAttachments(array []byte) {
	for i, object := range strictjson.Elements(array) {
		if object[0] == '{' && !Has(object, "content") {
			found.name(fmt.Sprintf("attachments[%d]", i))
		}
	}
}

// Has reports whether a valid JSON object has a member that is neither null nor an empty string.
func Has(object []byte, member string) bool {
	for name, value := range strictjson.Members(object) {
		if name == member {
			return value[0] != 'n' && string(value) != `""`
		}
	}
	return false
}
