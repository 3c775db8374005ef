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
// Opt-outs get distinct times, by which the suppression list is paged. Without $2, they spare her own opt-ins and resets.
const importPreferencesSQL = `
insert into @user_preferences as p (tenant, ref, category, channel, enabled, changed_at, source, source_at, category_off_at, category_off_source)
select $1::text, x.ref::uuid, x.category, x.channel, x.enabled::boolean,
       case when x.enabled::boolean then 'epoch' else coalesce(x.backdated, x.now) end,
       'import'::text, x.now, case when x.whole::boolean then x.now end, case when x.whole::boolean then 'import' end
  from (select x.*, clock_timestamp() as now, nullif(x.before, '')::timestamptz - x.n * interval '1 microsecond' as backdated
          from unnest($3::text[], $4::text[], $5::text[], $6::text[], $7::text[], $8::text[])
               with ordinality x (ref, category, channel, enabled, whole, before, n) offset 0) x
on conflict (tenant, ref, category, channel) do update
   set enabled = excluded.enabled, changed_at = excluded.changed_at, source = excluded.source, source_at = excluded.source_at,
       reset_at = case when not excluded.enabled then p.reset_at end, ` + keepCategoryOffSQL + `
 where case when excluded.enabled then p.enabled and ` + isResetSQL + `
            else p.enabled or ` + isResetSQL + ` or excluded.category_off_at is not null end
   and ($2::boolean or not (p.enabled and p.changed_at > 'epoch' or ` + isResetSQL + `))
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
	for i, row := range rows {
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

	return c.exec(ctx, q, importPreferencesSQL, choices.args(c.tenant, override)...)
}

// writeImportEvents writes the restore events of imported opt-outs. An opt-in has none, because its replay would override opt-outs.
func (c *Client) writeImportEvents(ctx context.Context, q store.Querier, rows []*userRow, refs []string) error {
	for i, row := range rows {
		var optOuts []Preference
		for _, pref := range row.choices {
			if pref.Enabled {
				continue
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
func (c *Client) writeBackdatedEvent(ctx context.Context, q store.Querier, id, ref string, optOut Preference, optIn time.Time) error {
	const margin = time.Minute // the opt-in's own event is a little older than its row

	return c.store.WriteRestoreEvents(ctx, q, func(secret *store.Secret) []journal.Event {
		event := c.restoreEvent(secret, journal.PreferenceChanged, id, ref)
		event.Category = strings.ToLower(optOut.Category)
		event.Channel = string(optOut.Channel)
		event.At = optIn.Add(-margin).UTC()
		return []journal.Event{event}
	})
}

const lockChosenSQL = `
select u.id, u.ref, ` + chosenSQL + ` from unnest($2::text[]) x (id)
 cross join lateral (select * from @users u where u.tenant = $1 and u.id = x.id and not u.erasing for key share) u`

// importSignUps adds the entries' preferences to those of their users who are stored. It is safe to repeat.
func (c *Client) importSignUps(ctx context.Context, signUps []*signUp) error {
	imports := map[string][]Preference{}
	var ids []string
	for _, s := range signUps {
		if len(s.imports) > 0 {
			imports[s.row.ID] = append(imports[s.row.ID], s.imports...)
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
			chosen := parseChoices(lines)
			rows = append(rows, &userRow{User: &User{ID: id}, choices: chosen.notDecided(imports[id]), kept: chosen})
			refs = append(refs, ref)
			return nil
		})
		if err != nil {
			return err
		}
		return c.importPreferences(ctx, q, rows, refs, false)
	})
}

// notDecided returns the imports that change something, apart from those about which the user has chosen otherwise. It has one
// for each category and channel, and prefers an opt-out.
func (all choices) notDecided(imports []Preference) []Preference {
	var open []Preference
	for _, pref := range imports {
		// A user who has turned a channel of the category on does not want all of it off.
		pref.CategoryOff = pref.CategoryOff && !slices.ContainsFunc(all, func(ch choice) bool {
			return ch.isOwnOptIn() && strings.EqualFold(ch.category, pref.Category)
		})

		overruled := slices.ContainsFunc(all, func(ch choice) bool {
			return (ch.isOwnOptIn() || ch.reset) && strings.EqualFold(ch.category, pref.Category) && covers(ch.channel, pref.Channel)
		})
		if overruled || all.unchangedBy(pref) {
			continue
		}

		i := slices.IndexFunc(open, func(o Preference) bool { return o.subject() == pref.subject() })
		if i < 0 {
			open = append(open, pref)
			continue
		}

		open[i].Enabled = open[i].Enabled && pref.Enabled
		open[i].CategoryOff = open[i].CategoryOff || pref.CategoryOff
	}

	slices.SortFunc(open, comparePreferences)
	return open
}

// isOwnOptIn is false for an imported opt-in, which is dated 1970.
func (ch choice) isOwnOptIn() bool { return ch.enabled && ch.at.Unix() > 0 }

// firstOptIn returns the time of the user's oldest own opt-in that pref would reverse, or zero.
func (all choices) firstOptIn(pref Preference) time.Time {
	var first time.Time
	for _, ch := range all {
		inCategory := pref.Category == "" || strings.EqualFold(ch.category, pref.Category)
		onChannel := covers(pref.Channel, ch.channel) || covers(ch.channel, pref.Channel)
		if ch.isOwnOptIn() && inCategory && onChannel && (first.IsZero() || ch.at.Before(first)) {
			first = ch.at
		}
	}
	return first
}
