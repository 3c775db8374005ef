package users

// This file has what a worker does for a digest that its user has chosen. Package templates joins the items.

import (
	"bytes"
	"context"
	"embed"
	"encoding/json"
	"errors"
	"strings"
	"sync"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/templateaccess"
	"github.com/notifyq/notifyq/internal/policy/digest"
	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/wire/content"
	"github.com/notifyq/notifyq/internal/wire/size"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
	"github.com/notifyq/notifyq/templates"
)

// plainTemplates returns a set with only the built-in formats of a digest.
var plainTemplates = sync.OnceValue(func() *templateaccess.Source {
	set, _ := templates.New(templates.Config{FS: embed.FS{}, Reload: true}) // with Reload, an empty directory is no error
	return templateaccess.SourceOf(set)
})

// beginChosen makes templates join the items of a chosen digest in full, also if the application's hook calls them. Without
// templates, it joins them now, so that the hook can change the digest like any other message.
func (h *hooks) beginChosen(ctx context.Context, delivery *notifyq.Delivery) {
	if delivery.DigestKey != store.ChosenDigestKey || len(delivery.Items) == 0 {
		return
	}

	category := h.cache.Load().all[h.declaredName(delivery.Category)]
	choice := &content.Choice{Title: category.Title}
	for _, item := range delivery.Items {
		choice.Items = append(choice.Items, item.ID)
	}
	content.SetChoice(ctx, choice)

	if h.client.cfg.Templates == nil && !digest.HasTemplates(delivery.Payload) {
		choice.JoinErr = joinPlainItems(delivery, choice.Title)
		choice.Plain = delivery.Payload
		if choice.JoinErr != nil {
			delivery.Payload = markSummary(delivery.Payload)
		}
	}
}

// summaryMark starts the text of a summary that must not be sent, and so reveals a hook that has rewritten that text. Digits
// survive escaping, transliteration and a change of case.
const summaryMark = "7305918246"

func markSummary(summary []byte) []byte {
	marked := map[string]json.RawMessage{}
	for name, value := range strictjson.Members(summary) {
		marked[name] = value
		if name == "text" && value[0] == '"' {
			marked[name] = append([]byte(`"`+summaryMark), value[1:]...)
		}
	}

	encoded, _ := json.Marshal(marked) // the members are valid
	return encoded
}

// joinPlainItems leaves delivery unchanged if it fails.
func joinPlainItems(delivery *notifyq.Delivery, title string) error {
	summary, err := summaryOf(delivery)
	if err != nil {
		return err
	}

	joined, _, err := templateaccess.Display(plainTemplates(), &templateaccess.Job{
		Channel:     string(delivery.Channel),
		Link:        delivery.UnsubscribeURL,
		DigestKey:   delivery.DigestKey,
		IsDigest:    true,
		Payload:     summary,
		ChosenTitle: &title,
	})
	if err != nil {
		return err
	}

	delivery.Payload = joined
	return nil
}

var errNoRoom = errors.New("the digest has no room for the text that the hook adds")

// finishChosen has a digest of plain items split if it needs several messages. That waits until after the application's hook,
// which may write one message of its own instead.
func finishChosen(ctx context.Context, delivery *notifyq.Delivery) error {
	choice := content.ChoiceOf(ctx)
	if choice == nil || choice.Plain == nil || !isBasedOn(delivery.Payload, choice.Plain) {
		return nil
	}
	if choice.JoinErr != nil {
		return choice.JoinErr
	}

	if bytes.Equal(delivery.Payload, choice.Plain) {
		if len(delivery.Items) > 0 && len(delivery.Items) < len(choice.Items) { // the hook has omitted some
			return joinPlainItems(delivery, choice.Title)
		}
		return nil
	}

	limits := limitsOf(delivery.Channel, strictjson.Member(choice.Plain, "subscription"))
	half := len(choice.Items) / 2
	if half > 0 && len(size.Check(limits, delivery.Payload)) > 0 {
		return &content.SplitError{Parts: [][]uuid.UUID{choice.Items[:half], choice.Items[half:]}, Cause: errNoRoom}
	}
	return nil
}

// isBasedOn reports whether a hook has only changed a digest's payload. It then still has the items, the mark or the text.
func isBasedOn(payload, given []byte) bool {
	if !strictjson.Valid(payload) {
		return false
	}

	var before, after struct{ Text string }
	_ = json.Unmarshal(given, &before) // a member of another type stays empty
	_ = json.Unmarshal(payload, &after)

	hasItems := strictjson.Member(payload, "digest") != nil
	hasMark := bytes.Contains(payload, []byte(summaryMark))
	return hasItems || hasMark || strings.Contains(after.Text, before.Text)
}
