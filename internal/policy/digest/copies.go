package digest

// This file compares the cc and bcc of items. A digest may go to an address that every item has, such as an archive.

import (
	"bytes"
	"encoding/json"
	"slices"
	"strings"

	"github.com/notifyq/notifyq/internal/policy/suppression"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/wire/mailsyntax"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
)

var copyMembers = []string{"cc", "bcc"}

// asCopies returns a payload for package suppression, which reads cc and bcc alike.
func asCopies(list []byte) []byte { return strictjson.AppendMember([]byte(`{}`), "cc", list) }

// mailboxOf returns an address without its display name, in lower case.
func mailboxOf(written string) string {
	_, address := mailsyntax.Split(strings.TrimSpace(written))
	return store.FoldKey("EMAIL", address)
}

// Mailboxes returns the sorted addresses in the value of cc or bcc. A gateway's own format counts as one address.
func Mailboxes(list []byte) []string {
	if !bytes.ContainsRune(list, '@') {
		return nil
	}

	var found []string
	for _, written := range suppression.Copies(asCopies(list)) {
		found = append(found, mailboxOf(written))
	}
	if found == nil {
		return []string{string(list)}
	}

	slices.Sort(found)
	return slices.Compact(found)
}

// commonMailboxes returns the addresses that every payload has in the named member.
func commonMailboxes(name string, payloads []json.RawMessage) []string {
	var common []string
	for i, payload := range payloads {
		own := Mailboxes(membersOf(payload)[name])
		if i == 0 {
			common = own
		}

		common = slices.DeleteFunc(common, func(mailbox string) bool { return !slices.Contains(own, mailbox) })
		if len(common) == 0 {
			return nil
		}
	}
	return common
}

// commonCopies returns the value of cc or bcc for the payloads' summary, or nil.
func commonCopies(name string, payloads []json.RawMessage) []byte {
	common := commonMailboxes(name, payloads)
	if common == nil {
		return nil
	}

	list := membersOf(payloads[0])[name]
	if common[0] == string(list) { // a gateway's own format
		return list
	}

	kept := suppression.WithoutCopies(asCopies(list), func(_ string, _ int, written string) bool {
		return !slices.Contains(common, mailboxOf(written))
	})
	return strictjson.Member(kept, "cc")
}

// copiesKey is the same for payloads with the same copies, and empty if there are none.
func (m members) copiesKey() string {
	return strings.Join(slices.Concat(Mailboxes(m["cc"]), []string{""}, Mailboxes(m["bcc"])), "\n")
}
