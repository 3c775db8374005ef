// Package members finds the members of a payload that the built-in providers ignore.
package members

import (
	"bytes"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/notifyq/notifyq/internal/base/suggest"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/wire/chathook"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
)

// Format lists the top-level members that a kind of provider reads.
type Format []string

// The formats of the built-in providers.
var (
	Email = Format{"subject", "text", "body", "html", "from", "cc", "bcc", "replyTo", "reply_to", "headers", "attachments", "template"}
	Push  = Format{"title", "body", "text", "data", "collapseId", "ttl", "subscription", "fcm", "apns", "webpush"}
	Text  = Format{"text", "body", "slack", "telegram"}

	ChatWebhook = Format{"text", "body", "slack", "subscription", chathook.Member}

	// notifyq itself adds "digest" to a digest's summary.
	anyFormat = slices.Concat(Email, Push, Text, ChatWebhook, Format{"digest"})
)

// maxNamed is how many ignored members a warning names.
const maxNamed = 5

// identifier excludes the names that could be an address, a number or a token.
var identifier = regexp.MustCompile(`^[A-Za-z][A-Za-z_-]{0,29}[0-9]{0,2}$`)

// Ignored returns the warning about the members of a valid payload that no built-in provider reads, or "". Other formats'
// members are accepted, because one payload can serve several channels.
func (f Format) Ignored(payload []byte) string {
	var found ignoredMembers
	for name, value := range strictjson.Members(payload) {
		if !slices.Contains(anyFormat, name) {
			found.add("", name, value, f.intendedMember(name, payload))
			continue
		}
		if !slices.Contains(f, name) {
			continue
		}

		switch {
		case name == "subscription" && chathook.URL(value) != "":
			found.addNested("subscription.", value, "url")
		case name == "subscription":
			found.addNested("subscription.", value, "endpoint", "expirationTime", "keys")
		case name == "attachments" && value[0] == '[':
			found.addChatAttachments(value)
		}
	}

	return found.warning()
}

// MisspelledInEmail returns a member of a valid payload whose content an email would lack, and the rule that it breaks. The value must
// suit the intended name too, because "form": "contact" is the application's own member.
func MisspelledInEmail(payload []byte) (name, rule string) {
	for name, value := range strictjson.Members(payload) {
		if slices.Contains(anyFormat, name) || IsEmpty(value) || !identifier.MatchString(name) {
			continue
		}

		given := stem(name)
		for _, member := range Email {
			if isTypo(given, stem(member)) && suits(member, value) && !hasAnySpelling(payload, member) {
				return name, fmt.Sprintf(`is unknown; write %q, or start the name of your own member with "_"`, member)
			}
		}
	}
	return "", ""
}

// suits reports whether a value could be that of an email's member.
func suits(member string, value []byte) bool {
	switch member {
	case "from", "cc", "bcc", "replyTo", "reply_to":
		return bytes.ContainsRune(value, '@')
	case "attachments":
		return bytes.ContainsRune(value, '{') && value[0] != '"'
	case "headers", "template":
		return value[0] == '{'
	default:
		return value[0] == '"'
	}
}

var aliases = map[string]string{"text": "body", "body": "text", "replyTo": "reply_to", "reply_to": "replyTo"}

func hasAnySpelling(payload []byte, member string) bool {
	for name, value := range strictjson.Members(payload) {
		if (name == member || name == aliases[member]) && !IsEmpty(value) {
			return true
		}
	}
	return false
}

// IsEmpty reports whether a member's value is missing, null, or an empty string or list.
func IsEmpty(value []byte) bool {
	switch string(value) {
	case "", "null", `""`, "[]":
		return true
	default:
		return false
	}
}

// intendedMember returns the member that name was probably meant to be, or "". A match raises a health problem, so an
// application's own members, such as "date" or "templateId", must not match. Neither must one beside the known member.
func (f Format) intendedMember(name string, object []byte) string {
	if !identifier.MatchString(name) { // it could be very long
		return ""
	}

	given := stem(name)
	for _, member := range f {
		if isTypo(given, stem(member)) && !Has(object, member) {
			return member
		}
	}
	return ""
}

var separators = strings.NewReplacer("_", "", "-", "")

func stem(name string) string {
	return strings.TrimSuffix(separators.Replace(strings.ToLower(name)), "s")
}

// isTypo accepts one mistake. A replaced letter usually makes another word if it is the first, or if the name is short.
func isTypo(given, known string) bool {
	const (
		minLength      = 4
		maxShortLength = 5
	)

	if given == known {
		return true
	}
	if len(known) < minLength {
		return false
	}

	mayBeOtherWord := len(given) == len(known) && (len(known) <= maxShortLength || given[0] != known[0])
	if !mayBeOtherWord && suggest.Distance(given, known) == 1 {
		return true
	}

	for i := 1; i < len(known); i++ {
		swapped := known[:i-1] + known[i:i+1] + known[i-1:i] + known[i+1:]
		if given == swapped {
			return true
		}
	}
	return false
}

type ignoredMembers struct {
	misspelled []string
	custom     []string
	unnamed    int
}

// warning names the first few members, beginning with the misspelled ones. It is empty if there are none.
func (found *ignoredMembers) warning() string {
	all := append(found.misspelled, found.custom...)
	named := all[:min(len(all), maxNamed)]
	if others := len(all) - len(named) + found.unnamed; others > 0 {
		named = append(named, fmt.Sprintf("%d not shown", others))
	}

	if len(named) == 0 {
		return ""
	}
	return store.WarningIgnored + strings.Join(named, ", ")
}

func (found *ignoredMembers) add(path, name string, value []byte, meant string) {
	if value[0] == 'n' || strings.HasPrefix(name, "_") {
		return // null, or marked as the application's own
	}

	switch {
	case !identifier.MatchString(name):
		found.unnamed++
	case meant != "":
		found.misspelled = append(found.misspelled, path+name+store.WarningHint+meant+store.WarningHintEnd)
	default:
		found.custom = append(found.custom, path+name)
	}
}

// addNested checks a subscription, whose keys are parsed regardless of case. Other objects refuse unknown members, or pass
// them to the vendor.
func (found *ignoredMembers) addNested(path string, object []byte, known ...string) {
	if object[0] != '{' {
		return
	}

	for name, value := range strictjson.Members(object) {
		if !slices.ContainsFunc(known, func(k string) bool { return strings.EqualFold(k, name) }) {
			found.add(path, name, value, Format(known).intendedMember(name, object))
		} else if strings.EqualFold(name, "keys") {
			found.addNested(path+"keys.", value, "p256dh", "auth")
		}
	}
}

// addChatAttachments finds the attachments that are not files, which email providers skip.
func (found *ignoredMembers) addChatAttachments(array []byte) {
	for i, object := range strictjson.Elements(array) {
		if object[0] == '{' && !Has(object, "content") {
			found.custom = append(found.custom, fmt.Sprintf("attachments[%d]", i))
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
