package users

// This file imports the preferences that come with a user, from Put or from a sign-up.

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"

	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/wire/journal"
	"github.com/notifyq/notifyq/notifyqtype"
)

// checkImports is checkChanges for an import. declared is the result of defaultPreferences.
func checkImports(prefix string, declared, given []Preference) ([]Preference, error) {
	imports, err := checkChanges(prefix, declared, declared, given)
	if err != nil {
		return nil, err
	}

	return slices.DeleteFunc(imports, func(pref Preference) bool {
		whole := pref.Category == "" || pref.Channel == AllChannels
		return whole && pref.Enabled // an import must not reverse an opt-out
	}), nil
}

// An imported opt-in is dated 1970, so that it loses to every opt-out: of the whole channel or category, or of a past address.
// The only row that it replaces is the reset that a removed opt-out has left.
// Opt-outs get distinct times, by which the suppression list is paged. Without $2, they spare the rows that outrank a
// sign-up from the time $3. That repeats choice.outranks, because the row may have changed since it was read.
const importPreferencesSQL = `
insert into @user_preferences as p (tenant, ref, category, channel, enabled, changed_at, source, source_at, category_off_at, category_off_source)
select $1::text, x.ref::uuid, x.category, x.channel, x.enabled::boolean,
       case when x.enabled::boolean then 'epoch' else coalesce(x.backdated, x.now) end,
       'import'::text, x.now, case when x.whole::boolean then x.now end, case when x.whole::boolean then 'import' end
  from (select x.*, clock_timestamp() as now, nullif(x.before, '')::timestamptz - x.n * interval '1 microsecond' as backdated
          from unnest($4::text[], $5::text[], $6::text[], $7::text[], $8::text[], $9::text[])
               with ordinality x (ref, category, channel, enabled, whole, before, n) offset 0) x
on conflict (tenant, ref, category, channel) do update
   set enabled = excluded.enabled, changed_at = excluded.changed_at, source = excluded.source, source_at = excluded.source_at,
       reset_at = case when not excluded.enabled then p.reset_at end, ` + keepCategoryOffSQL + `
 where case when excluded.enabled then p.enabled and ` + isResetSQL + `
            else p.enabled or ` + isResetSQL + ` or excluded.category_off_at is not null end
   and ($2::boolean or (` + store.OutranksUntilSQL + ` >= $3::text::timestamptz) is not true)
returning 1`

// importPreferences stores the choices of rows[i] for the locked user refs[i]. With override, an opt-out replaces her own opt-in.
func (c *Client) importPreferences(ctx context.Context, q store.Querier, rows []*userRow, refs []string, override bool) error {
	if err := c.lockImportedOptOuts(ctx, q, rows, refs); err != nil {
		return err
	}
	if err := c.writeImportEvents(ctx, q, rows, refs); err != nil {
		return err
	}

	var choices columns
	var signedUpAt time.Time
	for i, row := range rows {
		if row.signedUpAt.After(signedUpAt) {
			signedUpAt = row.signedUpAt
		}

		for _, pref := range row.choices {
			var before string
			if at := row.kept.firstOptIn(pref); !at.IsZero() {
				before = at.UTC().Format(time.RFC3339Nano)
			}

			category := strings.ToLower(pref.Category)
			choices.add(refs[i], category, string(pref.Channel), strconv.FormatBool(pref.Enabled), strconv.FormatBool(pref.CategoryOff), before)
		}
	}
	if choices == nil {
		return nil
	}

	return c.exec(ctx, q, importPreferencesSQL, choices.args(c.tenant, override, signedUpAt.UTC().Format(time.RFC3339Nano))...)
}

