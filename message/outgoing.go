package message

import (
	"bytes"
	"cmp"
	"errors"
	"html"
	"net/url"
	"slices"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/core"
	"github.com/notifyq/notifyq/internal/policy/members"
	"github.com/notifyq/notifyq/internal/policy/optout"
	"github.com/notifyq/notifyq/internal/wire/mailaddr"
	"github.com/notifyq/notifyq/internal/wire/maillink"
	"github.com/notifyq/notifyq/internal/wire/mediatype"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
)

// OutgoingEmail is an email that is ready to send. From is the allowed sender, every attachment has a type, and no
// recipient appears twice. Headers includes the unsubscribe headers, unless the email has a Cc.
type OutgoingEmail struct {
	Email

	// To is the job's recipient.
	To Address `json:"to"`

	// Warning is meant for notifyq.Receipt.Warning. It reports a replaced sender, for example.
	Warning string `json:"-"`
}

// ComposeEmail turns a delivery into the email that a provider must send. The built-in email providers use it too.
//
// from is the provider's configured sender, which is not validated; see [ParseAddress]. The payload can replace it as
// senders and d.Senders allow. senders may be nil. A requested address that is not used becomes ReplyTo, unless the
// payload has one.
//
// A misspelled member, such as "attachements", is an error, because the email would lack its content.
//
// Each optional check can refuse what the vendor does not support, such as a template. It sees the result of [ParseEmail],
// and its error is returned unchanged. Any other error is a *notifyq.InvalidError. Mark it with notifyq.Permanent.
func ComposeEmail(d notifyq.Delivery, from Address, senders *Senders, checks ...func(Email) error) (OutgoingEmail, error) {
	to, err := parseRecipient(d.Recipient)
	if err != nil {
		return OutgoingEmail{}, &notifyq.InvalidError{Field: "Recipient", Rule: err.Error()}
	}

	if d.Legacy {
		d.Payload = strictjson.WithoutMembers(d.Payload, ignoredInLegacy)
	}

	lacksLink := d.UnsubscribeURL == "" && !d.Legacy && optout.NeedsLink(d.Payload)
	if lacksLink {
		if err := checkMayLoseLink(d); err != nil {
			return OutgoingEmail{}, err
		}
		d.Payload = optout.Fill(d.Payload, "")
	}

	parsed, err := ParseEmail(d.Payload)
	if err != nil {
		return OutgoingEmail{}, err
	}

	if name, rule := members.MisspelledInEmail(d.Payload); name != "" && !d.Legacy {
		return OutgoingEmail{}, invalid(name, rule)
	}

	for _, check := range checks {
		if err := check(parsed); err != nil {
			return OutgoingEmail{}, err
		}
	}

	m := OutgoingEmail{Email: parsed, To: to}
	m.From, m.Warning, err = senders.With(d.Tenant, d.Senders).Choose(d.Tenant, parsed.From, from)
	if err != nil {
		return OutgoingEmail{}, err
	}

	// Replies must reach the requested sender, and not the owner of the configured address.
	replaced := parsed.From.Email != "" && !strings.EqualFold(parsed.From.Email, m.From.Email)
	if replaced && len(m.ReplyTo) == 0 {
		m.ReplyTo = []Address{parsed.From}
	}

	m.deduplicate()
	if err := m.applyLink(d); err != nil {
		return OutgoingEmail{}, err
	}
	m.warnOfMistakes(d)
	if lacksLink {
		m.warn(optout.RemovedWarning)
	}

	for i, a := range m.Attachments {
		m.Attachments[i].Type = outgoingType(a, d.Legacy)
	}
	return m, nil
}

// checkMayLoseLink refuses a mail that links to the unsubscribe placeholder and has no link, unless it is urgent. A worker holds such
// a mail if it has a category, but only if it can tell the provider from a gateway. One item must not fail its whole digest.
func checkMayLoseLink(d notifyq.Delivery) error {
	switch {
	case d.Sensitive || d.Essential || d.Priority == notifyq.PriorityHigh || core.Of(&d).IsDigest:
		return nil
	case d.Category == "":
		return invalid("html", optout.NoCategoryRule)
	}
	return invalid("html", optout.NoLinkRule)
}

func outgoingType(a Attachment, legacy bool) string {
	if legacy {
		return cmp.Or(a.Type, mediatype.Unknown)
	}
	return mediatype.Of(a.Name, a.Type, a.Content)
}

