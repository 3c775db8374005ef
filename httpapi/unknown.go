package httpapi

import (
	"regexp"
	"slices"
	"strings"

	"github.com/notifyq/notifyq/internal/base/suggest"
)

// identifier matches the unknown names that errors repeat. Other names, such as addresses, could be personal data.
var identifier = regexp.MustCompile(`^[A-Za-z_$][A-Za-z0-9_ -]{0,31}$`)

// synonyms maps the names that other APIs use to ours. The keys are folded.
var synonyms = map[string]string{
	"to": "recipient", "email": "recipient", "phone": "recipient", "address": "recipient",
	"id": "idempotencyKey", "key": "idempotencyKey",
	"body": "payload", "data": "payload", "message": "payload", "content": "payload",
	"scheduledat": "sendAt", "runat": "sendAt", "delay": "delaySeconds", "expires": "expiresAt", "ttl": "expiresAt",
	"attempts": "maxAttempts", "retries": "maxAttempts", "maxretries": "maxAttempts",
	"tz": "timeZone", "after": "afterSeconds", "window": "windowSeconds",
	"type": "channel", "state": "status", "items": "notifications", "messages": "notifications",
}

// unknownRule describes an unknown name. kind is field or parameter.
func unknownRule(kind, name string, known []string) string {
	if !identifier.MatchString(name) {
		return "must not contain unknown " + kind + "s" + didYouMean(name, known)
	}
	return "must not contain the unknown " + kind + ` "` + name + `"` + didYouMean(name, known)
}

// didYouMean suggests the known name that was most likely intended, if there is one.
func didYouMean(name string, known []string) string {
	name = strings.ToLower(strings.NewReplacer("_", "", "-", "", " ", "").Replace(name[:min(len(name), 64)]))
	best, least := synonyms[name], min(2, len(name)/3)+1
	for _, k := range known {
		if distance := suggest.Distance(name, strings.ToLower(k)); distance < least {
			best, least = k, distance
		}
	}
	if best == "" || !slices.Contains(known, best) {
		return ""
	}
	return "; did you mean " + best + "?"
}
