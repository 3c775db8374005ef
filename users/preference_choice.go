package users

import (
	"cmp"
	"context"
	"math"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/notifyq/notifyq"
	"github.com/notifyq/notifyq/internal/policy/suppression"
	"github.com/notifyq/notifyq/internal/store"
)

// choice is a stored preference, or an unsubscribe entry of a past address.
type choice struct {
	subject // an empty category covers all, and so does AllChannels
	enabled bool
	at      time.Time
	fixed   bool // it is an entry that turning the channel on does not remove
	reset   bool // an operator has removed the choice, which also exempts the channel from its category's opt-out

	source   string    // empty if an earlier release stored it
	sourceAt time.Time // differs from at for an import or a reset
}

func (ch choice) toChoice() Choice {
	return Choice{
		Category:      cmp.Or(ch.category, AllCategories),
		Channel:       ch.channel,
		Enabled:       ch.enabled,
		Source:        cmp.Or(ch.source, "unknown"),
		ChangedAt:     ch.sourceAt.UTC(),
		WholeChannel:  ch.category == "",
		WholeCategory: ch.channel == AllChannels,
	}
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

// without returns the choices that apply to a job with an exemption.
func (all choices) without(x suppression.Exemption) choices {
	passes := func(ch choice) bool { return !ch.enabled && !ch.reset && x.PassesOptOut(ch.category) }
	if !slices.ContainsFunc(all, passes) {
		return all
	}
	return slices.DeleteFunc(slices.Clone(all), passes)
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

// unchangedBy reports whether importing pref would change nothing.
func (all choices) unchangedBy(pref Preference) bool {
	if _, off := all.categoryOff(pref.Category); pref.CategoryOff && !off {
		return false
	}

	s := subject{category: strings.ToLower(pref.Category), channel: pref.Channel}
	return slices.ContainsFunc(all, func(ch choice) bool {
		optedOut := !ch.enabled && !ch.reset
		cleared := ch.enabled && ch.reset // it only keeps a sign-up from repeating an opt-out
		return ch.subject == s && !cleared && (pref.Enabled || optedOut)
	})
}

const isResetSQL = store.IsResetSQL

// chosenSQL lists the preferences of the user u, for parseChoices.
const chosenSQL = `array(select concat_ws(chr(9), p.category, p.channel, p.enabled::text, ` + isResetSQL + `::text,
                              round(extract(epoch from p.changed_at) * 1000000),
                              round(extract(epoch from greatest(p.source_at, p.changed_at)) * 1000000),
                              round(extract(epoch from p.category_off_at) * 1000000))
               from @user_preferences p where p.tenant = u.tenant and p.ref = u.ref)`

func parseChoices(lines []string) choices {
	const (
		categoryField = iota
		channelField
		enabledField
		resetField
		changedAtField
		sourceAtField
		categoryOffAtField
	)

	all := make(choices, 0, len(lines))
	for _, line := range lines {
		fields := strings.Split(line, "\t")
		all = append(all, choice{
			subject:  subject{category: fields[categoryField], channel: notifyq.Channel(fields[channelField])},
			enabled:  fields[enabledField] == "true",
			reset:    fields[resetField] == "true",
			at:       parseUnixMicro(fields[changedAtField]),
			sourceAt: parseUnixMicro(fields[sourceAtField]),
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
	var found foundChoices
	if err := c.store.QueryAll(ctx, q, c.choicesStmt(&found, refs...)); err != nil {
		return nil, err
	}

	entries, err := c.store.ReadSuppressions(ctx, q, found.pastAddresses())
	if err != nil {
		return nil, err
	}

	found.addPastOptOuts(entries)
	return found.byRef, nil
}

// foundChoices is the result of choicesSQL.
type foundChoices struct {
	byRef map[uuid.UUID]choices
	past  []choiceRow
}

func (c *Client) choicesStmt(found *foundChoices, refs ...uuid.UUID) store.Stmt {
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
	found.byRef = all
	return c.stmt(choicesSQL, []any{uuid.UUIDs(refs).Strings()}, targets, func() error {
		row.at = at.Time
		row.sourceAt = sourceAt.Time
		if row.address == "" {
			all[row.ref] = append(all[row.ref], row.choice)
		} else {
			found.past = append(found.past, row)
		}

		if offAt.Valid {
			all[row.ref] = all[row.ref].withCategoryOff(row.category, offSource, offAt.Time)
		}
		return nil
	})
}

func (f *foundChoices) pastAddresses() []string {
	var addresses []string
	for _, row := range f.past {
		addresses = append(addresses, row.address)
	}
	return addresses
}

// addPastOptOuts adds the unsubscribe entries of past addresses to their users' choices.
func (f *foundChoices) addPastOptOuts(entries map[string][]store.Suppression) {
	for _, row := range f.past {
		for _, entry := range entries[row.address] {
			at, ok := entry.IsOptOutOf(row.ref, row.tenant, string(row.channel), row.at)
			if !ok {
				continue
			}

			f.byRef[row.ref] = append(f.byRef[row.ref], choice{
				subject:  subject{category: entry.Category, channel: row.channel},
				at:       at,
				fixed:    entry.Source != store.FromPreference,
				source:   fromAddress,
				sourceAt: at,
			})
		}
	}
}
