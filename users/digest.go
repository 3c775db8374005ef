package users

// This file has what a worker does for a digest that its user has chosen. Package templates joins the items.

import (
	"bytes"
	"context"
	"embed"
	"errors"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/sample"
	"github.com/notifyq/notifyq/internal/policy/digest"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/wire/content"
	"github.com/notifyq/notifyq/internal/wire/size"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
	"github.com/notifyq/notifyq/templates"
)

// plainTemplates returns a set with only the built-in formats of a digest.
var plainTemplates = sync.OnceValue(func() *sample.Source {
	set, _ := templates.New(templates.Config{FS: embed.FS{}, Reload: true}) // with Reload, an empty directory is no error
	return sample.SourceOf(set)
})

// markChosen makes templates join the items of a chosen digest in full, also if the application's hook calls them.
func (h *hooks) markChosen(ctx context.Context, d *notifyq.Delivery) {
	if d.DigestKey != store.ChosenDigestKey || len(d.Items) == 0 {
		return
	}

	choice := &content.Choice{
		Title:   h.cache.Load().all[h.declaredName(d.Category)].Title,
		Summary: d.Payload,
	}
	for _, item := range d.Items {
		choice.Items = append(choice.Items, item.ID)
	}
	content.SetChoice(ctx, choice)
}

// joinPlainItems replaces the default summary of a chosen digest, for an application without templates. It keeps the members that
// the application's hook has set, and does nothing if that has written the message.
func joinPlainItems(ctx context.Context, d *notifyq.Delivery) error {
	choice := content.ChoiceOf(ctx)
	if choice == nil || len(d.Items) == 0 || !strictjson.Valid(d.Payload) || digest.HasTemplates(d.Payload) {
		return nil
	}

	before := membersOf(choice.Summary)
	after := membersOf(d.Payload)
	if !strings.Contains(after.text("text"), before.text("text")) || after["html"] != nil {
		return nil
	}

	summary, err := summaryOf(d)
	if err != nil {
		return err
	}
	if digest.HasTemplates(summary) { // the hook has rendered them
		return nil
	}

	joined, _, err := sample.Display(plainTemplates(), &sample.Job{
		Channel:     string(d.Channel),
		Link:        d.UnsubscribeURL,
		DigestKey:   d.DigestKey,
		IsDigest:    true,
		Payload:     summary,
		ChosenTitle: &choice.Title,
	})
	if err != nil {
		return err
	}

	joined = membersOf(joined).withChanges(before, after).encode()
	hasGrown := len(d.Items) > 1 && !bytes.Equal(d.Payload, choice.Summary)
	if hasGrown && len(size.Check(limitsOf(d.Channel, after["subscription"]), joined)) > 0 {
		half := len(choice.Items) / 2
		return &content.SplitError{Parts: [][]uuid.UUID{choice.Items[:half], choice.Items[half:]}, Cause: errNoRoom}
	}

	d.Payload = joined
	return nil
}

var errNoRoom = errors.New("the digest has no room for the text that the hook adds")

// An object has the members of a valid JSON object.
type object map[string][]byte

func membersOf(payload []byte) object { return maps.Collect(strictjson.Members(payload)) }

func (o object) hasObject(name string) bool { return bytes.HasPrefix(o[name], []byte("{")) }

// text returns "" unless the member is a string.
func (o object) text(name string) string {
	if !bytes.HasPrefix(o[name], []byte(`"`)) {
		return ""
	}
	return string(strictjson.Unquote(o[name]))
}

// withChanges repeats in o what a hook did to the default summary, such as adding a sender or a prefix for the subject.
func (o object) withChanges(before, after object) object {
	for name, value := range after {
		if name == "digest" && before != nil || bytes.Equal(value, before[name]) {
			continue
		}

		if before[name] == nil && o.hasObject(name) && after.hasObject(name) { // the hook has not seen the items' data
			o[name] = membersOf(o[name]).withChanges(nil, membersOf(value)).encode()
			continue
		}

		old := before.text(name)
		prefix, suffix, kept := strings.Cut(after.text(name), old)
		if old == "" || !kept {
			o[name] = value
			continue
		}

		if name == "text" && o[name] == nil {
			name = "body" // its alias
		}
		if o.text(name) != "" { // it stays encoded, because its spelling can hide an unsubscribe placeholder
			start := strictjson.Quote(prefix)
			o[name] = slices.Concat(start[:len(start)-1], o[name][1:len(o[name])-1], strictjson.Quote(suffix)[1:])
		}
	}
	return o
}

func (o object) encode() []byte {
	payload := []byte(`{}`)
	for _, name := range slices.Sorted(maps.Keys(o)) {
		payload = strictjson.AppendMember(payload, name, o[name])
	}
	return payload
}
