package users

import (
	"cmp"
	"context"
	"crypto/rand"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/base/textrule"
	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/store"
)

const (
	maxUsers        = 1000    // in one call
	maxImported     = 100_000 // preferences in one call
	maxAddresses    = 16
	maxPastContacts = 50 // of each kind, for each user
	maxNameBytes    = 255
	maxLocaleBytes  = 35
)

// User is a person who receives notices.
type User struct {
	// ID is the application's identifier, of 1 to 255 bytes. It appears in URLs and events, so it must not be an address.
	ID string

	// Name is passed to templates. It has at most 255 bytes. Tabs and line breaks are stored as spaces.
	Name string

	// Locale is a language tag, such as "de-CH", which selects templates.
	Locale string

	// TimeZone is an IANA time zone, for quiet hours and Notice.Local.
	TimeZone string

	// Addresses has at most one address for each of up to 16 channels. An empty one is ignored.
	// To remove all, give an empty map. [Client.Put] refuses nil if the user has any. Devices are added by [Client.AddDevice].
	Addresses map[notifyq.Channel]string

	// Preferences are imported by [Client.Put], and follow the rules of [Client.SetPreferences]. An opt-out always applies, and
	// an opt-in only if the user has made no choice. They cause only restore events. [Client.Get] does not return them.
	Preferences []Preference
}

func (c *Client) checkID(field, id string) error {
	return checkName(field, id, notifyq.MaxUserBytes)
}

var languageTag = regexp.MustCompile(`^[A-Za-z]{2,8}([-_][A-Za-z0-9]{1,8})*$`)

// A contact is a row of user_contacts.
type contact struct {
	channel      notifyq.Channel
	address      string
	canonical    string
	subscription string
	device       bool
}

// checkUser validates user, normalizes its name, and returns its normalized addresses. field prefixes the names in errors.
func (c *Client) checkUser(field string, user *User) ([]contact, error) {
	if err := c.checkID(field+"ID", user.ID); err != nil {
		return nil, err
	}

	user.Name = textrule.OneLine(user.Name)
	if err := checkText(field+"Name", user.Name, maxNameBytes); err != nil {
		return nil, err
	}

	switch {
	case user.Locale != "" && (len(user.Locale) > maxLocaleBytes || !languageTag.MatchString(user.Locale)):
		return nil, invalid(field+"Locale", `must be a language tag of at most 35 bytes, such as "de-CH"`)
	case user.TimeZone != "" && timing.Zone(user.TimeZone) == nil:
		return nil, invalid(field+"TimeZone", `must be an IANA time zone, such as "Europe/Berlin"`)
	case len(user.Addresses) > maxAddresses:
		return nil, tooMany(field+"Addresses", maxAddresses)
	}

	var addresses []contact
	for _, channel := range slices.Sorted(maps.Keys(user.Addresses)) {
		if err := c.checkContactChannel(field+"Addresses", channel); err != nil {
			return nil, err
		}
		if user.Addresses[channel] == "" {
			continue
		}

		address, err := c.contactOf(channel, user.Addresses[channel])
		if err != nil {
			return nil, withFieldName(fmt.Sprintf("%sAddresses[%s]", field, channel), err)
		}

		addresses = append(addresses, address)
	}

	return addresses, nil
}

func (c *Client) checkContactChannel(field string, channel notifyq.Channel) error {
	if covers(Inbox, channel) {
		return invalid(field, "must not name the channel INBOX, which every user has")
	}
	return checkChannel(field, string(channel))
}

func (c *Client) contactOf(channel notifyq.Channel, recipient string) (contact, error) {
	address, err := c.queue.NormalizeRecipient(channel, recipient)
	if err != nil {
		return contact{}, err
	}
	return contact{channel: channel, address: address, canonical: c.base.SuppressionAddress(channel, address)}, nil
}

