package users

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/store"
)

// SetPreferences stores 1 to 3,200 choices, all or none, and returns all of the user's preferences. Each must name a declared
// category, in any case, and one of its channels or [AllChannels]. It may also name [AllCategories] and any category's channel.
// Turning off a whole channel or category wins over opt-ins in the same call. A choice applies to waiting jobs within two seconds.
// An essential category is always on, so turning it on stores no choice.
//
// An opt-out is also an entry of the suppression list, so it stops jobs that name only the user's address. Opting in
// removes the address's unsubscribe entry for that category. Any other suppression stays, and is returned in
// Preference.Blocked. A change on a channel with an address causes the event [notifyq.TopicSuppressionAdded] or
// [notifyq.TopicSuppressionRemoved], as an unsubscribe link does. There is no event while another user's opt-out
// keeps the address unsubscribed.
func (c *Client) SetPreferences(ctx context.Context, id string, changes ...Preference) ([]Preference, error) {
	if err := c.checkPreferenceCall(id, changes); err != nil {
		return nil, err
	}

	// An opt-out must be accepted even during a purge. The user's lock keeps it from leaving a row behind.
	var list []Preference
	err := c.forUser(ctx, id, c.atomically, "set preferences", func(q store.Querier) error {
		ref, err := c.lockUser(ctx, q, id)
		if err != nil {
			return err
		}
		if err := c.lockChoices(ctx, q, ref.String()); err != nil {
			return err
		}

		by := chooser{id: id, ref: ref, source: fromAPI}
		if err := c.loadChooser(ctx, q, &by, subject{}); err != nil {
			return err
		}

		if err := c.changePreferences(ctx, q, &by, changes); err != nil {
			return err
		}

		list, err = c.preferencesOf(ctx, q, &by)
		return err
	})
	if err != nil {
		return nil, err
	}

	return list, nil
}

func (c *Client) checkPreferenceCall(id string, changes []Preference) error {
	if err := c.checkID("ID", id); err != nil {
		return err
	}
	if len(changes) == 0 || len(changes) > maxPreferences {
		return invalid("Preferences", fmt.Sprintf("must have 1 to %d entries", maxPreferences))
	}
	return nil
}

// setOwnPreferences is SetPreferences for a user with a token, and also returns the time of her latest opt-out. shown is that
// time as her client last knew it. Unless it is zero, an opt-in must not reverse a later opt-out.
func (c *Client) setOwnPreferences(
	ctx context.Context, id string, changes []Preference, shown time.Time,
) (list []Preference, latestOptOut time.Time, err error) {
	if err := c.checkPreferenceCall(id, changes); err != nil {
		return nil, time.Time{}, err
	}

	needsCheck := !shown.IsZero() && hasOptIn(changes)
	err = c.atomically(ctx, "set preferences", func(q store.Querier) error {
		ref, err := c.lockForOwnChange(ctx, q, id, needsCheck)
		if err != nil {
			return err
		}

		by := chooser{id: id, ref: ref, source: fromToken}
		if err := c.loadChooser(ctx, q, &by, subject{}); err != nil {
			return err
		}

		if needsCheck {
			if err := c.refuseStale(&by, changes, shown); err != nil {
				return err
			}
		}

		before := c.applyConsent(by.defaults, *by.stored)
		if err := c.changePreferences(ctx, q, &by, changes); err != nil {
			return err
		}
		if err := c.turnOffEmptied(ctx, q, &by, before, changes); err != nil {
			return err
		}

		list, err = c.preferencesOf(ctx, q, &by)
		if err != nil {
			return err
		}

		latestOptOut = by.stored.latestOptOut()
		return nil
	})
	return list, latestOptOut, err
}

// A chooser is a locked user whose preferences are being changed.
type chooser struct {
	id       string
	ref      uuid.UUID
	source   string
	defaults []Preference
	declared map[string]Category
	stored   *consent // nil from a change until preferencesOf reads it again

	// seenOptOut, if set, keeps the suppressions that are newer. Their writers know only an address, and so take no lock of a user.
	seenOptOut time.Time
}

// loadChooser reads the defaults and the consent of by.
func (c *Client) loadChooser(ctx context.Context, q store.Querier, by *chooser, linked subject) error {
	var found foundDefaults
	stored, err := c.loadConsent(ctx, q, by.ref, c.defaultsStmts(&found, linked)...)
	if err != nil {
		return err
	}

	by.defaults = found.list(linked)
	by.declared = found.categories
	by.stored = &stored
	return nil
}

// preferencesOf returns the user's current preferences. It reads them only once between two changes.
func (c *Client) preferencesOf(ctx context.Context, q store.Querier, by *chooser) ([]Preference, error) {
	if by.stored == nil {
		stored, err := c.loadConsent(ctx, q, by.ref)
		if err != nil {
			return nil, err
		}
		by.stored = &stored
	}
	return c.applyConsent(by.defaults, *by.stored), nil
}

