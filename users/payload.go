package users

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"net/url"
	"slices"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/content"
	"github.com/notifyq/notifyq/internal/wire/size"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
	"github.com/notifyq/notifyq/templates"
)

const (
	// A string of minSharedBytes is stored once if minSharers users get it. A payload may have 50 references.
	minSharers     = 10
	minSharedBytes = 1024
	maxShared      = 40
)

// payloads builds the payloads and inbox items of one notice.
type payloads struct {
	notice *Notice
	set    *templates.Set                    // nil for plain payloads
	share  func(text string) (string, error) // stores a content and returns its ID; nil if nothing is shared

	shapes map[shapeKey]shape
}

type shapeKey struct {
	channel notifyq.Channel
	locale  string
	digest  bool
}

// A shape is the part of a payload that users have in common.
type shape struct {
	extra    []byte // an object
	template []byte // the value of content.TemplateMember, without the user; nil for a plain payload
	size     int    // before sharing
}

// of returns the payload of a job, and about its size with shared strings.
func (p *payloads) of(u *User, to *contact, digest *notifyq.Digest) (payload []byte, expanded int, err error) {
	s, err := p.shape(u, to.channel, digest)
	if err != nil {
		return nil, 0, err
	}
	payload = s.payload(u)
	if to.subscription != "" {
		payload = strictjson.WithMember(payload, "subscription", []byte(to.subscription))
	}
	return payload, max(len(payload), s.size), nil
}

func (s shape) payload(u *User) []byte {
	if s.template == nil {
		return s.extra
	}
	return content.WithTemplate(s.extra, s.template, u.ID, u.Name)
}

// shape builds and checks a shape on its first use.
func (p *payloads) shape(u *User, channel notifyq.Channel, digest *notifyq.Digest) (s shape, err error) {
	key := shapeKey{channel, u.Locale, digest != nil}
	if s, ok := p.shapes[key]; ok {
		return s, nil
	}
	if s.extra = p.extra(channel); p.set == nil && s.extra == nil {
		return s, invalid(fmt.Sprintf("Extra[%s]", channel), "is required, because the category has this channel and there are no templates")
	}
	if p.set != nil {
		if s.extra == nil {
			s.extra = []byte(`{}`)
		}
		s.template = p.template(u, "data", p.notice.Data)
		if !content.HasReference(s.template) { // the client's validators check it after expanding them
			_, err = p.render(u, channel, s, digest)
		}
	}
	s.size = len(s.extra) + len(s.template)
	if err == nil && p.share != nil && digest == nil && s.size > minSharedBytes && !content.HasReference(s.payload(u)) {
		// As one string, the variables are shared even if each of them is short.
		if text := quote(string(p.notice.Data)); s.template != nil && len(text) >= minSharedBytes && len(text) <= maxDataBytes {
			s.template = p.template(u, "dataJSON", text)
		}
		left := maxShared
		if s.template, err = p.shared(s.template, &left); err == nil {
			s.extra, err = p.shared(s.extra, &left)
		}
	}
	if p.shapes == nil {
		p.shapes = map[shapeKey]shape{}
	}
	p.shapes[key] = s
	return s, err
}

func (p *payloads) template(u *User, member string, variables []byte) []byte {
	return fmt.Appendf(nil, `{"name":%s,"locale":%s,%q:%s}`, quote(p.notice.Template), quote(u.Locale), member, variables)
}

func (p *payloads) render(u *User, channel notifyq.Channel, s shape, digest *notifyq.Digest) ([]byte, error) {
	rendered, err := p.set.Render(notifyq.Notification{
		Channel: channel, Payload: s.payload(u), TimeZone: u.TimeZone, Digest: digest, Sensitive: p.notice.Sensitive,
	})
	return rendered, renamed("Template", err)
}

// extra returns the entry of Notice.Extra for a channel, or else for the nearest channel that covers it.
func (p *payloads) extra(channel notifyq.Channel) []byte {
	for {
		if extra, ok := p.notice.Extra[channel]; ok {
			return bytes.TrimSpace(extra)
		}
		dot := strings.LastIndexByte(string(channel), '.')
		if dot < 0 {
			return nil
		}
		channel = channel[:dot]
	}
}

// shared returns valid JSON with references in place of its long strings, of which it may use up *left.
func (p *payloads) shared(value []byte, left *int) (out []byte, err error) {
	if len(value) < minSharedBytes || *left == 0 {
		return value, nil
	}
	switch value[0] {
	case '"':
		*left--
		id, err := p.share(string(strictjson.Unquote(value)))
		return fmt.Appendf(nil, `{"$contentRef":%q}`, id), err
	case '{':
		out = []byte(`{}`)
		for name, member := range strictjson.Members(value) {
			if member, err = p.shared(member, left); err != nil {
				return nil, err
			}
			out = strictjson.AppendMember(out, name, member)
		}
		return out, nil
	case '[':
		var elements [][]byte
		for _, element := range strictjson.Elements(value) {
			if element, err = p.shared(element, left); err != nil {
				return nil, err
			}
			elements = append(elements, element)
		}
		return slices.Concat([]byte("["), bytes.Join(elements, []byte(",")), []byte("]")), nil
	}
	return value, nil
}

// item returns the content of a user's inbox item.
func (p *payloads) item(u *User) ([]byte, error) {
	s, err := p.shape(u, Inbox, nil)
	item, field := s.extra, "Extra[INBOX]"
	if err == nil && p.set != nil {
		item, err = p.render(u, Inbox, s, nil)
		field = "Template"
	}
	if broken, ok := errors.AsType[*notifyq.InvalidError](err); ok && content.HasReference(p.notice.Data) {
		return nil, invalid(broken.Field, broken.Rule+"; an inbox item cannot show a content reference")
	}
	if err != nil {
		return nil, err
	}
	// Only these members are stored, so that the inbox shows what was checked.
	var parts struct {
		Title string `json:"title,omitempty"`
		Body  string `json:"body,omitempty"`
		URL   string `json:"url,omitempty"`
	}
	if json.Unmarshal(item, &parts) != nil || parts.Title+parts.Body == "" {
		return nil, invalid(field, "must give the inbox item a title or a body, as strings")
	}
	item, _ = json.Marshal(parts) // strings cannot fail
	broken := size.Check(size.Inbox, item)
	switch link, err := url.Parse(parts.URL); {
	case len(broken) > 0:
		return nil, invalid(field, broken[0].Rule)
	case err != nil || link.Scheme == "javascript" || link.Scheme == "vbscript" || link.Scheme == "data":
		return nil, invalid(field, "must give the inbox item a valid url that runs no script")
	}
	return item, nil
}

func quote(text string) []byte {
	quoted, _ := json.Marshal(text) // a string cannot fail
	return quoted
}