const insertUsersSQL = `
insert into @users as u (tenant, id, name, locale, time_zone, ref, secret)
select $1::text, x.id, x.name, x.locale, x.zone, x.ref::uuid, decode(x.secret, 'hex')
  from unnest($2::text[], $3::text[], $4::text[], $5::text[], $6::text[], $7::text[]) x (id, name, locale, zone, ref, secret)`

const addUsersSQL = insertUsersSQL + `
on conflict (tenant, id) do nothing
returning u.id, u.ref`

const putUsersSQL = insertUsersSQL + `
on conflict (tenant, id) do update set name = excluded.name, locale = excluded.locale, time_zone = excluded.time_zone where not u.erasing
returning u.id, u.ref`

// Put creates or replaces up to 1,000 users with up to 100,000 preferences, all or none. It removes the addresses that a user no
// longer lists, and keeps devices, preferences and the inbox. Waiting jobs follow a changed address, and so does an unsubscribe.
// A user who is unchanged is neither written nor locked. A warning names the removed fields.
//
// If several users are invalid, the error joins one [notifyq.InvalidError] for each, in their order; see [errors.Join].
// It returns [notifyq.ErrCapReached] if new users do not fit into the tenant's cap.
func (c *Client) Put(ctx context.Context, users ...User) error {
	rows, err := c.preparePut(ctx, users)
	if err != nil {
		return err
	}

	hasSignUps, err := c.hasSignUps(ctx, missingIDs(rows))
	if err != nil {
		return err
	}
	if hasSignUps {
		if _, err := c.storeMissed(ctx, missingIDs(rows)); err != nil {
			return err
		}
		if rows, err = c.preparePut(ctx, users); err != nil {
			return err
		}
	}

	c.warnOfAddresses(ctx, users)

	rows = slices.DeleteFunc(rows, func(row *userRow) bool { return row.unchanged })
	if len(rows) == 0 {
		return nil
	}

	if hasSignUps {
		err = c.putOverSignUps(ctx, rows)
	} else {
		err = c.write(ctx, "put users", func(q store.Querier) error { return c.storeUsers(ctx, q, rows, true) })
	}
	if err != nil {
		return err
	}

	c.warnOfRemovedFields(ctx, rows)
	return nil
}

// preparePut validates users, and compares them with the stored ones.
func (c *Client) preparePut(ctx context.Context, users []User) ([]*userRow, error) {
	rows, err := c.checkUsers(users)
	if err != nil {
		return nil, cmp.Or(c.setupErr, err)
	}

	err = c.read(ctx, "put users", func(q store.Querier) error {
		return c.compareUsers(ctx, q, rows)
	})
	if err != nil {
		return nil, err
	}
	return rows, rowErrors(rows)
}

func missingIDs(rows []*userRow) []string {
	var ids []string
	for _, row := range rows {
		if !row.stored {
			ids = append(ids, row.ID)
		}
	}
	return ids
}

// rowErrors joins the errors of the invalid users. A single one is not wrapped.
func rowErrors(rows []*userRow) error {
	var errs []error
	for _, row := range rows {
		if row.err != nil {
			errs = append(errs, row.err)
		}
	}

	if len(errs) == 1 {
		return errs[0]
	}
	return errors.Join(errs...)
}

// A userRow is one user of a call to Put.
type userRow struct {
	*User
	field     string // prefixes the names in errors
	addresses []contact
	choices   []store.NewChoice // those that change something, without their user
	removed   []string          // the names of the stored fields that it omits
	unchanged bool
	err       error

	stored       bool
	hasAddresses bool // the stored user has all of its addresses
}

func (r *userRow) erasingError() error {
	return invalid(r.field+"ID", "must not name a user who is being erased; repeat the erasure to finish it")
}

// checkOmission refuses to guess whether a caller who leaves out the addresses wants to keep or to remove the stored ones.
func (r *userRow) checkOmission(stored []contact) error {
	if r.Addresses == nil && len(stored) > 0 {
		return invalid(r.field+"Addresses", "is required, because the user has some; repeat them to keep them, or give {} to remove them")
	}
	return nil
}

