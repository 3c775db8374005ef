package users

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/intake/address"
	"github.com/notifyq/notifyq/internal/policy/suppression"
	"github.com/notifyq/notifyq/internal/store"
)

// maxPreferences allows every channel and fallback of every category.
const maxPreferences = maxCategories * maxVia * 2

// AllCategories is the Category of a [Preference] that turns a whole channel off, also for future categories, or on again.
// Essential categories are not affected. Turning the channel on restores each category's own choice or default.
const AllCategories = "*"

// AllChannels is the Channel of a [Preference] that turns a whole category off, also on channels that it gains later.
// Turning the category on turns on its channels, except those that have Via.OptIn or are off for [AllCategories].
const AllChannels notifyq.Channel = "*"

// Preference is whether a user wants one category on one channel. An essential category is always on. Otherwise, the user's
// latest choice applies, or else the category's default.
type Preference struct {
	Category string          `json:"category"`
	Channel  notifyq.Channel `json:"channel"`
	Enabled  bool            `json:"enabled"`

	// The remaining fields are only results.

	// Title is the category's title, or else its name.
	Title string `json:"title"`

	// Description is the category's description.
	Description string `json:"description,omitempty"`

	// Essential means that the category's policy is essential, so it cannot be turned off.
	Essential bool `json:"essential"`

	// FallbackFor is set if Channel is only the fallback of that channel. Turning off that channel also stops its fallback.
	FallbackFor notifyq.Channel `json:"fallbackFor,omitempty"`

	// Blocked is the reason of a suppression that stops these notifications, and that opting in does not remove. It is
	// "unsubscribe" only for an entry that covers every category or every tenant.
	Blocked notifyq.SuppressionReason `json:"blocked,omitempty"`

	// ChannelOff means that the user has turned off [AllCategories] on Channel. A later opt-in to the category overrides that.
	// An entry that is sent back with ChannelOff and without Enabled changes nothing.
	ChannelOff bool `json:"channelOff,omitempty"`

	// CategoryOff means that the user has turned off [AllChannels] of Category. A later opt-in overrides that only for its channel,
	// until every channel is on. An entry that is sent back with CategoryOff and without Enabled changes nothing.
	CategoryOff bool `json:"categoryOff,omitempty"`
}

// Values of user_preferences.source. Store.KeepOptOuts writes fromAddress, and Put writes "import".
const (
	fromAPI     = "api"
	fromToken   = "token"
	fromPage    = "page"
	fromLink    = "link"
	fromAddress = "address"
)

// subject is what a preference or a link is about.
type subject struct {
	category string
	channel  notifyq.Channel
}

func (p *Preference) subject() subject { return subject{category: p.Category, channel: p.Channel} }

// appliesTo reports whether p decides about s.
func (p *Preference) appliesTo(s subject) bool {
	return strings.EqualFold(p.Category, s.category) && covers(p.Channel, s.channel)
}

// choice is a stored preference, or an unsubscribe entry of a past address.
type choice struct {
	subject // an empty category covers all, and so does AllChannels
	enabled bool
	at      time.Time
	fixed   bool // it is an entry that turning the channel on does not remove
	reset   bool // an operator has removed the choice, which also exempts the channel from its category's opt-out

	source   string    // empty if an earlier release stored it
	sourceAt time.Time // differs from at for an import
}

// choices is everything that one user has chosen.
type choices []choice

// enabled returns the latest choice about a category and channel, or else byDefault.
func (all choices) enabled(name string, channel notifyq.Channel, byDefault bool) bool {
	return all.latest(name, channel, choice{enabled: byDefault}).enabled
}

// latest returns the newest choice that covers a category and channel, or else byDefault.
func (all choices) latest(name string, channel notifyq.Channel, byDefault choice) choice {
	latest := byDefault
	whole, off := all.categoryOff(name)
	for _, ch := range all {
		inCategory := ch.category == "" || strings.EqualFold(ch.category, name)
		if !inCategory || !covers(ch.channel, channel) {
			continue
		}

		switch {
		case ch.reset:
			// A reset is not a choice, but it exempts the channel from an earlier opt-out of the whole category.
			off = off && !ch.at.After(whole.at)
		case !ch.at.Before(latest.at):
			latest = ch
		}
	}

	if off && !whole.at.Before(latest.at) {
		return whole
	}
	return latest
}

// categoryOff returns the opt-out of a whole category, if there is one.
func (all choices) categoryOff(name string) (choice, bool) {
	for _, ch := range all {
		if ch.channel == AllChannels && strings.EqualFold(ch.category, name) {
			return ch, true
		}
	}
	return choice{}, false
}

