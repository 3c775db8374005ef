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

func parseMessage(raw json.RawMessage) (message, error) {
	given := map[string]json.RawMessage{}
	err := payload.EachMember(raw, func(name string, value json.RawMessage) error {
		given[name] = value
		return nil
	})
	if err != nil {
		return message{}, err
	}

	webhookURL := chathook.URL(given["subscription"])
	if webhookURL == "" {
		return message{}, payload.Invalid("subscription", `must have the webhook's URL, as in {"url":"https://…"}`)
	}
	if _, rule := httpclient.Anywhere.SecureTarget(webhookURL); rule != "" {
		return message{}, payload.Invalid("subscription.url", rule)
	}
	service := chathook.Of(webhookURL)

	var text string
	if !members.IsEmpty(given["text"]) || !members.IsEmpty(given["body"]) {
		text, err = sms.Parse(raw, size.SlackCharacters)
		if err != nil {
			return message{}, err
		}
	}

	// The payload's "slack" member overrides the default body, and its "chatwebhook" member overrides both.
	body := bodyOf(service, text)
	if service == chathook.Slack || service == chathook.Other {
		if err := payload.Merge(body, "slack", given["slack"]); err != nil {
			return message{}, err
		}
	}
	if err := payload.Merge(body, chathook.Member, given[chathook.Member]); err != nil {
		return message{}, err
	}
	if len(body) == 0 {
		return message{}, payload.Invalid("text", "or "+chathook.Member+" is required")
	}

	// Discord has no escape for a mention, so they are off by default.
	if service == chathook.Discord && body["allowed_mentions"] == nil {
		body["allowed_mentions"] = object{"parse": []string{}}
	}

	return message{url: webhookURL, service: service, body: body}, nil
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
		attachment := object{"contentType": "application/vnd.microsoft.card.adaptive", "content": card}
		return object{"type": "message", "attachments": []object{attachment}}
	}

	return object{"text": text}
}

func (m message) buildRequest(ctx context.Context, target *url.URL) (*http.Request, error) {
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