// noteRemoved records the stored fields that r omits.
func (r *userRow) noteRemoved(old *User, addresses []contact) {
	if old.Name != "" && r.Name == "" {
		r.removed = append(r.removed, "name")
	}
	if old.Locale != "" && r.Locale == "" {
		r.removed = append(r.removed, "locale")
	}
	if old.TimeZone != "" && r.TimeZone == "" {
		r.removed = append(r.removed, "timeZone")
	}

	if len(r.addresses) == 0 { // removing all of them is deliberate
		return
	}

	for _, k := range addresses {
		kept := slices.ContainsFunc(r.addresses, func(a contact) bool { return a.channel == k.channel })
		if !kept {
			r.removed = append(r.removed, "addresses."+string(k.channel))
		}
	}
}

// matches reports whether r has the stored user's fields and addresses.
func (r *userRow) matches(old *User, addresses []contact) bool {
	if old.Name != r.Name || old.Locale != r.Locale || old.TimeZone != r.TimeZone {
		return false
	}
	return r.hasAddresses && len(addresses) == len(r.addresses)
}

// isAmong reports whether all of r's addresses are in a list.
func (r *userRow) isAmong(addresses []contact) bool {
	for _, a := range r.addresses {
		stored := slices.ContainsFunc(addresses, func(k contact) bool {
			return k.channel == a.channel && k.address == a.address
		})
		if !stored {
			return false
		}
	}

	return true
}

// checkUsers returns an error only for the whole call. Each row has its own.
func (c *Client) checkUsers(users []User) ([]*userRow, error) {
	if len(users) > maxUsers {
		return nil, tooMany("Users", maxUsers)
	}

	rows := make([]*userRow, len(users))
	seen := make(map[string]bool, len(users))
	imported := 0
	for i, user := range users {
		row := &userRow{User: &user} // a copy, because checkUser changes it
		if len(users) > 1 {
			row.field = fmt.Sprintf("Users[%d].", i)
		}

		row.addresses, row.err = c.checkUser(row.field, row.User)
		if row.err == nil && seen[row.ID] {
			row.err = invalid(row.field+"ID", "must not occur twice")
		}

		imported += len(row.Preferences)
		if imported > maxImported {
			return nil, invalid(row.field+"Preferences", fmt.Sprintf("must not bring the call to more than %d preferences", maxImported))
		}

		rows[i] = row
		seen[row.ID] = true
	}

	return rows, nil
}

// One statement reads all of a user, so that it cannot combine two versions.
const storedUsersSQL = `
select x.n, u.erasing, u.name, u.locale, u.time_zone, ` + contactsSQL + `,
       case when $3::boolean then ` + store.ChoicesSQL + ` end
  from unnest($2::text[]) with ordinality x (id, n)
 cross join lateral (select * from @users u where u.tenant = $1 and u.id = x.id offset 0) u`

// compareUsers finishes the validation of rows, and finds those that are unchanged. It takes no lock.
func (c *Client) compareUsers(ctx context.Context, q store.Querier, rows []*userRow) error {
	err := c.store.CheckWritable(ctx, q, c.tenant)
	if err != nil {
		return err
	}

	rows = slices.DeleteFunc(slices.Clone(rows), func(row *userRow) bool { return row.err != nil })
	if len(rows) == 0 {
		return nil
	}

	var declared []Preference
	imports := slices.ContainsFunc(rows, func(row *userRow) bool { return len(row.Preferences) > 0 })
	if imports {
		declared, err = c.defaultPreferences(ctx, q, subject{})
		if err != nil {
			return err
		}
	}

	ids := make([]string, len(rows))
	checked := make([][]Preference, len(rows))
	for i, row := range rows {
		ids[i] = row.ID
		checked[i], row.err = checkImports(row.field, declared, row.Preferences)
		row.choices = putChoices(checked[i], nil)
	}

	var position int
	var erasing bool
	var storedUser User
	var contacts, chosen []string
	targets := []any{&position, &erasing, &storedUser.Name, &storedUser.Locale, &storedUser.TimeZone, &contacts, &chosen}

	return c.query(ctx, q, storedUsersSQL, []any{c.tenant, ids, imports}, targets, func() error {
		row := rows[position-1]
		if erasing {
			row.err = row.erasingError()
		}

		row.choices = putChoices(checked[position-1], store.ParseChoices(chosen))
		stored := slices.DeleteFunc(parseContacts(contacts), func(k contact) bool { return k.device })
		row.err = cmp.Or(row.err, row.checkOmission(stored))
		row.stored = true
		row.hasAddresses = row.isAmong(stored)
		row.noteRemoved(&storedUser, stored)
		row.unchanged = len(row.choices) == 0 && row.matches(&storedUser, stored)
		return nil
	})
}