// withCategoryOff adds the opt-out of a whole category. Several rows can record one, and the newest counts.
func (all choices) withCategoryOff(name, source string, at time.Time) choices {
	whole := choice{
		subject:  subject{category: name, channel: AllChannels},
		at:       at,
		source:   source,
		sourceAt: at,
	}

	i := slices.IndexFunc(all, func(ch choice) bool { return ch.subject == whole.subject })
	if i < 0 {
		return append(all, whole)
	}

	if at.After(all[i].at) {
		all[i] = whole
	}
	return all
}

func (all choices) channelOff(channel notifyq.Channel) bool {
	return slices.ContainsFunc(all, func(ch choice) bool {
		return ch.category == "" && !ch.enabled && !ch.fixed && covers(ch.channel, channel)
	})
}

// allow reports whether a category that is not essential may be sent on channel. via is its entry for the channel, or nil.
// A fallback also needs its primary to be on.
func (all choices) allow(name string, via *Via, channel notifyq.Channel) bool {
	switch {
	case via == nil:
		return all.enabled(name, channel, true)
	case covers(via.Channel, channel):
		return all.enabled(name, channel, !via.OptIn)
	}
	return all.enabled(name, via.Channel, !via.OptIn) && all.enabled(name, channel, true)
}

const isResetSQL = store.IsResetSQL

// chosenSQL lists the preferences of the user u, for parseChoices.
const chosenSQL = `array(select concat_ws(chr(9), p.category, p.channel, p.enabled::text, ` + isResetSQL + `::text,
                              round(extract(epoch from p.changed_at) * 1000000), round(extract(epoch from p.category_off_at) * 1000000))
               from @user_preferences p where p.tenant = u.tenant and p.ref = u.ref)`

func parseChoices(lines []string) choices {
	const (
		categoryField = iota
		channelField
		enabledField
		resetField
		changedAtField
		categoryOffAtField
	)

	all := make(choices, 0, len(lines))
	for _, line := range lines {
		fields := strings.Split(line, "\t")
		all = append(all, choice{
			subject: subject{category: fields[categoryField], channel: notifyq.Channel(fields[channelField])},
			enabled: fields[enabledField] == "true",
			reset:   fields[resetField] == "true",
			at:      parseUnixMicro(fields[changedAtField]),
		})

		if len(fields) > categoryOffAtField { // concat_ws omits a null
			all = all.withCategoryOff(fields[categoryField], "", parseUnixMicro(fields[categoryOffAtField]))
		}
	}

	return all
}

// parseUnixMicro returns the zero time for an infinite or malformed number.
func parseUnixMicro(text string) time.Time {
	micros, err := strconv.ParseFloat(text, 64)
	if err != nil {
		return time.Time{}
	}
	if math.IsInf(micros, 0) {
		return time.Time{}
	}

	return time.UnixMicro(int64(micros))
}

// A choiceRow is a row of choicesSQL: a stored preference, or a past address.
type choiceRow struct {
	choice
	ref     uuid.UUID
	tenant  string
	address string // empty for a preference
}

// A past address that another user now has speaks for this user only until it was removed. Store.KeepOptOuts has copied
// the user's later entries, so a send need not read every owner of the address.
const choicesSQL = `
select u.ref, x.* from unnest($1::text[]::uuid[]) u (ref)
 cross join lateral (select m.tenant from @users m where m.ref = u.ref offset 0) m
 cross join lateral (
    select m.tenant, '', p.category, p.channel, p.enabled, p.changed_at,
           case when p.source_at >= p.changed_at then p.source else '' end, greatest(p.source_at, p.changed_at),
           ` + isResetSQL + `, p.category_off_at, coalesce(p.category_off_source, '')
      from @user_preferences p where p.tenant = m.tenant and p.ref = u.ref
    union all
    select m.tenant, k.canonical, '', k.channel, false,
           (select k.removed_at from @user_contacts o
             where o.canonical = k.canonical and o.tenant || '' = k.tenant and o.channel || '' = k.channel and o.removed_at is null limit 1),
           '', null, false, null, ''
      from @user_contacts k where k.tenant = m.tenant and k.ref = u.ref and k.removed_at is not null and not k.device
    offset 0) x`

