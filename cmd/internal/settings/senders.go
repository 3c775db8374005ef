package settings

import (
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"

	secrets "github.com/notifyq/notifyq/internal/base/secret"
	"github.com/notifyq/notifyq/internal/base/unicode15"
	"github.com/notifyq/notifyq/message"
)

const sendersForm = "such as shop.example,billing@pay.example;acme=acme.example"

// senders reads EMAIL_SENDERS. The value contains tenants' addresses, so it is not shown.
func senders(into **message.Senders) value {
	return value{
		form: sendersForm,
		read: func(text string) (err error) {
			*into, err = parseSenders(text)
			return err
		},
		show: func() string {
			if *into == nil {
				return ""
			}
			return "(set)"
		},
	}
}

// wrappedList matches a tenant's list that appears to continue on the next line, whose entries would otherwise apply to
// jobs without a tenant.
var wrappedList = regexp.MustCompile(`=([^;\r\n]*,)?[ \t]*[\r\n]\s*[^=;\s][^=;\r\n]*([;\r\n]|$)`)

func parseSenders(text string) (*message.Senders, error) {
	lists, err := splitSenders(text)
	if err != nil {
		return nil, err
	}
	return message.NewSenders(lists)
}

// canonicalSenders returns the same text for lists that differ only in order, case or spacing.
func canonicalSenders(text string) string {
	lists, _ := splitSenders(text) // parseSenders reports errors
	if len(lists) == 0 {
		return ""
	}

	for tenant, entries := range lists {
		for i, entry := range entries {
			entry = strings.ToLower(strings.TrimSpace(entry))
			entry = strings.TrimPrefix(entry, "*@")
			entries[i] = strings.TrimPrefix(entry, "@")
		}
		lists[tenant] = slices.Compact(slices.Sorted(slices.Values(entries)))
	}

	return string(unicode15.Appendf(nil, "%q", lists))
}

// splitSenders reads lists of the form [TENANT=]ENTRY,ENTRY that are separated by semicolons or line breaks.
func splitSenders(text string) (map[string][]string, error) {
	lists := map[string][]string{}
	text = secrets.Clean(text)
	if wrappedList.MatchString(text) {
		return nil, errors.New("must have each tenant's list on one line, or repeat TENANT= on every line")
	}

	for i, list := range strings.FieldsFunc(text, func(r rune) bool { return r == ';' || r == '\n' || r == '\r' }) {
		tenant, entries, named := strings.Cut(list, "=")
		if !named {
			tenant = ""
			entries = list
		}

		if strings.Contains(tenant, ",") || strings.Contains(entries, "=") {
			return nil, errors.New("must separate the tenants' lists with semicolons, " + sendersForm)
		}

		allowed := strings.Split(secrets.Clean(entries), ",")
		allowed = slices.DeleteFunc(allowed, func(entry string) bool { return strings.TrimSpace(entry) == "" })
		if _, err := message.NewSenders(map[string][]string{"": allowed}); err != nil {
			return nil, fmt.Errorf("has an entry in list %d that is not an email address or a domain", i+1)
		}

		tenant = secrets.Clean(tenant)
		if named || len(allowed) > 0 {
			lists[tenant] = append(lists[tenant], allowed...)
		}
	}

	return lists, nil
}