// storeUsers writes rows. Without replace, it skips those that a concurrent transaction has stored.
func (c *Client) storeUsers(ctx context.Context, q store.Querier, rows []*userRow, replace bool) error {
	if len(rows) == 0 {
		return nil
	}

	// Concurrent calls must lock the users in the same order.
	rows = slices.SortedFunc(slices.Values(rows), func(a, b *userRow) int { return cmp.Compare(a.ID, b.ID) })

	sql := addUsersSQL
	if replace {
		sql = putUsersSQL
	}

	var users columns
	newRefs := make(map[string]bool, len(rows))
	for _, row := range rows {
		ref := uuid.NewString()
		users.add(row.ID, row.Name, row.Locale, row.TimeZone, ref, newSecret())
		newRefs[ref] = true
	}

	var id, ref string
	var created bool
	refByID := make(map[string]string, len(rows))
	err := c.query(ctx, q, sql, users.args(c.tenant), []any{&id, &ref}, func() error {
		refByID[id] = ref
		if newRefs[ref] { // an existing user keeps its ref
			created = true
		}
		return nil
	})
	if err != nil {
		return err
	}

	if !replace {
		rows = slices.DeleteFunc(rows, func(row *userRow) bool { return refByID[row.ID] == "" })
	}

	refs := make([]string, len(rows))
	for i, row := range rows {
		// putUsersSQL returns no row for a user whose erasure has begun.
		if refByID[row.ID] == "" {
			return row.erasingError()
		}
		refs[i] = refByID[row.ID]
	}

	if err := c.setAddresses(ctx, q, rows, refs, newRefs); err != nil {
		return err
	}
	if err := c.importPreferences(ctx, q, rows, refs); err != nil {
		return err
	}

	if created {
		return c.store.CheckCap(ctx, q, store.CapUsers, c.tenant)
	}
	return nil
}

// newSecret returns a user's secret in hexadecimal.
func newSecret() string {
	var secret [32]byte
	_, _ = rand.Read(secret[:]) // never fails
	return hex.EncodeToString(secret[:])
}

