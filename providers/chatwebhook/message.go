package chatwebhook

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"strings"

	"github.com/notifyq/notifyq/internal/policy/members"
	"github.com/notifyq/notifyq/internal/wire/chathook"
	"github.com/notifyq/notifyq/internal/wire/httpclient"
	"github.com/notifyq/notifyq/internal/wire/size"
	"github.com/notifyq/notifyq/providers/internal/payload"
	"github.com/notifyq/notifyq/providers/internal/sms"
	"github.com/notifyq/notifyq/providers/internal/vendorapi"
)

type object = map[string]any

// message is a validated payload.
type message struct {
	url     string
	service chathook.Service
	body    object
}

func parse(raw json.RawMessage) (m message, err error) {
	given := map[string]json.RawMessage{}
	err = payload.EachMember(raw, func(name string, value json.RawMessage) error {
		given[name] = value
		return nil
	})
	if err != nil {
		return m, err
	}

	m.url = chathook.URL(given["subscription"])
	if m.url == "" {
		return m, payload.Invalid("subscription", `must have the webhook's URL, as in {"url":"https://…"}`)
	}

	if _, rule := httpclient.Anywhere.SecureTarget(m.url); rule != "" {
		return m, payload.Invalid("subscription.url", rule)
	}

	m.service = chathook.Of(m.url)
	text := ""
	if !members.IsEmpty(given["text"]) || !members.IsEmpty(given["body"]) {
		text, err = sms.Parse(raw, size.SlackCharacters)
		if err != nil {
			return m, err
		}
	}

	m.body = bodyOf(m.service, text)
	if m.service == chathook.Slack || m.service == chathook.Other {
		err = payload.Merge(m.body, "slack", given["slack"])
	}
	if err == nil {
		err = payload.Merge(m.body, chathook.Member, given[chathook.Member])
	}
	if err == nil && len(m.body) == 0 {
		err = payload.Invalid("text", "or "+chathook.Member+" is required")
	}
	if m.service == chathook.Discord && m.body["allowed_mentions"] == nil { // Discord has no escape for a mention
		m.body["allowed_mentions"] = object{"parse": []string{}}
	}

	return m, err
}

// bodyOf returns the request that shows a text, which may be empty.
func bodyOf(service chathook.Service, text string) object {
	switch {
	case text == "":
		return object{}
	case service == chathook.Discord:
		return object{"content": text}
	case service == chathook.Teams:
		card := object{
			"$schema": "http://adaptivecards.io/schemas/adaptive-card.json",
			"type":    "AdaptiveCard",
			"version": "1.4",
			"body":    []object{{"type": "TextBlock", "text": text, "wrap": true}},
		}
		return object{"type": "message", "attachments": []object{{"contentType": "application/vnd.microsoft.card.adaptive", "content": card}}}
	}

	return object{"text": text}
}

func (m message) request(ctx context.Context, target *url.URL) (*http.Request, error) {
	if m.service == chathook.Discord {
		// Other programs' instructions add these suffixes, with which Discord would expect another format.
		for _, suffix := range []string{"/", "/slack", "/github"} {
			target.Path = strings.TrimSuffix(target.Path, suffix)
		}

		target.RawPath = ""
		query := target.Query()
		query.Set("wait", "true") // otherwise Discord responds before it has saved the message

		if m.body["components"] != nil {
			query.Set("with_components", "true") // otherwise Discord drops link buttons
		}

		target.RawQuery = query.Encode()
	}

	return vendorapi.PostJSON(ctx, target.String(), m.body)
}
