package webhooks

// This file checks an endpoint's name and settings.

import (
	"cmp"
	"encoding/base64"
	"fmt"
	"maps"
	"net/url"
	"strings"
	"unicode"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/action"
	"github.com/notifyq/notifyq/internal/base/lazyregexp"
	"github.com/notifyq/notifyq/internal/base/secret"
	"github.com/notifyq/notifyq/internal/wire/eventheader"
	"github.com/notifyq/notifyq/internal/wire/signature"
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
	if err := cmp.Or(checkSecret(c, s.Secret), CheckBody("Body", s.Body)); err != nil {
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

// assignment matches a line of an environment file. The padding of base64 has nothing after it.
var assignment = lazyregexp.New(`^(export +)?([A-Z][A-Z0-9_]{2,}|[a-z][a-z_]{4,}) *(= *[^=]|: )`)

// checkSecret refuses what may have come from copying. It may also be part of the key, so neither keeping nor removing it is safe.
func checkSecret(c *action.Client, text string) error {
	isPrivateKey := strings.HasPrefix(text, "whsk_") || strings.HasPrefix(text, "-----BEGIN ")
	switch {
	case secret.Trim(text) != text:
		return action.Invalid("Secret", "must not start or end with white space or a byte order mark")
	case secret.Clean(text) != text:
		return action.Invalid("Secret", "must not have quotes around it")
	case assignment.MatchString(text) || strings.Index(text, signature.SecretPrefix) > 0:
		return action.Invalid("Secret", "must be only the secret, without NAME= or other text before it")
	case strings.HasPrefix(text, "whpk_"):
		return action.Invalid("Secret", "must not be a public Ed25519 key, which cannot sign")
	case isPrivateKey && !c.HasWebhookHook:
		return action.Invalid("Secret", "must not be an Ed25519 or other private key, because notifyq signs with HMAC; only the Go hook TenantWebhooks.Headers can use one")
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
	if err := cmp.Or(checkConfigured(c), checkVisible(text), action.CheckName("URL", text, maxEndpointURLBytes)); err != nil {
		return "", nil, err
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

// checkVisible refuses the characters that copying adds to a URL. The receiver would get them encoded, and answer 404.
func checkVisible(text string) error {
	for _, r := range text {
		if unicode.IsSpace(r) {
			return action.Invalid("URL", "must not contain spaces or line breaks; write a space as %20")
		}
		if unicode.In(r, unicode.Cf, unicode.Variation_Selector, unicode.Other_Default_Ignorable_Code_Point) {
			return action.Invalid("URL", fmt.Sprintf("must not contain the invisible character %U", r))
		}
	}
	return nil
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
