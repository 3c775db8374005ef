package store

// This file reads everything that decides what a user wants: her choices, and the unsubscribe entries of her past addresses.

import (
	"context"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"

	"github.com/notifyq/notifyq/internal/base/consent"
	"github.com/notifyq/notifyq/notifyqtype"
)

// Person is a stored user.
type Person struct {
	Tenant   string
	Ref      uuid.UUID
	Choices  consent.Choices
	contacts []ownedContact
}

// ownedContact is a contact that a user has, or an address that she had.
type ownedContact struct {
	channel   string
	canonical string
	device    bool
	past      bool

	// until is when she gave up an address that another user has now. KeepOptOuts has copied her later entries, so a send need not
	// read every owner of the address.
	until time.Time

	// She gave up the address at removedAt, and a later owner at vacatedAt. Both are zero without such an owner.
	removedAt time.Time
	vacatedAt time.Time
}

// ownedAt reports whether an unsubscribe of the address at t is hers.
func (k *ownedContact) ownedAt(t time.Time) bool {
	wasTaken := !t.Before(k.removedAt) && t.Before(k.vacatedAt)
	return !wasTaken && (k.until.IsZero() || t.Before(k.until))
}

// isCovered reports whether her opt-outs apply to the contact.
func (k *ownedContact) isCovered() bool { return k.until.IsZero() }

const (
	// isCoveredContactSQL mirrors ownedContact.isCovered.
	isCoveredContactSQL = `(k.removed_at is null or not k.device and not exists (
               select from @user_contacts o
                where o.canonical = k.canonical and o.tenant || '' = k.tenant and o.channel || '' = k.channel and o.removed_at is null offset 0))`

	peopleTemplate = `
select u.tenant, u.ref, ` + ChoicesSQL + `,
       array(select concat_ws(chr(9), k.channel, k.device::text, (k.removed_at is not null)::text,
                              case when ` + isCoveredContactSQL + ` then '' else round(extract(epoch from k.removed_at) * 1000000)::text end,
                              case when k.vacated_at > k.removed_at then round(extract(epoch from k.removed_at) * 1000000)::text else '' end,
                              case when k.vacated_at > k.removed_at then round(extract(epoch from k.vacated_at) * 1000000)::text else '' end,
                              k.canonical)
               from @user_contacts k
              where k.tenant = u.tenant and k.ref = u.ref and case when k.removed_at is null then {current} else not k.device end)
  from ({users} offset 0) u`
)

var (
	choicesOfUsersSQL = register(peopleTemplate, "{current}", "false", "{users}",
		`select u.* from unnest($1::text[]::uuid[]) x (ref), lateral (select u.tenant, u.ref from @users u where u.ref = x.ref offset 0) u`)

	// A purge needs this after it has deleted the users.
	peopleByKeySQL = register(peopleTemplate, "{current}", "true", "{users}",
		`select * from unnest($1::text[], $2::text[]::uuid[]) x (tenant, ref)`)

	// An erasure has hashed its user's opt-outs, and has deleted the opt-ins that overrode her past addresses' entries.
	peopleByAddressSQL = register(peopleTemplate, "{current}", "true", "{users}",
		`select distinct k.tenant, k.ref from (select k.tenant, k.ref from @user_contacts k where k.canonical = any($1::text[]) offset 0) k
          where coalesce(k.tenant = $2::text, true)
            and (exists (select from @user_preferences p where p.tenant = k.tenant and p.ref = k.ref offset 0)
                 or exists (select from @user_contacts o
                             where o.tenant = k.tenant and o.ref = k.ref and o.removed_at is not null and not o.device offset 0))
            and not exists (select from @users u where u.ref = k.ref and u.erasing offset 0)`)

	peopleInRangeSQL = register(peopleTemplate, "{current}", "true", "{users}",
		`select u.tenant, u.ref from @users u where u.ref between $1::uuid and $2::uuid`)
)

func scanPerson(row pgx.CollectableRow) (Person, error) {
	var p Person
	var choices, contacts []string
	if err := row.Scan(&p.Tenant, (*[16]byte)(&p.Ref), &choices, &contacts); err != nil {
		return Person{}, err
	}

	p.Choices = ParseChoices(choices)
	for _, line := range contacts {
		fields := strings.SplitN(line, "\t", 7)
		p.contacts = append(p.contacts, ownedContact{
			channel:   fields[0],
			device:    fields[1] == "true",
			past:      fields[2] == "true",
			until:     parseUnixMicro(fields[3]),
			removedAt: parseUnixMicro(fields[4]),
			vacatedAt: parseUnixMicro(fields[5]),
			canonical: fields[6],
		})
	}
	return p, nil
}

