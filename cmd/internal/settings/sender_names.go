package settings

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/notifyq/notifyq"
)

// SenderName returns the name that a tenant's preference and unsubscribe pages show, or "".
func (s Settings) SenderName(_ context.Context, tenant string) string {
	if name, ok := s.SenderNames[tenant]; ok {
		return name
	}
	return s.SenderNames[""]
}

// senderNames reads entries of the form [TENANT=]NAME. The value lists customers, so it is not shown.
func senderNames(into *map[string]string) value {
	const maxEntries, maxNameBytes = 10_000, 200
	forbidden := func(r rune) bool { return r == '<' || r == '>' || unicode.In(r, unicode.Cc, unicode.Bidi_Control) }
	return value{"such as Tracker;acme=Acme Support", func(given string) error {
		names := map[string]string{}
		for _, entry := range strings.FieldsFunc(given, func(r rune) bool { return r == ';' || r == '\n' }) {
			tenant, name, named := strings.Cut(entry, "=")
			if !named {
				tenant = ""
				name = entry
			}

			switch tenant, name = strings.TrimSpace(tenant), strings.TrimSpace(name); {
			case !named && name == "":
				continue
			case name == "" || len(name) > maxNameBytes || !utf8.ValidString(name) || strings.ContainsFunc(name, forbidden):
				return fmt.Errorf("must have names of 1 to %d bytes of printable text, without < or >", maxNameBytes)
			case strings.Contains(tenant, ",") || strings.HasSuffix(name, ","):
				return errors.New("must separate its entries with semicolons")
			case len(tenant) > notifyq.MaxTenantBytes:
				return fmt.Errorf("must have tenants of at most %d bytes", notifyq.MaxTenantBytes)
			case names[tenant] != "":
				return errors.New("must have at most one name for each tenant, and one without a tenant")
			case len(names) == maxEntries:
				return fmt.Errorf("must have at most %d entries", maxEntries)
			}

			names[tenant] = name
		}

		*into = names
		return nil
	}, func() string {
		if len(*into) == 0 {
			return ""
		}
		return "(set)"
	}}
}
