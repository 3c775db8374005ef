package webhooks

// This file checks an endpoint's name and settings.

import (
	"cmp"
	"encoding/base64"
	"maps"
	"net/url"
	"strings"
	"unicode"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/base/secret"
	"github.com/notifyq/notifyq/internal/wire/eventheader"
	"github.com/notifyq/notifyq/notifyqtype"
)

const (
	maxEndpointNameBytes = 128
	maxEndpointURLBytes  = 2048
	maxSecretBytes       = 1024
)

// checkEndpointName refuses the names that cannot identify an endpoint in a path.
func checkEndpointName(name string) error {
	if err := action.CheckName("Name", name, maxEndpointNameBytes); err != nil {
		return err
	}

	switch {
	case uuid.Validate(name) == nil:
		return action.Invalid("Name", "must not be a UUID")
	case strings.TrimSpace(name) != name:
		return action.Invalid("Name", "must not start or end with a space")
	case strings.ContainsAny(name, `/\`): // proxies decode or refuse %2F and %5C
		return action.Invalid("Name", "must not contain a slash or a backslash")
	case name == "." || name == "..":
		return action.Invalid("Name", "must not be . or ..")
	}
	return nil
}

// parseSettings checks the settings that are set, except the filter. It turns a login in the URL into a header.
func parseSettings(c *action.Client, s notifyqtype.WebhookSettings) (notifyqtype.WebhookSettings, error) {
	if err := cmp.Or(checkSecret(s.Secret), CheckBody("Body", s.Body)); err != nil {
		return s, err
	}

	if s.URL != "" {
		var err error
		s.URL, s.Headers, err = parseURL(c, s.URL, s.Headers)
		if err != nil {
			return s, err
		}
	}

	if len(s.Headers) == 0 {
		return s, nil
	}
	return s, cmp.Or(checkConfigured(c), action.InvalidIf("Headers", eventheader.CheckEndpoint(s.Headers)))
}

// checkSecret refuses surrounding spaces. They may come from copying or be part of the key, so neither keeping nor trimming is safe.
func checkSecret(text string) error {
	if secret.Trim(text) != text {
		return action.Invalid("Secret", "must not start or end with white space or a byte order mark")
	}
	return action.CheckText("Secret", text, maxSecretBytes)
}

// CheckBody refuses an unknown format. An empty one stands for the default.
func CheckBody(field string, body notifyqtype.WebhookBody) error {
	if body != "" && body != notifyqtype.WebhookBodyEnvelope && body != notifyqtype.WebhookBodyData {
		return action.Invalid(field, "must be envelope or data")
	}
	return nil
}

// parseURL returns an allowed URL without its login, and the headers with that login. It does not modify headers.
func parseURL(c *action.Client, text string, headers map[string]string) (string, map[string]string, error) {
	if err := cmp.Or(checkConfigured(c), action.CheckName("URL", text, maxEndpointURLBytes)); err != nil {
		return "", nil, err
	}
	if strings.ContainsFunc(text, unicode.IsSpace) {
		return "", nil, action.Invalid("URL", "must not contain spaces")
	}

	u, err := url.Parse(text)
	if err != nil { // the parser's own error quotes the URL
		return "", nil, action.Invalid("URL", "is malformed")
	}

	if u.User != nil {
		headers, err = withLogin(headers, u.User)
		if err != nil {
			return "", nil, err
		}

		u.User = nil
		text = u.String()
	}

	return text, headers, c.CheckWebhookURL(text)
}

func withLogin(headers map[string]string, login *url.Userinfo) (map[string]string, error) {
	if _, given := eventheader.Get(headers, eventheader.Authorization); given {
		return nil, action.Invalid("URL", "must not contain a login if the headers have Authorization")
	}
	if strings.Contains(login.Username(), ":") {
		return nil, action.Invalid("URL", "must not have a colon in its username")
	}

	password, _ := login.Password()
	all := map[string]string{
		eventheader.Authorization: "Basic " + base64.StdEncoding.EncodeToString([]byte(login.Username()+":"+password)),
	}
	maps.Copy(all, headers)
	return all, nil
}
