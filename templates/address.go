package templates

import (
	"encoding/json"
	"slices"
	"strings"

	"github.com/notifyq/notifyq/internal/intake/address"
	"github.com/notifyq/notifyq/internal/policy/erasure"
	"github.com/notifyq/notifyq/internal/wire/addresslist"
)

// addressMembers are those whose string may hold several addresses. An element of an array holds only one.
var addressMembers = []string{"cc", "bcc", "replyTo", "reply_to"}

// An addressVariable is a variable in such a string, with its offsets in the output.
type addressVariable struct {
	source string
	start  int
	end    int
}

// An addressItem is the text between two separators that the template itself has printed.
type addressItem struct {
	text   string
	shape  string // text, with variableByte for each byte of a variable
	source string // of its last variable
}

const variableByte = "\x00"

var nameQuoter = strings.NewReplacer(`\`, `\\`, `"`, `\"`)

// withoutCopies returns m without the erased addresses in its cc and bcc.
func (m members) withoutCopies(erased []string) members {
	if len(erased) == 0 || m == nil {
		return m
	}

	matches := erasure.Marked(erased, address.Canonical)
	return membersOf(matches.EditPayload(m.encode()))
}

// inAddresses reports whether the open JSON string is a list of email addresses.
func (o *output) inAddresses() bool {
	return o.inString && o.file.isMail && len(o.path) == 1 && slices.Contains(addressMembers, o.key)
}

// endAddresses rewrites the open string so that no name or part of an address adds another address.
func (o *output) endAddresses() error {
	var texts []string
	for _, item := range o.addressItems() {
		text := item.withQuotedName()
		texts = append(texts, text)
		if item.source == "" {
			continue
		}

		several := len(slices.Collect(addresslist.Split(text))) > 1
		onlyVariables := strings.Trim(item.shape, variableByte+" ") == ""
		if several && !onlyVariables {
			return problem(item.source + " must not add another address to " + o.key)
		}
		if onlyVariables && !several {
			o.job.addressLists = append(o.job.addressLists, item.source)
		}
	}

	o.text = o.text[:o.stringStart]
	o.append(strings.Join(texts, ""))
	return nil
}

// addressItems splits the open string. Each separator is an item too.
func (o *output) addressItems() []addressItem {
	at := o.stringStart
	decodeUpTo := func(end int) string {
		var s string
		encoded := slices.Concat([]byte(`"`), o.text[at:end], []byte(`"`))
		_ = json.Unmarshal(encoded, &s) // the caller has checked the whole string
		at = end
		return s
	}

	// An empty variable at the end makes the loop read the last literal text too.
	variables := append(o.addresses, addressVariable{start: len(o.text), end: len(o.text)})

	items := []addressItem{{}}
	quoted := false
	for _, v := range variables {
		literal := decodeUpTo(v.start)
		for literal != "" {
			n := max(strings.IndexAny(literal+",", `",;`), 1) // one delimiter, or the text before the next
			piece := literal[:n]
			literal = literal[n:]

			if piece == `"` {
				quoted = !quoted
			}
			if !quoted && (piece == "," || piece == ";") {
				items = append(items, addressItem{text: piece, shape: piece}, addressItem{})
				continue
			}

			last := &items[len(items)-1]
			last.text += piece
			last.shape += piece
		}

		if value := decodeUpTo(v.end); value != "" {
			last := &items[len(items)-1]
			last.text += value
			last.shape += strings.Repeat(variableByte, len(value))
			last.source = v.source
		}
	}

	return items
}

// withQuotedName quotes the name in "Name <address>" if one of its variables could be read as more than a name.
func (a addressItem) withQuotedName() string {
	end := strings.LastIndexByte(a.shape, '<')
	unsafe := false
	for i := range max(end, 0) {
		inVariable := a.shape[i] == variableByte[0]
		if inVariable && strings.IndexByte(`@"<\`, a.text[i]) >= 0 {
			unsafe = true
			break
		}
	}

	if !unsafe {
		return a.text
	}

	name := strings.TrimSpace(a.text[:end])
	shape := strings.TrimSpace(a.shape[:end])
	if len(shape) > 1 && shape[0] == '"' && shape[len(shape)-1] == '"' {
		name = name[1 : len(name)-1]
	}

	return `"` + nameQuoter.Replace(name) + `" ` + a.text[end:]
}
