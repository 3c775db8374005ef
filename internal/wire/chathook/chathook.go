// Package chathook reads the incoming webhook of a chat from a payload's member "subscription", which is then {"url": …}.
// A browser's subscription has no such member.
package chathook

import (
	"net/url"
	"slices"
	"strings"
	"unicode"

	"github.com/notifyq/notifyq/internal/wire/strictjson"
)

// Member is the payload's object that is merged into the request.
const Member = "chatwebhook"

// Subscription returns the subscription for a webhook.
func Subscription(hookURL string) []byte {
	return slices.Concat([]byte(`{"url":`), strictjson.Quote(hookURL), []byte(`}`))
}

// URL returns the webhook of a subscription, or "" for any other input. The URL is a secret.
func URL(subscription []byte) string {
	if len(subscription) == 0 || !strictjson.Valid(subscription) {
		return ""
	}

	value := strictjson.Member(subscription, "url")
	if value == nil || value[0] != '"' || strictjson.Member(subscription, "keys") != nil {
		return ""
	}

	return strings.TrimFunc(string(strictjson.Unquote(value)), isInvisible)
}

// isInvisible selects what people copy along with a URL without seeing it.
func isInvisible(r rune) bool {
	return unicode.IsSpace(r) || strings.ContainsRune("\u200b\u200e\u200f\u2060\ufeff", r)
}

// Service is a chat with its own format or limits.
type Service int

// The services. Any other gets Slack's format, which most chats accept.
const (
	Other Service = iota
	Discord
	Slack
	Teams
)

var services = map[string]Service{
	"discord.com":           Discord,
	"discordapp.com":        Discord,
	"hooks.slack.com":       Slack,
	"hooks.slack-gov.com":   Slack,
	"logic.azure.com":       Teams,
	"api.powerplatform.com": Teams,

	// The clouds for the US government and for China.
	"logic.azure.us":                               Teams,
	"api.gov.powerplatform.microsoft.us":           Teams,
	"api.high.powerplatform.microsoft.us":          Teams,
	"api.appsplatform.us":                          Teams,
	"api.powerplatform.partner.microsoftonline.cn": Teams,
}

// OfHost returns the service that owns a host, so that nobody else can point it at a private address.
func OfHost(host string) Service {
	domain := strings.ToLower(strings.TrimSuffix(host, "."))
	for domain != "" {
		if service := services[domain]; service != Other {
			return service
		}
		_, domain, _ = strings.Cut(domain, ".")
	}
	return Other
}

// Of returns the service whose format a webhook takes.
func Of(hookURL string) Service {
	u, err := url.Parse(hookURL)
	if err != nil {
		return Other
	}
	return OfHost(u.Hostname())
}