// This is a separate statement, so that it sees an opt-in that committed while the import waited for its row.
const backdateCategoriesSQL = `
update @user_preferences p set category_off_at = x.opted_in_at - x.n * interval '1 microsecond'
  from (select $1::text as tenant, x.ref::uuid, x.category, x.channel, x.n,
               (select min(o.changed_at) filter (where o.enabled and o.changed_at > 'epoch') from @user_preferences o
                 where o.tenant = $1 and o.ref = x.ref::uuid and o.category = x.category) as opted_in_at
          from unnest($2::text[], $3::text[], $4::text[]) with ordinality x (ref, category, channel, n) offset 0) x
 where p.tenant = any(array[x.tenant]) and p.ref = x.ref and p.category = x.category and p.channel = x.channel
   and (p.category_off_at > x.opted_in_at) is true`

// backdateCategories dates each imported opt-out of a whole category before the user's own opt-ins, so that those still win.
func (c *Client) backdateCategories(ctx context.Context, q store.Querier, rows []*userRow, refs []string) error {
	var optOuts columns
	for i, row := range rows {
		for _, pref := range row.choices {
			if pref.CategoryOff {
				optOuts.add(refs[i], strings.ToLower(pref.Category), string(pref.Channel))
			}
		}
	}

	if optOuts == nil {
		return nil
	}
	return c.exec(ctx, q, backdateCategoriesSQL, optOuts.args(c.tenant)...)
}

// writeImportEvents writes the restore events of imported opt-outs. An opt-in has none, because its replay would override opt-outs.
func (c *Client) writeImportEvents(ctx context.Context, q store.Querier, rows []*userRow, refs []string) error {
	for i, row := range rows {
		var optOuts []Preference
		for _, pref := range row.choices {
			if pref.Enabled {
				continue
			}

			if optIn := row.kept.firstOptIn(pref.wholeCategory()); pref.CategoryOff && !optIn.IsZero() {
				if err := c.writeBackdatedEvent(ctx, q, row.ID, refs[i], pref, optIn); err != nil {
					return err
				}
				pref.CategoryOff = false // the channel still needs its own event
			}

			optIn := row.kept.firstOptIn(pref)
			if optIn.IsZero() {
				optOuts = append(optOuts, pref)
				continue
			}
			if err := c.writeBackdatedEvent(ctx, q, row.ID, refs[i], pref, optIn); err != nil {
				return err
			}
		}
		if len(optOuts) == 0 {
			continue
		}

		if err := c.writePreferenceEvents(ctx, q, row.ID, uuid.MustParse(refs[i]), nil, optOuts); err != nil {
			return err
		}
	}

	return nil
}

// writeBackdatedEvent dates an opt-out's event before the user's opt-in, so that a replay does not reverse that.
// With CategoryOff, the event is about the whole category.
func (c *Client) writeBackdatedEvent(ctx context.Context, q store.Querier, id, ref string, optOut Preference, optIn time.Time) error {
	const margin = time.Minute // the opt-in's own event is a little older than its row

	return c.store.WriteRestoreEvents(ctx, q, func(secret *store.Secret) []journal.Event {
		event := c.restoreEvent(secret, notifyqtype.TopicPreferenceChanged, id, ref)
		event.Category = strings.ToLower(optOut.Category)
		event.Channel = string(optOut.Channel)
		event.WholeCategory = optOut.CategoryOff
		event.At = optIn.Add(-margin).UTC()
		return []journal.Event{event}
	})
}

const lockChosenSQL = `
select u.id, u.ref, ` + chosenSQL + ` from unnest($2::text[]) x (id)
 cross join lateral (select * from @users u where u.tenant = $1 and u.id = x.id and not u.erasing for key share) u`

