package webpush

import (
	"slices"
	"strings"
)

// browserDomains belong to the browser vendors, so a subscriber cannot point them at a private address.
var browserDomains = append([]string{".push.services.mozilla.com", ".push.apple.com", ".notify.windows.com"}, googleDomains...)

// googleDomains are those of Chrome's stable channel, and of its other channels and Chromium.
var googleDomains = []string{".fcm.googleapis.com", ".jmt17.google.com"}

func inDomains(host string, domains []string) bool {
	host = "." + strings.ToLower(host)
	return slices.ContainsFunc(domains, func(domain string) bool { return strings.HasSuffix(host, domain) })
}
