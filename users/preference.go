package users

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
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

// Preference is whether a user wants one category on one channel. An essential category is always on. Otherwise, the user's
// latest choice applies, or else the category's default.
type Preference struct {
	Category string          `json:"category"`
	Channel  notifyq.Channel `json:"channel"`
	Enabled  bool            `json:"enabled"`

	// The remaining fields are ignored by [Client.SetPreferences].

	// Title is the category's title, or else its name.
	Title string `json:"title"`
	// Essential means that the category's policy is essential, so it cannot be turned off.
	Essential bool `json:"essential"`
	// FallbackFor is set if Channel is only the fallback of that channel. Turning off that channel also stops its fallback.
	FallbackFor notifyq.Channel `json:"fallbackFor,omitempty"`
	// Blocked is the reason of a suppression that stops these notifications, and that opting in does not remove. It is
	// "unsubscribe" only for an entry that covers every category or every tenant.
	Blocked notifyq.SuppressionReason `json:"blocked,omitempty"`
}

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
}

// choices is everything that one user has chosen.
type choices []choice

// enabled returns the latest choice about a category and channel, or else byDefault.
func (all choices) enabled(name string, channel notifyq.Channel, byDefault bool) bool {
	latest := choice{enabled: byDefault}
	for _, ch := range all {
		if covers(ch.channel, channel) && (ch.category == "" || strings.EqualFold(ch.category, name)) && !ch.at.Before(latest.at) {
			latest = ch
		}
	}
	return latest.enabled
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
    select m.tenant, '', p.category, p.channel, p.enabled, p.changed_at
      from @user_preferences p where p.tenant = m.tenant and p.ref = u.ref
    union all
    select m.tenant, k.canonical, '', k.channel, false,
           (select k.removed_at from @user_contacts o
             where o.canonical = k.canonical and o.tenant || '' = k.tenant and o.channel || '' = k.channel and o.removed_at is null limit 1)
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
	var at pgtype.Timestamptz
	var past []row
	var addresses []string
	all := map[uuid.UUID]choices{}
	targets := []any{&r.ref, &r.tenant, &r.address, &r.category, (*string)(&r.channel), &r.enabled, &at}
	err := c.query(ctx, q, choicesSQL, []any{uuid.UUIDs(refs).Strings()}, targets, func() error {
		if r.at = at.Time; r.address == "" {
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
			if at, ok := e.IsOptOutOf(r.tenant, string(r.channel), r.at); ok {
				all[r.ref] = append(all[r.ref], choice{subject{e.Category, r.channel}, false, at})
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
		all[i].entries = entries[all[i].canonical]
	}
	return all, err
}

// removedByOptIn reports whether e is no more than the opposite of opting in to a category. Removing a wider entry would
// resubscribe the address to other mail.
func (c *Client) removedByOptIn(e *store.Suppression, name string) bool {
	return e.Reason == store.SuppressUnsubscribe && !e.AllTenants && e.Tenant == c.tenant && strings.EqualFold(e.Category, name)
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
select p.category from @category_policies p
 where not p.override and p.tenant = '' and p.category = any($1::text[]) and p.rules ->> 'essential' = 'true'`

// listPreferences returns an entry for each declared channel. It adds one for linked if that is set and is not declared,
// because a link must keep working after its category has changed.
func (c *Client) listPreferences(ctx context.Context, q store.Querier, ref uuid.UUID, linked subject) ([]Preference, []suppressible, error) {
	categories, err := c.categories(ctx, q, categoriesSQL)
	if err != nil {
		return nil, nil, err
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
		p.Essential = essential[p.Category]
		p.Enabled = p.Essential || chosen[ref].enabled(p.Category, p.Channel, p.Enabled)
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
// category, in any case, and one of its channels. It applies to waiting jobs within two seconds.
//
// Opting in also removes the address's unsubscribe entry for that category. Any other suppression stays, and is returned in
// Preference.Blocked. A change on a channel with an address causes the event [notifyq.TopicSuppressionAdded] or
// [notifyq.TopicSuppressionRemoved], as an unsubscribe link does.
func (c *Client) SetPreferences(ctx context.Context, id string, changes ...Preference) ([]Preference, error) {
	return c.setPreferences(ctx, id, subject{}, changes)
}

func (c *Client) setPreferences(ctx context.Context, id string, linked subject, changes []Preference) (list []Preference, err error) {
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
		wanted, err := checkChanges(before, changes)
		if list = before; err != nil || wanted == nil {
			return err
		}
		if err := c.storePreferences(ctx, q, ref, wanted); err != nil {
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

// checkChanges returns changes in their declared spelling. They are sorted, so that concurrent calls lock rows in the same order.
func checkChanges(list, changes []Preference) (wanted []Preference, err error) {
	given := map[subject]bool{}
	for i, change := range changes {
		field := fmt.Sprintf("Preferences[%d].", i)
		p := findPreference(list, change.subject())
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
		if !p.Essential { // a client that sends back the list has not opted in
			wanted = append(wanted, Preference{Category: p.Category, Channel: p.Channel, Enabled: change.Enabled})
		}
	}
	slices.SortFunc(wanted, func(a, b Preference) int {
		return cmp.Or(cmp.Compare(a.Category, b.Category), cmp.Compare(a.Channel, b.Channel))
	})
	return wanted, nil
}

const storePreferencesSQL = `
insert into @user_preferences (tenant, ref, category, channel, enabled, changed_at)
select $1::text, $2::uuid, x.category, x.channel, x.enabled, x.now
  from (select unnest($3::text[]) as category, unnest($4::text[]) as channel, unnest($5::boolean[]) as enabled,
               statement_timestamp() as now offset 0) x
on conflict (tenant, ref, category, channel) do update set enabled = excluded.enabled, changed_at = excluded.changed_at
returning 1`

func (c *Client) storePreferences(ctx context.Context, q store.Querier, ref uuid.UUID, wanted []Preference) error {
	var categories, channels []string
	var enabled []bool
	for _, p := range wanted {
		categories, channels = append(categories, strings.ToLower(p.Category)), append(channels, string(p.Channel))
		enabled = append(enabled, p.Enabled)
	}
	return c.exec(ctx, q, storePreferencesSQL, c.tenant, ref, categories, channels, enabled)
}

// updateSuppressions removes the entries that opt-ins reverse, and writes one event for each address and change.
func (c *Client) updateSuppressions(ctx context.Context, q store.Querier, before, wanted []Preference, contacts []suppressible) error {
	events := map[bool][]store.Suppression{} // by Enabled
	for _, p := range wanted {
		changed := findPreference(before, p.subject()).Enabled != p.Enabled
		for _, k := range contacts {
			if !covers(p.Channel, k.channel) {
				continue
			}
			announce := changed && !k.device && !k.past
			for _, e := range k.entries {
				if !p.Enabled || e.Channel != string(k.channel) || e.Reason != store.SuppressUnsubscribe {
					continue
				}
				if c.removedByOptIn(&e, p.Category) {
					announce = false // the removal has its own event
					removal := store.Removal{SuppressionFilter: store.SuppressionFilter{ID: e.ID}, Event: c.core.ReportEvents}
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
