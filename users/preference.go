package users

import (
	"cmp"
	"context"
	"fmt"
	"maps"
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

// Preference is whether a user wants one category on one channel. An essential category is always on. Otherwise, the user's
// latest choice applies, or else the category's default.
type Preference struct {
	Category string          `json:"category"`
	Channel  notifyq.Channel `json:"channel"`
	Enabled  bool            `json:"enabled"`

	// The remaining fields are only results.

	// Title is the category's title, or else its name.
	Title string `json:"title"`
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

func (p *Preference) subject() subject { return subject{p.Category, p.Channel} }

// is reports whether p decides about s.
func (p *Preference) is(s subject) bool {
	return strings.EqualFold(p.Category, s.category) && covers(p.Channel, s.channel)
}

// choice is a stored preference, or an unsubscribe entry of a past address.
type choice struct {
	subject // an empty category covers all
	enabled bool
	at      time.Time
	fixed   bool // it is an entry that turning the channel on does not remove

	source   string    // empty if an earlier release stored it
	sourceAt time.Time // differs from at for an import
}

// choices is everything that one user has chosen.
type choices []choice

// enabled returns the latest choice about a category and channel, or else byDefault.
func (all choices) enabled(name string, channel notifyq.Channel, byDefault bool) bool {
	return all.latest(name, channel, choice{enabled: byDefault}).enabled
}

func (all choices) latest(name string, channel notifyq.Channel, byDefault choice) choice {
	latest := byDefault
	for _, ch := range all {
		if covers(ch.channel, channel) && (ch.category == "" || strings.EqualFold(ch.category, name)) && !ch.at.Before(latest.at) {
			latest = ch
		}
	}
	return latest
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

// A past address that another user now has speaks for this user only until it was removed. Store.KeepOptOuts has copied
// the user's later entries, so a send need not read every owner of the address.
const choicesSQL = `
select u.ref, x.* from unnest($1::text[]::uuid[]) u (ref)
 cross join lateral (select m.tenant from @users m where m.ref = u.ref offset 0) m
 cross join lateral (
    select m.tenant, '', p.category, p.channel, p.enabled, p.changed_at,
           case when p.source_at >= p.changed_at then p.source else '' end, greatest(p.source_at, p.changed_at)
      from @user_preferences p where p.tenant = m.tenant and p.ref = u.ref
    union all
    select m.tenant, k.canonical, '', k.channel, false,
           (select k.removed_at from @user_contacts o
             where o.canonical = k.canonical and o.tenant || '' = k.tenant and o.channel || '' = k.channel and o.removed_at is null limit 1),
           '', null
      from @user_contacts k where k.tenant = m.tenant and k.ref = u.ref and k.removed_at is not null and not k.device
    offset 0) x`

// loadChoices returns the choices of users in any tenants, by ref. An unsubscribe entry of a past address counts as one, so it
// follows the user to a new address, even if an old link creates it later. The worker applies the entries of the current address.
func (c *Client) loadChoices(ctx context.Context, q store.Querier, refs ...uuid.UUID) (map[uuid.UUID]choices, error) {
	type row struct {
		choice
		ref             uuid.UUID
		tenant, address string
	}
	var r row
	var at, sourceAt pgtype.Timestamptz
	var past []row
	var addresses []string
	all := map[uuid.UUID]choices{}
	targets := []any{&r.ref, &r.tenant, &r.address, &r.category, (*string)(&r.channel), &r.enabled, &at, &r.source, &sourceAt}
	err := c.query(ctx, q, choicesSQL, []any{uuid.UUIDs(refs).Strings()}, targets, func() error {
		if r.at, r.sourceAt = at.Time, sourceAt.Time; r.address == "" {
			all[r.ref] = append(all[r.ref], r.choice)
		} else {
			past, addresses = append(past, r), append(addresses, r.address)
		}
		return nil
	})
	if err != nil {
		return nil, err
	}
	entries, err := c.core.Store.ReadSuppressions(ctx, q, addresses)
	for _, r := range past {
		for _, e := range entries[r.address] {
			if at, ok := e.IsOptOutOf(r.ref, r.tenant, string(r.channel), r.at); ok {
				all[r.ref] = append(all[r.ref], choice{subject{e.Category, r.channel}, false, at, e.Source != store.FromPreference, fromAddress, at})
			}
		}
	}
	return all, err
}

// suppressible is an address or device whose suppressions concern a user.
type suppressible struct {
	channel            notifyq.Channel
	canonical, address string
	device, past       bool
	entries            []store.Suppression
	others             []store.Suppression // the opt-outs of the address's other users
}

// Past contacts are listed only if they are addresses that no other user has or had. An entry may be that user's opt-out.
const suppressibleSQL = `
select k.channel, k.canonical, k.address, k.device, k.removed_at is not null from @user_contacts k
 where k.tenant = $1 and k.ref = $2::uuid
   and (k.removed_at is null or not k.device and not exists (
           select from @user_contacts o
            where o.canonical = k.canonical and o.tenant || '' = k.tenant and o.channel || '' = k.channel and o.ref <> k.ref offset 0))`

func (c *Client) loadSuppressible(ctx context.Context, q store.Querier, ref uuid.UUID) (all []suppressible, err error) {
	var k suppressible
	var addresses []string
	targets := []any{(*string)(&k.channel), &k.canonical, &k.address, &k.device, &k.past}
	err = c.query(ctx, q, suppressibleSQL, []any{c.tenant, ref}, targets, func() error {
		all, addresses = append(all, k), append(addresses, k.canonical)
		return nil
	})
	if err != nil {
		return nil, err
	}
	entries, err := c.core.Store.ReadSuppressions(ctx, q, addresses)
	for i := range all {
		for _, e := range entries[all[i].canonical] {
			if e.Spares(ref) {
				all[i].others = append(all[i].others, e)
			} else {
				all[i].entries = append(all[i].entries, e)
			}
		}
	}
	return all, err
}

// removedByOptIn reports whether opting in to a category removes e. The name is empty for a whole channel. A wider entry stays,
// unless it was a user's own choice, which then becomes a preference again.
func (c *Client) removedByOptIn(e *store.Suppression, name string) bool {
	if e.Reason != store.SuppressUnsubscribe || e.AllTenants || e.Tenant != c.tenant {
		return false
	}
	if e.Category == "" {
		return e.Source == store.FromPreference
	}
	return strings.EqualFold(e.Category, name)
}

// applySuppressions changes p if every current contact on its channel is suppressed.
func (c *Client) applySuppressions(p *Preference, contacts []suppressible) {
	result := *p
	for _, k := range contacts {
		if k.past || !covers(p.Channel, k.channel) {
			continue
		}
		var job store.Claimed
		job.Tenant, job.Channel, job.Category = c.tenant, string(k.channel), p.Category
		reachable := true
		for _, e := range k.entries {
			if !suppression.Blocks(&e, &job, p.Essential) {
				continue
			}
			reachable, result.Enabled = false, result.Enabled && e.Reason != store.SuppressUnsubscribe
			result.ChannelOff = result.ChannelOff || c.removedByOptIn(&e, "")
			if !c.removedByOptIn(&e, p.Category) {
				result.Blocked = notifyq.SuppressionReason(e.Reason)
			}
		}
		if reachable {
			return
		}
	}
	*p = result
}

const essentialNamesSQL = `
select p.category from @category_policies p where p.category = any($1::text[]) and ` + isEssentialSQL

const isEssentialSQL = `not p.override and p.tenant = '' and p.rules ->> 'essential' = 'true'`

// defaultPreferences returns an entry for each declared channel. It adds one for linked if that is set and is not declared,
// because a link must keep working after its category has changed.
func (c *Client) defaultPreferences(ctx context.Context, q store.Querier, linked subject) ([]Preference, error) {
	categories, err := c.categories(ctx, q)
	if err != nil {
		return nil, err
	}
	list, names := []Preference{}, slices.Sorted(maps.Keys(categories))
	for _, name := range names {
		title := cmp.Or(categories[name].Title, name)
		for _, v := range categories[name].Via {
			list = append(list, Preference{Category: name, Title: title, Channel: v.Channel, Enabled: !v.OptIn})
			if v.Fallback != "" {
				list = append(list, Preference{Category: name, Title: title, Channel: v.Fallback, Enabled: true, FallbackFor: v.Channel})
			}
		}
	}
	if linked != (subject{}) && findPreference(list, linked) == nil {
		title := cmp.Or(categories[linked.category].Title, linked.category)
		list = append(list, Preference{Category: linked.category, Title: title, Channel: linked.channel, Enabled: true})
		slices.SortStableFunc(list, func(a, b Preference) int { return cmp.Compare(a.Category, b.Category) })
	}
	var name string
	essential := map[string]bool{}
	err = c.query(ctx, q, essentialNamesSQL, []any{append(names, linked.category)}, []any{&name}, func() error {
		essential[name] = true
		return nil
	})
	for i := range list {
		list[i].Essential = essential[list[i].Category]
	}
	return list, err
}

func (c *Client) listPreferences(ctx context.Context, q store.Querier, ref uuid.UUID, linked subject) ([]Preference, []suppressible, error) {
	list, err := c.defaultPreferences(ctx, q, linked)
	if err != nil {
		return nil, nil, err
	}
	chosen, err := c.loadChoices(ctx, q, ref)
	if err != nil {
		return nil, nil, err
	}
	contacts, err := c.loadSuppressible(ctx, q, ref)
	for i := range list {
		p := &list[i]
		p.Enabled = p.Essential || chosen[ref].enabled(p.Category, p.Channel, p.Enabled)
		p.ChannelOff = !p.Essential && chosen[ref].channelOff(p.Channel)
		c.applySuppressions(p, contacts)
	}
	return list, contacts, err
}

func findPreference(list []Preference, s subject) *Preference {
	for i := range list {
		if list[i].is(s) {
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
	err = c.readUser(ctx, "get preferences", id, func(q store.Querier, u signer) (err error) {
		list, _, err = c.listPreferences(ctx, q, u.ref, linked)
		return err
	})
	return list, err
}

// SetPreferences stores 1 to 3,200 choices, all or none, and returns all of the user's preferences. Each must name a declared
// category, in any case, and one of its channels, or [AllCategories] and any category's channel. Turning a whole channel off wins
// over opt-ins in the same call. A choice applies to waiting jobs within two seconds.
//
// An opt-out is also an entry of the suppression list, so it stops jobs that name only the user's address. Opting in
// removes the address's unsubscribe entry for that category. Any other suppression stays, and is returned in
// Preference.Blocked. A change on a channel with an address causes the event [notifyq.TopicSuppressionAdded] or
// [notifyq.TopicSuppressionRemoved], as an unsubscribe link does.
func (c *Client) SetPreferences(ctx context.Context, id string, changes ...Preference) ([]Preference, error) {
	return c.setPreferences(ctx, id, fromAPI, subject{}, changes)
}

func (c *Client) setPreferences(ctx context.Context, id, source string, linked subject, changes []Preference) (list []Preference, err error) {
	if err := c.checkID("ID", id); err != nil {
		return nil, err
	}
	if len(changes) == 0 || len(changes) > maxPreferences {
		return nil, invalid("Preferences", fmt.Sprintf("must have 1 to %d entries", maxPreferences))
	}
	// An opt-out must be accepted even during a purge. The user's lock keeps it from leaving a row behind.
	err = c.atomically(ctx, "set preferences", func(q store.Querier) error {
		ref, err := c.lockUser(ctx, q, id)
		if err != nil {
			return err
		}
		before, contacts, err := c.listPreferences(ctx, q, ref, linked)
		if err != nil {
			return err
		}
		wanted, err := checkChanges("", before, changes)
		if list = before; err != nil || wanted == nil {
			return err
		}
		if err := c.shareOptOuts(ctx, q, ref, wanted, contacts); err != nil {
			return err
		}
		if err := c.writePreferenceEvents(ctx, q, id, ref, wanted); err != nil {
			return err
		}
		if err := c.storePreferences(ctx, q, ref, source, wanted); err != nil {
			return err
		}
		if err := c.updateSuppressions(ctx, q, before, wanted, contacts); err != nil {
			return err
		}
		list, _, err = c.listPreferences(ctx, q, ref, linked)
		return err
	})
	if err != nil {
		return nil, err
	}
	return list, nil
}

// checkChanges returns changes in their declared spelling, with an empty Category for a whole channel. They are sorted, so that
// concurrent calls lock rows in the same order. prefix starts the names in errors.
func checkChanges(prefix string, list, changes []Preference) (wanted []Preference, err error) {
	given := map[subject]bool{}
	for i, change := range changes {
		field := fmt.Sprintf("%sPreferences[%d].", prefix, i)
		p := findPreference(list, change.subject())
		if change.Category == AllCategories {
			if !slices.ContainsFunc(list, func(p Preference) bool { return covers(change.Channel, p.Channel) }) {
				return nil, invalid(field+"Channel", "must be a channel of a declared category")
			}
			p = &Preference{Channel: change.Channel}
		}
		switch {
		case p == nil && !slices.ContainsFunc(list, func(p Preference) bool { return strings.EqualFold(p.Category, change.Category) }):
			return nil, invalid(field+"Category", "must be a declared category")
		case p == nil || p.Channel != change.Channel:
			return nil, invalid(field+"Channel", "must be a channel of the category")
		case p.Essential && !change.Enabled:
			return nil, invalid(field+"Enabled", "must be true, because the category is essential")
		case given[p.subject()]:
			return nil, invalid(field+"Channel", "must not be repeated for one category")
		}
		given[p.subject()] = true
		echo := change.ChannelOff && !change.Enabled && p.ChannelOff && !p.Enabled
		if !p.Essential && !echo { // a client that sends back the list has not chosen these
			wanted = append(wanted, Preference{Category: p.Category, Channel: p.Channel, Enabled: change.Enabled})
		}
	}
	off := slices.DeleteFunc(slices.Clone(wanted), func(p Preference) bool { return p.Category != "" || p.Enabled })
	wanted = slices.DeleteFunc(wanted, func(p Preference) bool {
		return p.Enabled && slices.ContainsFunc(off, func(o Preference) bool { return covers(o.Channel, p.Channel) || covers(p.Channel, o.Channel) })
	})
	slices.SortFunc(wanted, func(a, b Preference) int {
		return cmp.Or(cmp.Compare(a.Category, b.Category), cmp.Compare(a.Channel, b.Channel))
	})
	return wanted, nil
}

const (
	storePreferencesSQL = `
insert into @user_preferences (tenant, ref, category, channel, enabled, changed_at, source, source_at)
select $1::text, $2::uuid, x.category, x.channel, x.enabled::boolean, x.now, $3::text, x.now
  from (select unnest($4::text[]) as category, unnest($5::text[]) as channel, unnest($6::text[]) as enabled,
               statement_timestamp() as now offset 0) x
on conflict (tenant, ref, category, channel) do update
   set enabled = excluded.enabled, changed_at = excluded.changed_at, source = excluded.source, source_at = excluded.source_at
returning 1`

	// A stored "on" would be the latest choice for every category, and so would reverse their opt-outs.
	turnChannelOnSQL = `
delete from @user_preferences p where p.tenant = $1 and p.ref = $2::uuid and p.category = '' and starts_with(p.channel || '.', $3::text || '.')`
)

func (c *Client) storePreferences(ctx context.Context, q store.Querier, ref uuid.UUID, source string, wanted []Preference) error {
	if err := c.showDue(ctx, q, ref); err != nil { // items that are already due follow the earlier choice
		return err
	}
	var rows columns
	for _, p := range wanted {
		if p.Category != "" || !p.Enabled {
			rows.add(strings.ToLower(p.Category), string(p.Channel), strconv.FormatBool(p.Enabled))
		} else if err := c.exec(ctx, q, turnChannelOnSQL, c.tenant, ref, string(p.Channel)); err != nil {
			return err
		}
	}
	if rows == nil {
		return nil
	}
	return c.exec(ctx, q, storePreferencesSQL, rows.args(c.tenant, ref, source)...)
}

// lifts reports whether the choice p removes an entry of the contact k.
func (c *Client) lifts(p *Preference, k *suppressible, e *store.Suppression) bool {
	return p.Enabled && covers(p.Channel, k.channel) && e.Channel == string(k.channel) && c.removedByOptIn(e, p.Category)
}

// shareOptOuts turns the entries that wanted will remove into preferences of their addresses' users, because any of them may have
// opted out. It then adds the other users' preferences to contacts.
func (c *Client) shareOptOuts(ctx context.Context, q store.Querier, ref uuid.UUID, wanted []Preference, contacts []suppressible) error {
	var ids []uuid.UUID
	var addresses []string
	for _, k := range contacts {
		addresses = append(addresses, k.canonical)
		for _, e := range k.entries {
			if slices.ContainsFunc(wanted, func(p Preference) bool { return c.lifts(&p, &k, &e) }) {
				ids = append(ids, e.ID)
			}
		}
	}
	if err := c.core.Store.ShareOptOuts(ctx, q, addresses, c.tenant, ids); err != nil {
		return err
	}
	derived, err := c.core.Store.UserOptOuts(ctx, q, store.SuppressionFilter{Tenant: &c.tenant, Addresses: addresses})
	for _, e := range derived {
		for i := range contacts {
			if e.Owner != ref && e.Address == contacts[i].canonical {
				contacts[i].others = append(contacts[i].others, e)
			}
		}
	}
	return err
}

// wasEnabled returns the previous state of what p is about.
func wasEnabled(before []Preference, p *Preference) bool {
	if p.Category != "" {
		return findPreference(before, p.subject()).Enabled
	}
	return !slices.ContainsFunc(before, func(b Preference) bool { return b.ChannelOff && covers(p.Channel, b.Channel) })
}

// updateSuppressions removes the entries that opt-ins reverse, and writes one event for each address and change. There is none
// while another user's opt-out keeps the address unsubscribed.
func (c *Client) updateSuppressions(ctx context.Context, q store.Querier, before, wanted []Preference, contacts []suppressible) error {
	events := map[bool][]store.Suppression{} // by Enabled
	for _, p := range wanted {
		changed := wasEnabled(before, &p) != p.Enabled
		for _, k := range contacts {
			if !covers(p.Channel, k.channel) {
				continue
			}
			shared := slices.ContainsFunc(k.others, func(e store.Suppression) bool {
				return e.Channel == string(k.channel) && strings.EqualFold(e.Category, p.Category)
			})
			announce := changed && !k.device && !k.past && !shared
			for _, e := range k.entries {
				if !p.Enabled || e.Channel != string(k.channel) || e.Reason != store.SuppressUnsubscribe {
					continue
				}
				if c.lifts(&p, &k, &e) {
					same := strings.EqualFold(e.Category, p.Category)
					announce = announce && (!same || e.Address == "") // otherwise the removal has its own event
					removal := store.Removal{
						SuppressionFilter: store.SuppressionFilter{ID: e.ID}, Event: c.core.ReportEvents, Silent: shared || !same || announce,
					}
					if _, err := c.core.Store.RemoveSuppressions(ctx, q, removal); err != nil {
						return err
					}
				} else if (e.AllTenants || e.Tenant == c.tenant) && (e.Category == "" || strings.EqualFold(e.Category, p.Category)) {
					announce = false // the address is still unsubscribed
				}
			}
			if announce {
				events[p.Enabled] = append(events[p.Enabled], store.Suppression{
					Tenant: c.tenant, Channel: string(k.channel), Address: k.canonical, Spelling: address.Bare(k.address), Category: p.Category,
					Reason: store.SuppressUnsubscribe, CreatedAt: time.Now(), Automatic: true, Event: c.core.ReportEvents,
				})
			}
		}
	}
	if err := c.core.Store.AnnounceOptOuts(ctx, q, store.TopicSuppressionAdded, events[false]); err != nil {
		return err
	}
	return c.core.Store.AnnounceOptOuts(ctx, q, store.TopicSuppressionRemoved, events[true])
}