// deduplicate keeps the first occurrence of each recipient. SendGrid rejects repeats, and others may deliver twice.
func (m *OutgoingEmail) deduplicate() {
	seen := map[string]bool{strings.ToLower(m.To.Email): true}
	unique := func(list []Address) []Address {
		var kept []Address // a new slice, because a check may have kept list
		for _, a := range list {
			if key := strings.ToLower(a.Email); !seen[key] {
				seen[key] = true
				kept = append(kept, a)
			}
		}
		return kept
	}

	m.Cc = unique(m.Cc)
	m.Bcc = unique(m.Bcc)
}

// ignoredInLegacy reports whether the releases that stored legacy jobs ignored a member.
func ignoredInLegacy(name string, _ []byte) bool {
	return name == "from" || name == "cc" || name == "bcc" || name == "reply_to"
}

func parseRecipient(recipient string) (Address, error) {
	name, bare := mailaddr.Mailbox(recipient)
	if !mailaddr.IsHeaderSafe(name) {
		return Address{}, errors.New("must not have control characters")
	}

	addr, err := mailaddr.Parse(bare)
	if err != nil {
		return Address{}, err
	}
	return Address{Name: name, Email: addr}, nil
}

// applyLink adds the unsubscribe headers, unless the email has a cc. A worker gives such an email no link, but a provider that wraps
// another may add the cc later.
func (m *OutgoingEmail) applyLink(d notifyq.Delivery) error {
	switch {
	case d.UnsubscribeURL == "":
	case len(m.Cc) == 0:
		m.addUnsubscribe(d.UnsubscribeURL)
	case hasLink(bytes.TrimSpace(d.Payload), d.UnsubscribeURL):
		return invalid("cc", optout.CCRule)
	}
	return nil
}

// hasLink reports whether a string in a JSON value has the link, even if it is escaped for HTML or for a query.
func hasLink(value []byte, link string) bool {
	if value[0] == '"' {
		text := strictjson.UnquoteString(value)
		return strings.Contains(text, link) || strings.Contains(html.UnescapeString(text), link) || strings.Contains(text, url.QueryEscape(link))
	}

	for _, element := range strictjson.Elements(value) {
		if hasLink(element, link) {
			return true
		}
	}

	for _, member := range strictjson.Members(value) {
		if hasLink(member, link) {
			return true
		}
	}
	return false
}

// maxUnsubscribeBytes is the longest header value that Amazon SES accepts.
const maxUnsubscribeBytes = 870

// addUnsubscribe adds the headers of RFC 8058, which allows only one web address. A web address in the payload's own header
// therefore takes precedence, and a mailto address is kept as an alternative.
func (m *OutgoingEmail) addUnsubscribe(link string) {
	own := m.Headers["List-Unsubscribe"]
	if strings.Contains(strings.ToLower(own), "<http") {
		return
	}

	value := "<" + link + ">"
	both := value + ", " + own
	if strings.HasPrefix(own, "<") && len(both) <= maxUnsubscribeBytes {
		value = both
	}

	if m.Headers == nil {
		m.Headers = map[string]string{}
	}
	m.Headers["List-Unsubscribe"] = value
	m.Headers["List-Unsubscribe-Post"] = "List-Unsubscribe=One-Click"
}

// warnOfMistakes adds warnings about a payload that is valid, but probably not what its author meant.
func (m *OutgoingEmail) warnOfMistakes(d notifyq.Delivery) {
	if !d.Legacy && m.Template == nil && lacksImage(m.Email) {
		m.warn("html refers to a cid: image that is not among the attachments")
	}
	if !d.Legacy && maillink.Relative(m.HTML) != nil {
		m.warn("html has a relative link or image, which leads nowhere in a mail")
	}
	if ignored := members.Email.Ignored(d.Payload); ignored != "" && !d.Legacy {
		m.warn(ignored)
	}
}

// lacksImage reports whether an attribute or a CSS url() in the HTML has a cid: URL that matches no attachment.
func lacksImage(e Email) bool {
	html := e.HTML
	for {
		before, rest, found := strings.Cut(html, "cid:")
		if !found {
			return false
		}
		html = rest

		startsURL := before != "" && strings.Contains(`"'=(`, before[len(before)-1:])
		if !startsURL {
			continue
		}

		end := strings.IndexAny(rest, "\"')> \t\r\n")
		if end < 0 {
			return false
		}

		id, _ := url.PathUnescape(rest[:end])
		if !slices.ContainsFunc(e.Attachments, func(a Attachment) bool { return a.ContentID == id }) {
			return true
		}
	}
}

func (m *OutgoingEmail) warn(text string) {
	if m.Warning != "" {
		m.Warning += "; "
	}
	m.Warning += text
}
