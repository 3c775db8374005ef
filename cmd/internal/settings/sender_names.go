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
	return value{
		form: "such as Tracker;acme=Acme Support",
		read: func(given string) error {
			names, err := parseSenderNames(given)
			if err != nil {
				return err
			}

			*into = names
			return nil
		},
		show: func() string {
			if len(*into) == 0 {
				return ""
			}
			return "(set)"
		},
	}
}

func parseSenderNames(given string) (map[string]string, error) {
	const (
		maxEntries   = 10_000
		maxNameBytes = 200
	)
	forbidden := func(r rune) bool { return r == '<' || r == '>' || unicode.In(r, unicode.Cc, unicode.Bidi_Control) }

	names := map[string]string{}
	for _, entry := range strings.FieldsFunc(given, func(r rune) bool { return r == ';' || r == '\n' }) {
		tenant, name, named := strings.Cut(entry, "=")
		if !named {
			tenant = ""
			name = entry
		}

		tenant = strings.TrimSpace(tenant)
		name = strings.TrimSpace(name)
		if !named && name == "" {
			continue
		}

		switch {
		case name == "" || len(name) > maxNameBytes || !utf8.ValidString(name) || strings.ContainsFunc(name, forbidden):
			return nil, fmt.Errorf("must have names of 1 to %d bytes of printable text, without < or >", maxNameBytes)
		case strings.Contains(tenant, ",") || strings.HasSuffix(name, ","):
			return nil, errors.New("must separate its entries with semicolons")
		case len(tenant) > notifyq.MaxTenantBytes:
			return nil, fmt.Errorf("must have tenants of at most %d bytes", notifyq.MaxTenantBytes)
		case names[tenant] != "":
			return nil, errors.New("must have at most one name for each tenant, and one without a tenant")
		case len(names) == maxEntries:
			return nil, fmt.Errorf("must have at most %d entries", maxEntries)
		}

		names[tenant] = name
	}

	return names, nil
}
