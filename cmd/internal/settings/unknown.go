package settings

import (
	"fmt"
	"regexp"
	"slices"
	"strings"

	"github.com/notifyq/notifyq/cmd/internal/vendors"
	"github.com/notifyq/notifyq/internal/base/suggest"
)

const (
	// maxDistance is the largest edit distance that counts as a typo.
	maxDistance = 2
	// minLength keeps HOME from being taken for HOST.
	minLength = 8
	// maxWarnings is enough to see that something is wrong.
	maxWarnings = 10
	// maxNameBytes bounds the names that appear in warnings.
	maxNameBytes = 100
)

// prefixes are unlikely to be used by other programs.
var prefixes = []string{"WORKER_", "WEBHOOK_", "RATE_LIMIT_", "MOCK_", "REPORTS_"}

// providerLimit matches a per-provider limit, and captures the channel's setting.
var providerLimit = regexp.MustCompile(`^(PROVIDER_[A-Z0-9]+)_\w+_(?:TIMEOUT_MS|CONCURRENCY|RATE_PER_SECOND|RATE_SHARED)$`)

// unknownVariables returns warnings for environment variables that look like mistyped settings. It suggests only names
// in rows, which excludes unused vendors.
func unknownVariables(given map[string]string, rows []setting) []string {
	known := make(map[string]bool, len(rows))
	for i := range rows {
		known[rows[i].name], known[rows[i].name+fileSuffix] = true, rows[i].secret
	}
	for _, row := range vendorRows(vendors.Values{}, everyVendor) {
		known[row.name], known[row.name+fileSuffix] = true, row.secret
	}
	unserved := make(map[string]bool)
	for _, channel := range builtIn { // another worker may serve it
		name := channelSetting(channel)
		unserved[name] = !known[name]
		for _, row := range ownRows(name, &Own{}) {
			known[row.name], known[row.name+fileSuffix] = true, row.secret
		}
	}
	var found []string
	for name := range given {
		if known[name] || len(name) > maxNameBytes || byKubernetes(name) || strings.HasPrefix(name, "AWS_") {
			continue
		}
		base, isFile := strings.CutSuffix(name, fileSuffix)
		meant := nearest(base, rows)
		if isFile && known[meant+fileSuffix] {
			meant += fileSuffix
		}
		switch limit := providerLimit.FindStringSubmatch(name); {
		case limit != nil && unserved[limit[1]]:
		case meant != "":
			found = append(found, fmt.Sprintf("unknown environment variable %s; did you mean %s?", name, meant))
		case limit != nil && known[limit[1]]:
			found = append(found, "unknown environment variable "+name+"; per-provider limits apply only to the providers of a channel that has several")
		case strings.HasPrefix(name, "PROVIDER_"):
			found = append(found, "unknown environment variable "+name+"; per-channel settings apply only to channels listed in CHANNELS")
		case slices.ContainsFunc(prefixes, func(p string) bool { return strings.HasPrefix(name, p) }):
			found = append(found, "unknown environment variable "+name)
		}
	}
	slices.Sort(found)
	return found[:min(len(found), maxWarnings)]
}

// byKubernetes reports whether name looks like a Kubernetes service variable, such as WORKER_SERVICE_HOST.
func byKubernetes(name string) bool {
	return strings.Contains(name, "_SERVICE_") || strings.HasSuffix(name, "_PORT") || strings.Contains(name, "_PORT_")
}

func nearest(name string, rows []setting) (found string) {
	least := maxDistance + 1
	for i := range rows {
		known := rows[i].name
		if min(len(name), len(known)) < minLength {
			continue
		}
		if d := suggest.Distance(strings.ToUpper(name), known); d < least {
			least, found = d, known
		}
	}
	return found
}