const (
	addressesSQL = `
select x.n, c.channel, c.address, c.canonical
  from unnest($2::text[]) with ordinality x (ref, n)
 cross join lateral (select * from @user_contacts c
                      where c.tenant = $1 and c.ref = x.ref::uuid and not c.device and c.removed_at is null offset 0) c`

	// With the tenant as a parameter of its own, the planner may read all of its contacts.
	removeAddressesSQL = `
update @user_contacts c set removed_at = statement_timestamp()
  from unnest($1::text[], $2::text[], $3::text[], $4::text[]) x (tenant, ref, channel, canonical)
 where c.tenant = any(array[x.tenant]) and c.ref = any(array[x.ref::uuid]) and c.channel = any(array[x.channel])
   and c.canonical = any(array[x.canonical])`

	// A new spelling of a current address keeps registered_at, which decides whose opt-outs the address has.
	addContactsSQL = `
insert into @user_contacts as c (tenant, device, ref, channel, canonical, address, subscription, registered_at)
select $1::text, $2::boolean, x.ref::uuid, x.channel, x.canonical, x.address, nullif(x.subscription, ''), statement_timestamp()
  from unnest($3::text[], $4::text[], $5::text[], $6::text[], $7::text[]) x (ref, channel, canonical, address, subscription)
on conflict (tenant, ref, channel, canonical) do update
   set device = excluded.device, address = excluded.address, subscription = excluded.subscription,
       removed_at = null,
       registered_at = case when excluded.device or c.device or c.removed_at is not null then excluded.registered_at else c.registered_at end
returning 1`

	// Addresses and devices are counted separately, so that refreshed tokens cannot push out a past address.
	forgetContactsSQL = `
with old as materialized (
    select c.tenant, c.ref, c.channel, c.canonical
      from unnest($3::text[]) x (ref)
     cross join lateral (select * from @user_contacts c
                          where c.tenant = $1 and c.ref = x.ref::uuid and c.device = $2 and c.removed_at is not null
                          order by c.removed_at desc offset $4) c
)
delete from @user_contacts c using old
 where c.tenant = any(array[old.tenant]) and c.ref = any(array[old.ref]) and c.channel = any(array[old.channel])
   and c.canonical = any(array[old.canonical]) and c.removed_at is not null`
)

// setAddresses stores the addresses of rows[i] for the locked user refs[i].
func (c *Client) setAddresses(ctx context.Context, q store.Querier, rows []*userRow, refs []string, isNew map[string]bool) error {
	var position int // the user's position, from 1
	var row contact
	targets := []any{&position, &row.channel, &row.address, &row.canonical}

	current := make([][]contact, len(refs))
	if slices.ContainsFunc(refs, func(ref string) bool { return !isNew[ref] }) {
		err := c.query(ctx, q, addressesSQL, []any{c.tenant, refs}, targets, func() error {
			current[position-1] = append(current[position-1], row)
			return nil
		})
		if err != nil {
			return err
		}
	}

	var added, removed columns
	var changes []contactChange
	for i, ref := range refs {
		// A concurrent call may have added an address since compareUsers.
		if err := rows[i].checkOmission(current[i]); err != nil {
			return err
		}

		for _, a := range rows[i].addresses {
			if slices.Contains(current[i], a) {
				continue
			}

			added.add(ref, string(a.channel), a.canonical, a.address, "")

			// The event only serves to outrank an earlier removal, which a new user cannot have.
			if !isNew[ref] {
				changes = append(changes, contactChange{contact: a, ref: ref})
			}
		}

		for _, a := range current[i] {
			kept := slices.ContainsFunc(rows[i].addresses, func(w contact) bool {
				return w.channel == a.channel && w.canonical == a.canonical
			})
			if kept {
				continue
			}

			removed.add(c.tenant, ref, string(a.channel), a.canonical)
			changes = append(changes, contactChange{contact: a, ref: ref, removed: true})
		}
	}

	return c.storeAddresses(ctx, q, added, removed, changes)
}

// storeAddresses writes the rows for addContactsSQL and removeAddressesSQL, and the events for changes.
func (c *Client) storeAddresses(ctx context.Context, q store.Querier, added, removed columns, changes []contactChange) error {
	// These are positions among the statements' arrays.
	const (
		addedCanonicalColumn   = 2
		removedRefColumn       = 1
		removedCanonicalColumn = 3
	)

	var addedCanonicals []string
	if added != nil {
		if err := c.execLater(ctx, q, addContactsSQL, added.args(c.tenant, false)...); err != nil {
			return err
		}
		addedCanonicals = added[addedCanonicalColumn]
	}

	var removedRefs, removedCanonicals []string
	if removed != nil {
		if err := c.execLater(ctx, q, removeAddressesSQL, removed.args()...); err != nil {
			return err
		}
		removedRefs = removed[removedRefColumn]
		removedCanonicals = removed[removedCanonicalColumn]
	}

	if err := c.store.VacateAddresses(ctx, q, removedCanonicals, c.tenant); err != nil {
		return err
	}
	if changed := slices.Concat(addedCanonicals, removedCanonicals); len(changed) > 0 {
		if err := c.store.KeepOptOuts(ctx, q, changed, c.tenant); err != nil {
			return err
		}
	}

	if err := c.writeContactEvents(ctx, q, changes...); err != nil {
		return err
	}

	if removed == nil {
		return nil
	}
	return c.execLater(ctx, q, forgetContactsSQL, c.tenant, false, removedRefs, maxPastContacts)
}