// loadChoices returns the choices of users in any tenants, by ref. An unsubscribe entry of a past address counts as one, so it
// follows the user to a new address, even if an old link creates it later. The worker applies the entries of the current address.
func (c *Client) loadChoices(ctx context.Context, q store.Querier, refs ...uuid.UUID) (map[uuid.UUID]choices, error) {
	var row choiceRow
	var at, sourceAt, offAt pgtype.Timestamptz
	var offSource string
	targets := []any{
		&row.ref,
		&row.tenant,
		&row.address,
		&row.category,
		(*string)(&row.channel),
		&row.enabled,
		&at,
		&row.source,
		&sourceAt,
		&row.reset,
		&offAt,
		&offSource,
	}

	all := map[uuid.UUID]choices{}
	var past []choiceRow
	err := c.query(ctx, q, choicesSQL, []any{uuid.UUIDs(refs).Strings()}, targets, func() error {
		row.at = at.Time
		row.sourceAt = sourceAt.Time
		if row.address == "" {
			all[row.ref] = append(all[row.ref], row.choice)
		} else {
			past = append(past, row)
		}

		if offAt.Valid {
			all[row.ref] = all[row.ref].withCategoryOff(row.category, offSource, offAt.Time)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}

	if err := c.addPastOptOuts(ctx, q, all, past); err != nil {
		return nil, err
	}
	return all, nil
}

// addPastOptOuts adds the unsubscribe entries of past addresses to their users' choices.
func (c *Client) addPastOptOuts(ctx context.Context, q store.Querier, all map[uuid.UUID]choices, past []choiceRow) error {
	var addresses []string
	for _, row := range past {
		addresses = append(addresses, row.address)
	}

	entries, err := c.core.Store.ReadSuppressions(ctx, q, addresses)
	if err != nil {
		return err
	}

	for _, row := range past {
		for _, entry := range entries[row.address] {
			at, ok := entry.IsOptOutOf(row.ref, row.tenant, string(row.channel), row.at)
			if !ok {
				continue
			}

			all[row.ref] = append(all[row.ref], choice{
				subject:  subject{category: entry.Category, channel: row.channel},
				at:       at,
				fixed:    entry.Source != store.FromPreference,
				source:   fromAddress,
				sourceAt: at,
			})
		}
	}

	return nil
}

// contactSuppressions has the suppressions of an address or device that concern a user.
type contactSuppressions struct {
	channel   notifyq.Channel
	canonical string
	address   string
	device    bool
	past      bool
	entries   []store.Suppression
	others    []store.Suppression // the opt-outs of the address's other users
}

// Past contacts are listed only if they are addresses that no other user has or had. An entry may be that user's opt-out.
const suppressibleSQL = `
select k.channel, k.canonical, k.address, k.device, k.removed_at is not null from @user_contacts k
 where k.tenant = $1 and k.ref = $2::uuid
   and (k.removed_at is null or not k.device and not exists (
           select from @user_contacts o
            where o.canonical = k.canonical and o.tenant || '' = k.tenant and o.channel || '' = k.channel and o.ref <> k.ref offset 0))`

func (c *Client) loadSuppressible(ctx context.Context, q store.Querier, ref uuid.UUID) ([]contactSuppressions, error) {
	var contact contactSuppressions
	targets := []any{(*string)(&contact.channel), &contact.canonical, &contact.address, &contact.device, &contact.past}

	var all []contactSuppressions
	var addresses []string
	err := c.query(ctx, q, suppressibleSQL, []any{c.tenant, ref}, targets, func() error {
		all = append(all, contact)
		addresses = append(addresses, contact.canonical)
		return nil
	})
	if err != nil {
		return nil, err
	}

	entries, err := c.core.Store.ReadSuppressions(ctx, q, addresses)
	if err != nil {
		return nil, err
	}

	for i := range all {
		for _, entry := range entries[all[i].canonical] {
			if entry.Spares(ref) {
				all[i].others = append(all[i].others, entry)
			} else {
				all[i].entries = append(all[i].entries, entry)
			}
		}
	}

	return all, nil
}

// removedByOptIn reports whether opting in to a category removes entry. The name is empty for a whole channel. A wider entry stays,
// unless it was a user's own choice, which then becomes a preference again.
func (c *Client) removedByOptIn(entry *store.Suppression, name string) bool {
	if entry.Reason != store.SuppressUnsubscribe || entry.AllTenants || entry.Tenant != c.tenant {
		return false
	}
	if entry.Category == "" {
		return entry.Source == store.FromPreference
	}
	return strings.EqualFold(entry.Category, name)
}

// applySuppressions changes pref if every current contact on its channel is suppressed.
func (c *Client) applySuppressions(pref *Preference, contacts []contactSuppressions) {
	// Work on a copy, which is discarded as soon as one contact is reachable.
	result := *pref
	for _, contact := range contacts {
		if contact.past || !covers(pref.Channel, contact.channel) {
			continue
		}

		var job store.Claimed
		job.Tenant = c.tenant
		job.Channel = string(contact.channel)
		job.Category = pref.Category

		reachable := true
		for _, entry := range contact.entries {
			if !suppression.Blocks(&entry, &job, pref.Essential) {
				continue
			}

			reachable = false
			if entry.Reason == store.SuppressUnsubscribe {
				result.Enabled = false
			}
			if c.removedByOptIn(&entry, "") {
				result.ChannelOff = true
			}
			if !c.removedByOptIn(&entry, pref.Category) {
				result.Blocked = notifyq.SuppressionReason(entry.Reason)
			}
		}

		if reachable {
			return
		}
	}

	*pref = result
}

const essentialNamesSQL = `
select p.category from @category_policies p where p.category = any($1::text[]) and ` + isEssentialSQL

const isEssentialSQL = `not p.override and p.tenant = '' and p.rules ->> 'essential' = 'true'`

// defaultPreferences returns an entry for each declared channel. It adds one for linked if that is set and is not declared,
// because a link must keep working after its category has changed.
func (c *Client) defaultPreferences(ctx context.Context, q store.Querier, linked subject) ([]Preference, error) {
	categories, err := c.loadCategories(ctx, q)
	if err != nil {
		return nil, err
	}

	list := []Preference{}
	names := slices.Sorted(maps.Keys(categories))
	for _, name := range names {
		list = appendDefaults(list, name, categories[name])
	}

	if linked != (subject{}) && findPreference(list, linked) == nil {
		title := cmp.Or(categories[linked.category].Title, linked.category)
		list = append(list, Preference{Category: linked.category, Title: title, Channel: linked.channel, Enabled: true})
		slices.SortStableFunc(list, func(a, b Preference) int { return cmp.Compare(a.Category, b.Category) })
	}

	var name string
	essential := map[string]bool{}
	args := []any{append(names, linked.category)}
	targets := []any{&name}
	err = c.query(ctx, q, essentialNamesSQL, args, targets, func() error {
		essential[name] = true
		return nil
	})
	if err != nil {
		return nil, err
	}

	for i := range list {
		list[i].Essential = essential[list[i].Category]
	}
	return list, nil
}

// appendDefaults adds the default preference for each channel and fallback of a category.
func appendDefaults(list []Preference, name string, cat Category) []Preference {
	title := cmp.Or(cat.Title, name)
	for _, via := range cat.Via {
		list = append(list, Preference{
			Category:    name,
			Title:       title,
			Description: cat.Description,
			Channel:     via.Channel,
			Enabled:     !via.OptIn,
		})

		if via.Fallback != "" {
			list = append(list, Preference{
				Category:    name,
				Title:       title,
				Description: cat.Description,
				Channel:     via.Fallback,
				Enabled:     true,
				FallbackFor: via.Channel,
			})
		}
	}

	return list
}

func (c *Client) listPreferences(
	ctx context.Context,
	q store.Querier,
	ref uuid.UUID,
	linked subject,
) ([]Preference, []contactSuppressions, error) {
	list, err := c.defaultPreferences(ctx, q, linked)
	if err != nil {
		return nil, nil, err
	}
	return c.applyChoices(ctx, q, ref, list)
}

// applyChoices returns a user's preferences, given the result of defaultPreferences.
func (c *Client) applyChoices(
	ctx context.Context,
	q store.Querier,
	ref uuid.UUID,
	defaults []Preference,
) ([]Preference, []contactSuppressions, error) {
	all, err := c.loadChoices(ctx, q, ref)
	if err != nil {
		return nil, nil, err
	}
	chosen := all[ref]

	list := slices.Clone(defaults)
	for i := range list {
		pref := &list[i]
		_, categoryOff := chosen.categoryOff(pref.Category)
		pref.Enabled = pref.Essential || chosen.enabled(pref.Category, pref.Channel, pref.Enabled)
		pref.ChannelOff = !pref.Essential && chosen.channelOff(pref.Channel)
		pref.CategoryOff = !pref.Essential && categoryOff
	}

	contacts, err := c.loadSuppressible(ctx, q, ref)
	if err != nil {
		return list, nil, err
	}

	for i := range list {
		c.applySuppressions(&list[i], contacts)
	}
	return list, contacts, nil
}

func findPreference(list []Preference, s subject) *Preference {
	for i := range list {
		if list[i].appliesTo(s) {
			return &list[i]
		}
	}
	return nil
}

// Preferences returns an entry for each channel of each category, sorted by category, or [notifyq.ErrNotFound].
// An unsubscribe entry of the user's current or past address shows as off.
func (c *Client) Preferences(ctx context.Context, id string) ([]Preference, error) {
	return c.preferences(ctx, id, subject{})
}

func (c *Client) preferences(ctx context.Context, id string, linked subject) (list []Preference, err error) {
	err = c.readUser(ctx, "get preferences", id, func(q store.Querier, user signer) (err error) {
		list, _, err = c.listPreferences(ctx, q, user.ref, linked)
		return err
	})
	return list, err
}

// SetPreferences stores 1 to 3,200 choices, all or none, and returns all of the user's preferences. Each must name a declared
// category, in any case, and one of its channels or [AllChannels]. It may also name [AllCategories] and any category's channel.
// Turning off a whole channel or category wins over opt-ins in the same call. A choice applies to waiting jobs within two seconds.
//
// An opt-out is also an entry of the suppression list, so it stops jobs that name only the user's address. Opting in
// removes the address's unsubscribe entry for that category. Any other suppression stays, and is returned in
// Preference.Blocked. A change on a channel with an address causes the event [notifyq.TopicSuppressionAdded] or
// [notifyq.TopicSuppressionRemoved], as an unsubscribe link does. There is no event while another user's opt-out
// keeps the address unsubscribed.
func (c *Client) SetPreferences(ctx context.Context, id string, changes ...Preference) ([]Preference, error) {
	return c.setPreferences(ctx, id, fromAPI, subject{}, changes)
}

func (c *Client) setPreferences(ctx context.Context, id, source string, linked subject, changes []Preference) ([]Preference, error) {
	if err := c.checkID("ID", id); err != nil {
		return nil, err
	}
	if len(changes) == 0 || len(changes) > maxPreferences {
		return nil, invalid("Preferences", fmt.Sprintf("must have 1 to %d entries", maxPreferences))
	}

	// An opt-out must be accepted even during a purge. The user's lock keeps it from leaving a row behind.
	var list []Preference
	err := c.atomically(ctx, "set preferences", func(q store.Querier) error {
		ref, err := c.lockUser(ctx, q, id)
		if err != nil {
			return err
		}

		// Serialize a user's own changes. If two tabs each turn off one of a category's last two channels, the second must see
		// that the category is now empty.
		if source != fromAPI {
			if err := c.lock(ctx, q, "preferences "+ref.String()); err != nil {
				return err
			}
		}

		defaults, err := c.defaultPreferences(ctx, q, linked)
		if err != nil {
			return err
		}

		before, after, err := c.changePreferences(ctx, q, id, ref, source, defaults, changes)
		if err != nil {
			return err
		}

		list = after
		if source == fromAPI {
			return nil
		}

		// A user who turns off a category's last channel means the whole category.
		emptied, err := c.emptiedCategories(ctx, q, before, after, changes)
		if err != nil {
			return err
		}
		if len(emptied) == 0 {
			return nil
		}

		_, list, err = c.changePreferences(ctx, q, id, ref, source, defaults, emptied)
		return err
	})
	if err != nil {
		return nil, err
	}

	return list, nil
}

// changePreferences stores the changes of a locked user.
func (c *Client) changePreferences(
	ctx context.Context, q store.Querier, id string, ref uuid.UUID, source string, defaults, changes []Preference,
) (before, after []Preference, err error) {
	before, contacts, err := c.applyChoices(ctx, q, ref, defaults)
	if err != nil {
		return nil, nil, err
	}

	wanted, err := checkChanges("", defaults, before, changes)
	if err != nil {
		return nil, nil, err
	}
	if len(wanted) == 0 {
		return before, before, nil
	}

	if err := c.shareOptOuts(ctx, q, ref, wanted, contacts); err != nil {
		return nil, nil, err
	}
	if err := c.writePreferenceEvents(ctx, q, id, ref, before, wanted); err != nil {
		return nil, nil, err
	}
	if err := c.storePreferences(ctx, q, ref, source, wanted); err != nil {
		return nil, nil, err
	}
	if err := c.updateSuppressions(ctx, q, before, wanted, contacts); err != nil {
		return nil, nil, err
	}

	after, _, err = c.applyChoices(ctx, q, ref, defaults)
	if err != nil {
		return nil, nil, err
	}
	return before, after, nil
}

// emptiedCategories returns an opt-out for each category whose last channel changes has turned off. A fallback does not count,
// because it stops with its primary. A link can name an undeclared category, whose other channels are unknown.
func (c *Client) emptiedCategories(ctx context.Context, q store.Querier, before, after, changes []Preference) ([]Preference, error) {
	var emptied []Preference
	for _, change := range changes {
		pref := findPreference(before, change.subject())
		if change.Enabled || pref == nil || !pref.Enabled {
			continue
		}

		whole := Preference{Category: pref.Category, Channel: AllChannels}
		remains := slices.ContainsFunc(after, func(o Preference) bool {
			return o.Category == pref.Category && o.Enabled && o.FallbackFor == ""
		})
		if !remains && !slices.Contains(emptied, whole) {
			emptied = append(emptied, whole)
		}
	}

	if emptied == nil {
		return nil, nil
	}

	declared, err := c.loadCategories(ctx, q)
	if err != nil {
		return nil, err
	}

	undeclared := func(pref Preference) bool { return declared[pref.Category].Via == nil }
	return slices.DeleteFunc(emptied, undeclared), nil
}

// checkChanges returns changes in their declared spelling, with an empty Category for a whole channel. A whole category becomes
// its channels; see expandCategories. They are sorted, so that concurrent calls lock rows in the same order. list has the user's
// state of each entry of defaults. prefix starts the names in errors.
func checkChanges(prefix string, defaults, list, changes []Preference) ([]Preference, error) {
	var wanted []Preference
	given := map[subject]bool{}
	for i, change := range changes {
		field := fmt.Sprintf("%sPreferences[%d].", prefix, i)
		pref, err := changeTarget(field, list, change)
		if err != nil {
			return nil, err
		}

		if pref.Essential && !change.Enabled {
			return nil, invalid(field+"Enabled", "must be true, because the category is essential")
		}
		if given[pref.subject()] {
			return nil, invalid(field+"Channel", "must not be repeated for one category")
		}
		given[pref.subject()] = true

		// A client that sends back the list has not chosen the entries that are off with their whole channel or category.
		offAsWhole := (change.ChannelOff && pref.ChannelOff) || (change.CategoryOff && pref.CategoryOff)
		echoed := offAsWhole && !change.Enabled && !pref.Enabled
		if pref.Essential || echoed {
			continue
		}

		wanted = append(wanted, Preference{Category: pref.Category, Channel: pref.Channel, Enabled: change.Enabled})
	}

	wanted = expandCategories(defaults, list, wanted)
	wanted = dropOverruledOptIns(wanted)
	wanted = append(wanted, restoredCategories(list, wanted)...)

	slices.SortFunc(wanted, func(a, b Preference) int {
		return cmp.Or(cmp.Compare(a.Category, b.Category), cmp.Compare(a.Channel, b.Channel))
	})
	return wanted, nil
}

// changeTarget returns the entry of list that change names, or a new one for a whole channel or category.
func changeTarget(field string, list []Preference, change Preference) (Preference, error) {
	if change.Category == AllCategories {
		used := slices.ContainsFunc(list, func(pref Preference) bool { return covers(change.Channel, pref.Channel) })
		if !used {
			return Preference{}, invalid(field+"Channel", "must be a channel of a declared category")
		}
		return Preference{Channel: change.Channel}, nil
	}

	first := slices.IndexFunc(list, func(pref Preference) bool { return strings.EqualFold(pref.Category, change.Category) })
	if first < 0 {
		return Preference{}, invalid(field+"Category", "must be a declared category")
	}
	if change.Channel == AllChannels {
		return Preference{Category: list[first].Category, Channel: AllChannels, Essential: list[first].Essential}, nil
	}

	pref := findPreference(list, change.subject())
	if pref == nil || pref.Channel != change.Channel {
		return Preference{}, invalid(field+"Channel", "must be a channel of the category")
	}
	return *pref, nil
}

// dropOverruledOptIns removes the opt-ins on the channels that wanted turns off for all categories.
func dropOverruledOptIns(wanted []Preference) []Preference {
	var off []notifyq.Channel
	for _, pref := range wanted {
		if pref.Category == "" && !pref.Enabled {
			off = append(off, pref.Channel)
		}
	}

	return slices.DeleteFunc(wanted, func(pref Preference) bool { return pref.Enabled && overlaps(pref.Channel, off) })
}

// expandCategories replaces the opt-out of a whole category with one for each channel, which has CategoryOff. An opt-in to a whole
// category stays, and adds the channels that it turns on.
func expandCategories(defaults, list, wanted []Preference) []Preference {
	for _, whole := range slices.Clone(wanted) {
		if whole.Channel != AllChannels {
			continue
		}

		if !whole.Enabled {
			wanted = slices.DeleteFunc(wanted, func(pref Preference) bool { return pref.Category == whole.Category })
		}

		for i, pref := range list {
			if pref.Category != whole.Category {
				continue
			}

			if !whole.Enabled {
				wanted = append(wanted, Preference{Category: pref.Category, Channel: pref.Channel, CategoryOff: true})
				continue
			}

			channelOn := !pref.ChannelOff || slices.ContainsFunc(wanted, func(o Preference) bool {
				return o.Category == "" && o.Enabled && covers(o.Channel, pref.Channel)
			})
			turnedOff := defaults[i].Enabled && !pref.Enabled
			if turnedOff && channelOn && findPreference(wanted, pref.subject()) == nil {
				wanted = append(wanted, Preference{Category: pref.Category, Channel: pref.Channel, Enabled: true})
			}
		}
	}

	return wanted
}

// restoredCategories returns an opt-in for each category that is off, and whose channels are all on after wanted.
func restoredCategories(list, wanted []Preference) []Preference {
	enabledAfter := func(pref Preference) bool {
		if change := findPreference(wanted, pref.subject()); change != nil {
			return change.Enabled
		}
		return pref.Enabled
	}

	var restored []Preference
	for _, pref := range wanted {
		listed := findPreference(list, pref.subject())
		if !pref.Enabled || listed == nil || !listed.CategoryOff {
			continue
		}

		staysOff := slices.ContainsFunc(list, func(o Preference) bool {
			return o.Category == pref.Category && !enabledAfter(o)
		})
		if staysOff {
			continue
		}

		whole := Preference{Category: pref.Category, Channel: AllChannels, Enabled: true}
		if !slices.Contains(wanted, whole) && !slices.Contains(restored, whole) {
			restored = append(restored, whole)
		}
	}

	return restored
}

const (
	storePreferencesSQL = `
insert into @user_preferences as p (tenant, ref, category, channel, enabled, changed_at, source, source_at, category_off_at, category_off_source)
select $1::text, $2::uuid, x.category, x.channel, x.enabled::boolean, x.now, $3::text, x.now,
       case when x.whole::boolean then x.now end, case when x.whole::boolean then $3::text end
  from (select unnest($4::text[]) as category, unnest($5::text[]) as channel, unnest($6::text[]) as enabled, unnest($7::text[]) as whole,
               statement_timestamp() as now offset 0) x
on conflict (tenant, ref, category, channel) do update
   set enabled = excluded.enabled, changed_at = excluded.changed_at, source = excluded.source, source_at = excluded.source_at,
       ` + keepCategoryOffSQL + `
returning 1`

	keepCategoryOffSQL = `category_off_at = coalesce(excluded.category_off_at, p.category_off_at),
       category_off_source = coalesce(excluded.category_off_source, p.category_off_source)`

	// A replay leaves an opt-out that is newer than $4.
	turnCategoryOnSQL = `
update @user_preferences p set category_off_at = null, category_off_source = null
 where p.tenant = $1 and p.ref = $2::uuid and p.category = $3
   and (p.category_off_at < $4::text::timestamptz) is true
returning true`

	// A stored "on" would be the latest choice for every category, and so would reverse their opt-outs.
	turnChannelOnSQL = `
delete from @user_preferences p where p.tenant = $1 and p.ref = $2::uuid and p.category = '' and starts_with(p.channel || '.', $3::text || '.')`
)

func (c *Client) storePreferences(ctx context.Context, q store.Querier, ref uuid.UUID, source string, wanted []Preference) error {
	if err := c.showDue(ctx, q, ref); err != nil { // items that are already due follow the earlier choice
		return err
	}

	var rows columns
	var turnedOn []string
	for _, pref := range wanted {
		category := strings.ToLower(pref.Category)
		switch {
		case pref.Channel == AllChannels:
			turnedOn = append(turnedOn, category)
		case pref.Category == "" && pref.Enabled:
			if err := c.exec(ctx, q, turnChannelOnSQL, c.tenant, ref, string(pref.Channel)); err != nil {
				return err
			}
		default:
			rows.add(category, string(pref.Channel), strconv.FormatBool(pref.Enabled), strconv.FormatBool(pref.CategoryOff))
		}
	}

	if rows != nil {
		if err := c.exec(ctx, q, storePreferencesSQL, rows.args(c.tenant, ref, source)...); err != nil {
			return err
		}
	}

	for _, name := range turnedOn {
		if err := c.exec(ctx, q, turnCategoryOnSQL, c.tenant, ref, name, "infinity"); err != nil {
			return err
		}
	}
	return nil
}

// liftsSuppression reports whether pref removes an entry of contact.
func (c *Client) liftsSuppression(pref *Preference, contact *contactSuppressions, entry *store.Suppression) bool {
	return pref.Enabled &&
		covers(pref.Channel, contact.channel) &&
		entry.Channel == string(contact.channel) &&
		c.removedByOptIn(entry, pref.Category)
}

// shareOptOuts turns the entries that wanted will remove into preferences of their addresses' users, because any of them may have
// opted out. It then adds the other users' preferences to contacts.
func (c *Client) shareOptOuts(
	ctx context.Context, q store.Querier, ref uuid.UUID, wanted []Preference, contacts []contactSuppressions,
) error {
	var ids []uuid.UUID
	var addresses []string
	for _, contact := range contacts {
		addresses = append(addresses, contact.canonical)
		for _, entry := range contact.entries {
			if slices.ContainsFunc(wanted, func(pref Preference) bool { return c.liftsSuppression(&pref, &contact, &entry) }) {
				ids = append(ids, entry.ID)
			}
		}
	}

	if err := c.core.Store.ShareOptOuts(ctx, q, addresses, c.tenant, ids); err != nil {
		return err
	}

	derived, err := c.core.Store.UserOptOuts(ctx, q, store.SuppressionFilter{Tenant: &c.tenant, Addresses: addresses})
	if err != nil {
		return err
	}

	for _, entry := range derived {
		for i := range contacts {
			if entry.Owner != ref && entry.Address == contacts[i].canonical {
				contacts[i].others = append(contacts[i].others, entry)
			}
		}
	}
	return nil
}

// wasEnabled returns the previous state of what pref is about.
func wasEnabled(before []Preference, pref *Preference) bool {
	if pref.Category != "" {
		return findPreference(before, pref.subject()).Enabled
	}
	return !slices.ContainsFunc(before, func(b Preference) bool { return b.ChannelOff && covers(pref.Channel, b.Channel) })
}

// updateSuppressions removes the entries that opt-ins reverse, and writes one event for each address and change. There is none
// while another user's opt-out keeps the address unsubscribed.
func (c *Client) updateSuppressions(
	ctx context.Context, q store.Querier, before, wanted []Preference, contacts []contactSuppressions,
) error {
	var added, removed []store.Suppression
	for _, pref := range wanted {
		if pref.Channel == AllChannels { // its channels have their own entries
			continue
		}

		changed := wasEnabled(before, &pref) != pref.Enabled
		for _, contact := range contacts {
			if !covers(pref.Channel, contact.channel) {
				continue
			}

			announce, err := c.updateContactSuppressions(ctx, q, &pref, &contact, changed)
			if err != nil {
				return err
			}
			if !announce {
				continue
			}

			event := store.Suppression{
				Tenant:    c.tenant,
				Channel:   string(contact.channel),
				Address:   contact.canonical,
				Spelling:  address.Bare(contact.address),
				Category:  pref.Category,
				Reason:    store.SuppressUnsubscribe,
				CreatedAt: time.Now(),
				Automatic: true,
				Event:     c.core.ReportEvents,
			}
			if pref.Enabled {
				removed = append(removed, event)
			} else {
				added = append(added, event)
			}
		}
	}

	if err := c.core.Store.AnnounceOptOuts(ctx, q, store.TopicSuppressionAdded, added); err != nil {
		return err
	}
	return c.core.Store.AnnounceOptOuts(ctx, q, store.TopicSuppressionRemoved, removed)
}

// updateContactSuppressions removes the entries of contact that pref lifts. It reports whether the caller must write an event
// for the contact. changed means that pref differs from the previous state.
func (c *Client) updateContactSuppressions(
	ctx context.Context,
	q store.Querier,
	pref *Preference,
	contact *contactSuppressions,
	changed bool,
) (bool, error) {
	shared := slices.ContainsFunc(contact.others, func(entry store.Suppression) bool {
		return entry.Channel == string(contact.channel) && strings.EqualFold(entry.Category, pref.Category)
	})

	announce := changed && !contact.device && !contact.past && !shared
	if !pref.Enabled {
		return announce, nil
	}

	for _, entry := range contact.entries {
		if entry.Channel != string(contact.channel) || entry.Reason != store.SuppressUnsubscribe {
			continue
		}

		sameCategory := strings.EqualFold(entry.Category, pref.Category)
		if !c.liftsSuppression(pref, contact, &entry) {
			inTenant := entry.AllTenants || entry.Tenant == c.tenant
			if inTenant && (entry.Category == "" || sameCategory) {
				announce = false // the address is still unsubscribed
			}
			continue
		}

		if sameCategory && entry.Address != "" {
			announce = false // the removal has its own event
		}

		_, err := c.core.Store.RemoveSuppressions(ctx, q, store.Removal{
			SuppressionFilter: store.SuppressionFilter{ID: entry.ID},
			Event:             c.core.ReportEvents,
			Silent:            shared || !sameCategory || announce,
		})
		if err != nil {
			return false, err
		}
	}

	return announce, nil
}

// unchangedBy reports whether importing pref would change nothing.
func (all choices) unchangedBy(pref Preference) bool {
	if _, off := all.categoryOff(pref.Category); pref.CategoryOff && !off {
		return false
	}

	s := subject{category: strings.ToLower(pref.Category), channel: pref.Channel}
	return slices.ContainsFunc(all, func(ch choice) bool {
		optedOut := !ch.enabled && !ch.reset
		return ch.subject == s && (pref.Enabled || optedOut)
	})
}