// turnOffEmptied follows a user's own changes. A user who turns off a category's last channel means the whole category.
func (c *Client) turnOffEmptied(ctx context.Context, q store.Querier, by *chooser, before, changes []Preference) error {
	after, err := c.preferencesOf(ctx, q, by)
	if err != nil {
		return err
	}

	emptied := emptiedCategories(by.declared, before, after, changes)
	if len(emptied) == 0 {
		return nil
	}
	return c.changePreferences(ctx, q, by, emptied)
}

func (c *Client) changePreferences(ctx context.Context, q store.Querier, by *chooser, changes []Preference) error {
	before, err := c.preferencesOf(ctx, q, by)
	if err != nil {
		return err
	}

	wanted, err := checkChanges("", by.defaults, before, changes)
	if err != nil {
		return err
	}
	if len(wanted) == 0 {
		return nil
	}

	stored := by.stored
	by.stored = nil
	for i := range stored.contacts {
		stored.contacts[i].keepAfter = by.seenOptOut
	}

	if err := c.shareOptOuts(ctx, q, wanted, stored.contacts); err != nil {
		return err
	}

	// An opt-out of what is already off causes no event, and decides about no due item.
	var due []dueItem
	hasEffect := func(pref Preference) bool { return pref.Enabled || pref.Category == "" || wasEnabled(before, &pref) }
	if slices.ContainsFunc(wanted, hasEffect) {
		var derived []store.Suppression
		readOthers := c.store.UserOptOutsStmt(&derived, c.tenant, canonicalsOf(stored.contacts))
		if err := c.store.QueryAll(ctx, q, readOthers, c.dueItemsStmt(&due, by.ref)); err != nil {
			return err
		}
		addOthers(stored.contacts, by.ref, derived)
	}

	if err := c.writePreferenceEvents(ctx, q, by.id, by.ref, before, wanted); err != nil {
		return err
	}
	if err := c.showFound(ctx, q, due, by.ref); err != nil { // items that are already due follow the earlier choice
		return err
	}
	if err := c.storePreferences(ctx, q, by.ref, by.source, wanted); err != nil {
		return err
	}
	return c.updateSuppressions(ctx, q, before, wanted, stored)
}

// emptiedCategories returns an opt-out for each category whose last channel changes has turned off. A fallback does not count,
// because it stops with its primary. A link can name an undeclared category, whose other channels are unknown.
func emptiedCategories(declared map[string]Category, before, after, changes []Preference) []Preference {
	var emptied []Preference
	for _, change := range changes {
		pref := findPreference(before, change.subject())
		if change.Enabled || pref == nil || !pref.Enabled || declared[pref.Category].Via == nil {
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

	return emptied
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

	slices.SortFunc(wanted, comparePreferences)
	return wanted, nil
}

func comparePreferences(a, b Preference) int {
	return cmp.Or(cmp.Compare(a.Category, b.Category), cmp.Compare(a.Channel, b.Channel))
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

	// A stored "on" would be the latest choice for every category, and so would reverse their opt-outs. The row becomes a reset that
	// is dated 1970 instead. That affects no notice. It has no source_at, so it outranks every sign-up; see choice.outranks.
	turnChannelOnSQL = `
update @user_preferences p set enabled = true, changed_at = 'epoch', reset_at = 'epoch', source = null, source_at = null
 where p.tenant = $1 and p.ref = $2::uuid and p.category = '' and starts_with(p.channel || '.', $3::text || '.')`
)

func (c *Client) storePreferences(ctx context.Context, q store.Querier, ref uuid.UUID, source string, wanted []Preference) error {
	var rows columns
	var turnedOn []string
	for _, pref := range wanted {
		category := strings.ToLower(pref.Category)
		switch {
		case pref.Channel == AllChannels:
			turnedOn = append(turnedOn, category)
		case pref.Category == "" && pref.Enabled:
			if err := c.execLater(ctx, q, turnChannelOnSQL, c.tenant, ref, string(pref.Channel)); err != nil {
				return err
			}
		default:
			rows.add(category, string(pref.Channel), strconv.FormatBool(pref.Enabled), strconv.FormatBool(pref.CategoryOff))
		}
	}

	if rows != nil {
		if err := c.execLater(ctx, q, storePreferencesSQL, rows.args(c.tenant, ref, source)...); err != nil {
			return err
		}
	}

	for _, name := range turnedOn {
		if err := c.execLater(ctx, q, turnCategoryOnSQL, c.tenant, ref, name, "infinity"); err != nil {
			return err
		}
	}
	return nil
}