// People have only their stored choices until AddPastOptOuts is called.
type People []Person

// ChoicesStmt reads users in any tenants, without their current contacts.
func (s *Store) ChoicesStmt(into *People, refs ...uuid.UUID) Stmt {
	return s.peopleStmt(into, choicesOfUsersSQL, uuid.UUIDs(refs).Strings())
}

// PeopleOfAddressesStmt reads those users of canonical addresses who may have opted out. A nil tenant selects all.
func (s *Store) PeopleOfAddressesStmt(into *People, addresses []string, tenant *string) Stmt {
	return s.peopleStmt(into, peopleByAddressSQL, addresses, tenant)
}

func (s *Store) peopleStmt(into *People, st statement, args ...any) Stmt {
	return Stmt{SQL: s.sql(st), Args: args, Collect: collectInto((*[]Person)(into), scanPerson)}
}

// ReadChoices is ChoicesStmt with AddPastOptOuts.
func (s *Store) ReadChoices(ctx context.Context, q Querier, refs ...uuid.UUID) (People, error) {
	return s.readPeople(ctx, q, choicesOfUsersSQL, uuid.UUIDs(refs).Strings())
}

// PeopleOfAddresses is PeopleOfAddressesStmt with AddPastOptOuts.
func (s *Store) PeopleOfAddresses(ctx context.Context, q Querier, addresses []string, tenant *string) (People, error) {
	if len(addresses) == 0 {
		return nil, nil
	}
	return s.readPeople(ctx, q, peopleByAddressSQL, addresses, tenant)
}

func (s *Store) readPeople(ctx context.Context, q Querier, st statement, args ...any) (People, error) {
	var people People
	if err := s.QueryAll(ctx, q, s.peopleStmt(&people, st, args...)); err != nil {
		return nil, err
	}

	entries, err := s.ReadSuppressions(ctx, q, people.PastAddresses())
	if err != nil {
		return nil, err
	}

	people.AddPastOptOuts(entries)
	return people, nil
}

// PastAddresses returns the canonical addresses whose entries AddPastOptOuts needs.
func (people People) PastAddresses() []string {
	var addresses []string
	for _, p := range people {
		for _, k := range p.contacts {
			if k.past {
				addresses = append(addresses, k.canonical)
			}
		}
	}
	return addresses
}

// AddPastOptOuts adds the unsubscribe entries of past addresses to their users' choices. An entry thus follows the user to a new
// address, even if an old link creates it later.
func (people People) AddPastOptOuts(entries map[string][]Suppression) {
	for i := range people {
		p := &people[i]
		for _, k := range p.contacts {
			for _, e := range entries[k.canonical] {
				if c, ok := e.choiceOf(p.Tenant, p.Ref, &k); ok && k.past {
					p.Choices = append(p.Choices, c)
				}
			}
		}
	}
}

// choiceOf returns an entry of the contact k as its user's choice, if it is one.
func (e *Suppression) choiceOf(tenant string, ref uuid.UUID, k *ownedContact) (consent.Choice, bool) {
	at := e.CreatedAt
	if e.repeatedAt.After(at) && k.ownedAt(e.repeatedAt) {
		at = e.repeatedAt
	}

	c := consent.Choice{
		Category:  strings.ToLower(e.Category),
		Channel:   consent.Narrower(e.Channel, k.channel),
		State:     consent.Off,
		At:        at,
		Source:    FromAddress,
		SourceAt:  at,
		Address:   k.canonical,
		ExpiresAt: e.ExpiresAt,
	}

	inScope := c.Channel != "" && (e.Tenant == tenant || e.AllTenants)
	isOwn := k.ownedAt(at) && !e.Spares(ref)
	return c, e.Reason == notifyqtype.SuppressionUnsubscribe && inScope && isOwn
}

// AddressUser is a user whose opt-outs apply to an address on a channel.
type AddressUser struct {
	Tenant  string
	Channel string
	Choices consent.Choices
}

// ByAddress returns the users of each canonical address.
func (people People) ByAddress() map[string][]AddressUser {
	users := map[string][]AddressUser{}
	for _, p := range people {
		for _, k := range p.contacts {
			if k.isCovered() {
				users[k.canonical] = append(users[k.canonical], AddressUser{Tenant: p.Tenant, Channel: k.channel, Choices: p.choicesAt(&k)})
			}
		}
	}
	return users
}

// choicesAt omits the contact's own entries, which apply to it by themselves.
func (p *Person) choicesAt(k *ownedContact) consent.Choices {
	return p.Choices.Without(func(c consent.Choice) bool { return c.Address == k.canonical })
}