// importSignUps adds the entries' preferences to those of their users who are stored. It is safe to repeat.
func (c *Client) importSignUps(ctx context.Context, signUps []*signUp) error {
	byUser := map[string][]*signUp{}
	var ids []string
	for _, s := range signUps {
		if len(s.imports) > 0 {
			byUser[s.row.ID] = append(byUser[s.row.ID], s)
			ids = append(ids, s.row.ID)
		}
	}

	if ids == nil {
		return nil
	}

	return c.atomically(ctx, "import preferences", func(q store.Querier) error {
		var id, ref string
		var lines, refs []string
		var rows []*userRow
		err := c.query(ctx, q, lockChosenSQL, []any{c.tenant, distinct(ids)}, []any{&id, &ref, &lines}, func() error {
			row := &userRow{User: &User{ID: id}, kept: parseChoices(lines)}
			for _, s := range byUser[id] {
				row.addImports(s)
			}

			rows = append(rows, row)
			refs = append(refs, ref)
			return nil
		})
		if err != nil {
			return err
		}

		if err := c.importPreferences(ctx, q, rows, refs, false); err != nil {
			return err
		}
		return c.backdateCategories(ctx, q, rows, refs)
	})
}

// addImports adds a sign-up's preferences that change something, unless a kept choice outranks them. The row has one for each
// category and channel, and prefers an opt-out.
func (r *userRow) addImports(s *signUp) {
	if s.writtenAt.After(r.signedUpAt) {
		r.signedUpAt = s.writtenAt
	}

	for _, pref := range s.imports {
		decides := func(ch choice) bool { return ch.outranks(s) && strings.EqualFold(ch.category, pref.Category) }

		if pref.CategoryOff && slices.ContainsFunc(r.kept, decides) {
			pref.CategoryOff = r.kept.mayTurnOffCategory(pref, s)
		}

		overruled := slices.ContainsFunc(r.kept, func(ch choice) bool { return decides(ch) && covers(ch.channel, pref.Channel) })
		if overruled || r.kept.unchangedBy(pref) {
			continue
		}

		i := slices.IndexFunc(r.choices, func(o Preference) bool { return o.subject() == pref.subject() })
		if i < 0 {
			r.choices = append(r.choices, pref)
			continue
		}

		r.choices[i].Enabled = r.choices[i].Enabled && pref.Enabled
		r.choices[i].CategoryOff = r.choices[i].CategoryOff || pref.CategoryOff
	}

	slices.SortFunc(r.choices, comparePreferences)
}

// mayTurnOffCategory reports whether pref also stands for its whole category, in which a choice outranks the sign-up. It must turn off
// a channel. Otherwise a repeat would undo that she has turned the category on, which leaves its opt-in channels off.
func (all choices) mayTurnOffCategory(pref Preference, s *signUp) bool {
	_, off := all.categoryOff(pref.Category)
	removed := slices.ContainsFunc(all, func(ch choice) bool {
		return ch.reset && ch.outranks(s) && strings.EqualFold(ch.category, pref.Category)
	})

	pref.CategoryOff = false
	return !off && !removed && !all.unchangedBy(pref)
}

// outranks reports whether a sign-up must leave ch as it is. The user's own opt-in outranks all of them, because applications
// repeat an entry in every request. An operator's removal outranks only the earlier ones.
func (ch choice) outranks(s *signUp) bool {
	if !ch.reset {
		return ch.isOwnOptIn()
	}

	own := ch.sourceAt.Unix() == 0 // see turnChannelOnSQL
	return own || !ch.sourceAt.Before(s.writtenAt)
}

// isOwnOptIn is false for an imported opt-in, which is dated 1970.
func (ch choice) isOwnOptIn() bool { return ch.enabled && ch.at.Unix() > 0 }

// firstOptIn returns the time of the user's oldest own opt-in that pref would reverse, or zero.
func (all choices) firstOptIn(pref Preference) time.Time {
	var first time.Time
	for _, ch := range all {
		inCategory := pref.Category == "" || strings.EqualFold(ch.category, pref.Category)
		onChannel := pref.Channel == AllChannels || covers(pref.Channel, ch.channel) || covers(ch.channel, pref.Channel)
		if ch.isOwnOptIn() && inCategory && onChannel && (first.IsZero() || ch.at.Before(first)) {
			first = ch.at
		}
	}
	return first
}
