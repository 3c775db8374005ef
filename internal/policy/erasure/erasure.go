// Package erasure removes an erased address from the cc and bcc of mail that may still be sent.
//
// Erasing ann@example.com changes these stored payloads:
//
//	{"cc":["ann@example.com","cy@example.com"]}
//	{"cc":["cy@example.com"]}
//
//	{"$notifyqTemplate":{"name":"invoice","data":{"manager":"ann@example.com"}}}
//	{"$notifyqTemplate":{"erasedCopies":["ann@example.com"],"name":"invoice","data":{"manager":"ann@example.com"}}}
//
// Only rendering shows whether a variable is a cc, and the template may fail without it. The variable therefore stays, and package
// templates drops the address from the copies that it renders. A notice from SQL gets the same member in its options, because its
// content must still match a repeated request. Its jobs are changed in the transaction that stores them.
//
// A job's fingerprint does not change, so a repeated request still matches and restores nothing.
//
// A worker that has claimed a job still has the old payload. Every erasure counts that job as in flight until the claim ends.
package erasure

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"
	"unicode"

	"github.com/notifyq/notifyq/internal/policy/suppression"
	"github.com/notifyq/notifyq/internal/wire/content"
	"github.com/notifyq/notifyq/internal/wire/mailsyntax"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
)

// Member lists the erased addresses that a template's variables, or a request's options, still have.
const Member = "erasedCopies"

// Matcher reports whether an address was erased. The address may have a display name.
type Matcher func(address string) bool

// Marked returns the Matcher for the addresses in a [Member].
func Marked(addresses []string, canonical func(channel, address string) string) Matcher {
	return func(text string) bool {
		return slices.ContainsFunc(addresses, func(address string) bool { return canonical("EMAIL", address) == canonical("EMAIL", text) })
	}
}

// EditPayload returns a valid payload without the erased copies. It returns the same bytes if there are none.
func (erased Matcher) EditPayload(payload []byte) []byte {
	if slices.ContainsFunc(suppression.Copies(payload), erased) {
		payload = suppression.WithoutCopies(payload, func(_ string, _ int, address string) bool { return erased(address) })
	}

	payload = editMember(payload, content.TemplateMember, erased.Mark)
	return editMember(payload, "digest", func(digest []byte) []byte {
		return editMember(digest, "items", erased.editItems)
	})
}

func (erased Matcher) editItems(list []byte) []byte {
	var items [][]byte
	changed := false
	for _, item := range strictjson.Elements(list) {
		edited := editMember(item, "payload", erased.EditPayload)
		changed = changed || !bytes.Equal(edited, item)
		items = append(items, edited)
	}

	if !changed {
		return list
	}
	return slices.Concat([]byte("["), bytes.Join(items, []byte(",")), []byte("]"))
}

// editMember returns the same bytes unless edit changes the member.
func editMember(object []byte, name string, edit func(value []byte) []byte) []byte {
	value := strictjson.Member(object, name)
	if value == nil {
		return object
	}

	edited := edit(value)
	if bytes.Equal(edited, value) {
		return object
	}

	return strictjson.EditMembers(object, func(member string, value []byte) []byte {
		if member == name {
			return edited
		}
		return value
	})
}

// Mark adds the erased addresses in a JSON object's strings to its [Member]. It returns the same bytes if none is new.
func (erased Matcher) Mark(object []byte) []byte {
	if object[0] != '{' {
		return object
	}

	marked := addressesIn(strictjson.Member(object, Member))
	known := len(marked)
	for _, address := range addressesIn(object) {
		if !slices.Contains(marked, address) && erased(address) {
			marked = append(marked, address)
		}
	}
	if len(marked) == known {
		return object
	}

	// The new member comes first, because content.CutUser expects the user at the end.
	list, _ := json.Marshal(marked) // strings cannot fail
	edited := strictjson.AppendMember([]byte(`{}`), Member, list)
	for name, value := range strictjson.Members(object) {
		if name != Member {
			edited = strictjson.AppendMember(edited, name, value)
		}
	}
	return edited
}

// addressesIn returns the words that have an @ in the strings of a JSON value, which may be nil.
func addressesIn(value []byte) []string {
	if len(value) > 0 && value[0] == '"' {
		return addressesInText(strictjson.UnquoteString(value))
	}

	var found []string
	for _, element := range strictjson.Elements(value) {
		found = append(found, addressesIn(element)...)
	}

	for name, member := range strictjson.Members(value) {
		if name == "dataJSON" && member[0] == '"' { // shared variables are JSON in a string
			if inner := bytes.TrimSpace(strictjson.Unquote(member)); strictjson.Valid(inner) {
				member = inner
			}
		}
		found = append(found, addressesIn(member)...)
	}
	return found
}

func addressesInText(text string) []string {
	var found []string
	for word := range strings.FieldsFuncSeq(mailsyntax.DropQuotes(text), endsAddress) {
		if quoted := mailsyntax.AddQuotes(word); quoted != word && strings.Contains(text, quoted) {
			word = quoted
		}
		if strings.Contains(word, "@") {
			found = append(found, word)
		}
	}
	return found
}

func endsAddress(r rune) bool { return unicode.IsSpace(r) || strings.ContainsRune(`,;:<>()"`, r) }

// AnyCopy is the [Pattern] for all addresses.
const AnyCopy = `cc\\?"|notifyqTemplate`

// Pattern returns a case-insensitive regular expression for PostgreSQL. It matches the JSON text that may have one of the addresses.
//
// It has only the first letters and digits of each address. It thus also finds aliases with other dots, tags or domains, and
// characters that an encoder has escaped.
func Pattern(addresses []string) string {
	starts := make([]string, len(addresses))
	for i, address := range addresses {
		var letters []string
		for _, r := range strings.ReplaceAll(address, ".", "") {
			if r > unicode.MaxASCII || !(unicode.IsLetter(r) || unicode.IsDigit(r)) {
				break
			}
			letters = append(letters, string(r))
		}
		starts[i] = strings.Join(letters, "[.]?")
	}

	slices.Sort(starts)
	return `(?:` + strings.Join(slices.Compact(starts), "|") + `)[^@ ",]*(?:@|u0040)`
}
