package settings

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/notifyq/notifyq/message"
)

const sendersForm = "such as shop.example,billing@pay.example;acme=acme.example"

// senders reads EMAIL_SENDERS. The value contains tenants' addresses, so it is not shown.
func senders(into **message.Senders) value {
	return value{sendersForm, func(text string) (err error) {
		*into, err = parseSenders(text)
		return err
	}, func() string {
		if *into == nil {
			return ""
		}
		return "(set)"
	}}
}

// parseSenders reads lists of the form [TENANT=]ENTRY,ENTRY that are separated by semicolons or line breaks.
func parseSenders(text string) (*message.Senders, error) {
	lists := map[string][]string{}
	text = strings.TrimPrefix(text, "\ufeff")
	for i, list := range strings.FieldsFunc(text, func(r rune) bool { return r == ';' || r == '\n' || r == '\r' }) {
		tenant, entries, named := strings.Cut(list, "=")
		if !named {
			tenant, entries = "", list
		}
		if strings.Contains(tenant, ",") || strings.Contains(entries, "=") {
			return nil, errors.New("must separate the tenants' lists with semicolons, " + sendersForm)
		}
		allowed := strings.Split(entries, ",")
		allowed = slices.DeleteFunc(allowed, func(entry string) bool { return strings.TrimSpace(entry) == "" })
		if _, err := message.NewSenders(map[string][]string{"": allowed}); err != nil {
			return nil, fmt.Errorf("has an entry in list %d that is not an email address or a domain", i+1)
		}
		if tenant = strings.TrimSpace(tenant); named || len(allowed) > 0 {
			lists[tenant] = append(lists[tenant], allowed...)
		}
	}
	return message.NewSenders(lists)
}