const userSQL = `
select u.id, u.name, u.locale, u.time_zone, ` + contactsSQL + ` from @users u where u.tenant = $1 and u.id = $2 and not u.erasing`

// contactsSQL lists the current contacts of the user u, newest first, for parseContacts.
const contactsSQL = `array(select concat_ws(chr(9), c.channel, c.device::text, c.address, coalesce(c.subscription, ''))
               from @user_contacts c where c.tenant = u.tenant and c.ref = u.ref and c.removed_at is null and not ` + isDeadSQL + `
              order by c.registered_at desc, c.channel)`

func parseContacts(lines []string) []contact {
	contacts := make([]contact, len(lines))
	for i, line := range lines {
		fields := strings.SplitN(line, "\t", 4)
		contacts[i] = contact{
			channel:      notifyq.Channel(fields[0]),
			device:       fields[1] == "true",
			address:      fields[2],
			subscription: fields[3],
		}
	}

	return contacts
}

// Get returns a user, or [notifyq.ErrNotFound]. The addresses are normalized.
func (c *Client) Get(ctx context.Context, id string) (User, error) {
	u, contacts, err := c.getWithContacts(ctx, id)
	if err != nil {
		return User{}, err
	}

	for _, a := range contacts {
		if a.device {
			continue
		}

		if u.Addresses == nil {
			u.Addresses = map[notifyq.Channel]string{}
		}
		u.Addresses[a.channel] = a.address
	}

	return u, nil
}

func (c *Client) getWithContacts(ctx context.Context, id string) (User, []contact, error) {
	if err := c.checkID("ID", id); err != nil {
		return User{}, nil, err
	}

	var u User
	var lines []string
	err := c.forUser(ctx, id, c.read, "get user", func(q store.Querier) error {
		if err := c.queryRow(ctx, q, userSQL, c.tenant, id).Scan(&u.ID, &u.Name, &u.Locale, &u.TimeZone, &lines); err != nil {
			return err
		}
		if u.ID == "" {
			return notifyq.ErrNotFound
		}
		return nil
	})
	if err != nil {
		return User{}, nil, err
	}

	return u, parseContacts(lines), nil
}

// Every writer of a user's rows locks the user first, so that an erasure waits for it and leaves no row behind.
const lockUserSQL = `select u.ref from @users u where u.tenant = $1 and u.id = $2 and not u.erasing for key share`

// lockUser keeps a user from being erased until the transaction ends, and returns its ref or ErrNotFound.
func (c *Client) lockUser(ctx context.Context, q store.Querier, id string) (uuid.UUID, error) {
	var ref uuid.UUID
	if err := c.queryRow(ctx, q, lockUserSQL, c.tenant, id).Scan(&ref); err != nil {
		return uuid.Nil, err
	}
	if ref == uuid.Nil {
		return uuid.Nil, cmp.Or(c.store.CheckNotMovedIfReadable(ctx, q, c.tenant), notifyq.ErrNotFound)
	}

	return ref, nil
}

// columns holds rows as one array for each column, for unnest. Text suits every driver and query mode.
type columns [][]string

func (cs *columns) add(row ...string) {
	if *cs == nil {
		*cs = make(columns, len(row))
	}
	for i, value := range row {
		(*cs)[i] = append((*cs)[i], value)
	}
}

// args returns first, followed by the arrays.
func (cs columns) args(first ...any) []any {
	for _, column := range cs {
		first = append(first, column)
	}
	return first
}
