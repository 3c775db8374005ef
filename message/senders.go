package message

import (
	"encoding/json"
	"fmt"
	"maps"
	"strings"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/wire/mailaddr"
	"github.com/notifyq/notifyq/internal/wire/strictjson"
)

// Senders holds the allow-lists for [Email.From], by tenant. Set it in an email provider's Config. It is immutable, and
// a nil *Senders has no lists.
//
// If the job's tenant has a list, a listed sender is used and any other is refused. Without a list, the sender is used
// only if the job has no tenant and the address is in the configured sender's domain. Otherwise the email is sent from
// the configured sender, and the job gets a warning. [Senders.WithAnyName] keeps the name of the configured address.
type Senders struct {
	lists   map[string]map[string]bool // tenant → lower-case address or domain
	anyName bool
}

// WithAnyName returns lists with which a tenant's email can give the configured address any name, as in
// "Jon <noreply@shop.example>". A tenant that has a list still needs an entry for that address. s may be nil.
func (s *Senders) WithAnyName() *Senders {
	with := &Senders{anyName: true}
	if s != nil {
		with.lists = s.lists
	}
	return with
}

// NewSenders returns the given allow-lists. The key is the tenant, or "" for jobs without one. An entry is an address,
// such as "billing@shop.example", or a domain, such as "shop.example", which does not include its subdomains. Entries
// are case-insensitive. An empty list refuses every sender.
func NewSenders(lists map[string][]string) (*Senders, error) {
	s := &Senders{lists: map[string]map[string]bool{}}
	for tenant, entries := range lists {
		s.lists[tenant] = map[string]bool{}
		for i, entry := range entries {
			allowed, err := parseSenderEntry(entry)
			if err != nil {
				return nil, &notifyq.InvalidError{
					Field: fmt.Sprintf("Senders[%q][%d]", tenant, i),
					Rule:  "must be an email address or a domain",
				}
			}
			s.lists[tenant][strings.ToLower(allowed)] = true
		}
	}

	return s, nil
}

// With returns the allow-list of one tenant, extended by the list that notifyq.TenantSenders stores for it. The tenant has a
// list if it has either, even an empty one. Use the result only for that tenant. If stored is nil, With returns s.
func (s *Senders) With(tenant string, stored []string) *Senders {
	if stored == nil {
		return s
	}

	list := make(map[string]bool, len(stored))
	maps.Copy(list, s.listOf(tenant))

	for _, entry := range stored {
		list[strings.ToLower(entry)] = true
	}
	return &Senders{lists: map[string]map[string]bool{tenant: list}}
}

func parseSenderEntry(entry string) (string, error) {
	// A domain may also be written as *@shop.example or @shop.example.
	entry = strings.TrimSpace(entry)
	entry = strings.TrimPrefix(entry, "*@")
	entry = strings.TrimPrefix(entry, "@")
	if !strings.Contains(entry, "@") {
		return mailaddr.ASCIIDomain(entry)
	}

	a, err := parseMailbox(entry, mailaddr.Mailbox)
	if err != nil {
		return "", err
	}
	return a.Email, nil
}

// Choose returns the sender for an email of tenant whose payload requests from, which may be zero. warning is set if
// the configured sender replaces from, and is meant for notifyq.Receipt.Warning.
func (s *Senders) Choose(tenant string, from, configured Address) (sender Address, warning string, err error) {
	if from == (Address{}) {
		return configured, "", nil
	}

	domain := mailaddr.Domain(from.Email)
	if list := s.listOf(tenant); list != nil {
		if list[strings.ToLower(from.Email)] || list[strings.ToLower(domain)] {
			return from, "", nil
		}
		return Address{}, "", invalid("from", "is not on the allow-list of senders")
	}

	if tenant == "" {
		if strings.EqualFold(domain, mailaddr.Domain(configured.Email)) {
			return from, "", nil
		}
		return configured, "from was replaced by the configured sender: an address in another domain must be on an allow-list", nil
	}

	// A tenant without a list can use only the configured address.
	switch {
	case !strings.EqualFold(from.Email, configured.Email):
		return configured, "from was replaced by the configured sender: the tenant has no allow-list of senders", nil
	case from.Name == "" || from.Name == configured.Name:
		return configured, "", nil
	case s != nil && s.anyName:
		return Address{Name: from.Name, Email: configured.Email}, "", nil
	default:
		return configured, "from was replaced by the configured sender: the tenant has no allow-list of senders; " +
			"to keep the name, set EMAIL_ANY_SENDER_NAME or Senders.WithAnyName", nil
	}
}

// Check returns an error if the tenant's list refuses the sender in an email payload. It checks no other member. Use it
// to refuse the email when it is scheduled instead of when it is due.
//
// To include the tenant's stored list, return senders.With(n.Tenant, stored).Check(n.Tenant, n.Payload) from
// notifyq.ClientConfig.ValidateSender.
func (s *Senders) Check(tenant string, payload json.RawMessage) error {
	if s.listOf(tenant) == nil || !strictjson.Valid(payload) {
		return nil
	}

	for name, value := range strictjson.Members(payload) {
		if name != "from" {
			continue
		}

		from, err := parseFrom(value)
		if err != nil {
			return err
		}

		_, _, err = s.Choose(tenant, from, Address{})
		return err
	}

	return nil
}

func (s *Senders) listOf(tenant string) map[string]bool {
	if s == nil {
		return nil
	}
	return s.lists[tenant]
}
