package store

// This file reads and writes users' choices. Package consent says what they mean, and docs/contributing/encodings.md how a row
// of user_preferences stores one.

import (
	"bytes"
	"cmp"
	"context"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/google/uuid"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"github.com/notifyq/notifyq/internal/base/consent"
	"github.com/notifyq/notifyq/internal/wire/journal"
	"github.com/notifyq/notifyq/notifyqtype"
)

// Values of user_preferences.source. Package users has the others.
const (
	FromAddress  = "address"
	fromOperator = "operator"
)

const (
	allChannelsSQL = `'` + consent.AllChannels + `'`
	isClearedSQL   = `(p.reset_at >= p.changed_at) is true`

	// choiceTimeSQL is the At of the row p. A cleared row of 0.10.0 may have no time, and then only outranks starting values.
	choiceTimeSQL = `case when not ` + isClearedSQL + ` then p.changed_at
            else greatest(p.changed_at, case when p.enabled and p.source <> '' then p.source_at end, timestamptz '1970-01-01 00:00:00.000002Z') end`

	// choiceSQL is the row p, for ParseChoices.
	choiceSQL = `concat_ws(chr(9), p.category, p.channel, case when ` + isClearedSQL + ` then 'cleared' when p.enabled then 'on' else 'off' end,
            round(extract(epoch from ` + choiceTimeSQL + `) * 1000000),
            case when p.source_at >= p.changed_at then coalesce(p.source, '') else '' end,
            round(extract(epoch from greatest(p.source_at, p.changed_at)) * 1000000),
            coalesce(p.category_off_source, ''), round(extract(epoch from p.category_off_at) * 1000000))`

	// ChoicesSQL lists the stored choices of the user u, for ParseChoices.
	ChoicesSQL = `array(select ` + choiceSQL + ` from @user_preferences p where p.tenant = u.tenant and p.ref = u.ref)`
)

// ParseChoices reads the result of ChoicesSQL.
func ParseChoices(lines []string) consent.Choices {
	const (
		categoryField = iota
		channelField
		stateField
		atField
		sourceField
		sourceAtField
		categoryOffSourceField
		categoryOffAtField
	)

	all := make(consent.Choices, 0, len(lines))
	var categoriesOff consent.Choices
	for _, line := range lines {
		fields := strings.Split(line, "\t")
		c := consent.Choice{
			Category: fields[categoryField],
			Channel:  fields[channelField],
			State:    consent.State(fields[stateField]),
			At:       parseUnixMicro(fields[atField]),
			Source:   fields[sourceField],
			SourceAt: parseUnixMicro(fields[sourceAtField]),
		}

		// 0.10.0 turns a category off by setting category_off_at in its rows, and on by removing that.
		if len(fields) > categoryOffAtField { // concat_ws omits a null
			at := parseUnixMicro(fields[categoryOffAtField])
			categoriesOff = append(categoriesOff, consent.Choice{
				Category: c.Category,
				Channel:  consent.AllChannels,
				State:    consent.Off,
				At:       at,
				Source:   fields[categoryOffSourceField],
				SourceAt: at,
			})
		} else if c.Channel == consent.AllChannels && c.State == consent.Off {
			c.State = consent.Cleared
			c.At = c.At.Add(time.Microsecond)
		}

		all = append(all, c)
	}

	for _, off := range categoriesOff {
		all = all.With(off)
	}
	return all
}

// parseUnixMicro returns the zero time for an empty or infinite number.
func parseUnixMicro(text string) time.Time {
	micros, err := strconv.ParseInt(text, 10, 64)
	if err != nil {
		return time.Time{}
	}
	return time.UnixMicro(micros)
}

// NewChoice is a choice to store. If its SourceAt is zero, that becomes the present.
type NewChoice struct {
	consent.Choice
	Ref    uuid.UUID
	UserID string // optional; with it, a replay also finds a user who was stored again
	Now    bool   // it is dated at the present, unless that is before At

	position int64 // of its user in the call
}

var choiceColumns = columns[NewChoice]{
	{"ref", "uuid", perItem(func(c *NewChoice) pgtype.UUID { return pgUUID(c.Ref) })},
	{"category", "text", perItem(func(c *NewChoice) pgtype.Text { return text(c.Category) })},
	{"channel", "text", perItem(func(c *NewChoice) pgtype.Text { return text(c.Channel) })},
	{"state", "text", perItem(func(c *NewChoice) pgtype.Text { return text(string(c.State)) })},
	{"at", "timestamptz", perItem(func(c *NewChoice) pgtype.Timestamptz { return optionalTime(c.At) })},
	{"is_now", "boolean", perItem(func(c *NewChoice) pgtype.Bool { return boolean(c.Now) })},
	{"source", "text", perItem(func(c *NewChoice) pgtype.Text { return text(c.Source) })},
	{"source_at", "timestamptz", perItem(func(c *NewChoice) pgtype.Timestamptz { return optionalTime(c.SourceAt) })},
	{"nth_user", "bigint", perItem(func(c *NewChoice) pgtype.Int8 { return pgInt8(c.position) })},
}

// The user's lock keeps an erasure from leaving a row behind. Without the CTE, Citus generates invalid SQL. The users get
// distinct values of source_at, by which the suppression list is paged.
//
// A cleared whole channel or category is dated 1970. With a later changed_at, 0.10.0 would send a category that is off.
var storeChoicesSQL = register(`
with chosen as materialized (
    select u.tenant, x.*, case when x.is_now then greatest(x.at, statement_timestamp()) else x.at end as chosen_at,
           statement_timestamp() + x.nth_user * interval '1 microsecond' as now,
           x.state = 'cleared' and (x.category = '' or x.channel = {all}) as undated, x.state = 'off' and x.channel = {all} as category_off
      from (select {unnested} offset 0) x
     cross join lateral (select u.tenant from @users u where u.ref = x.ref and not u.erasing for key share) u
)
insert into @user_preferences as p (tenant, ref, category, channel, enabled, changed_at, reset_at, source, source_at, category_off_at, category_off_source)
select c.tenant, c.ref, c.category, c.channel, c.state = 'on' or c.undated,
       case when c.undated then 'epoch' else c.chosen_at end,
       case when c.undated then 'epoch' when c.state = 'cleared' then c.chosen_at end,
       c.source, case when c.undated then c.chosen_at else greatest(c.chosen_at, coalesce(c.source_at, c.now)) end,
       case when c.category_off then c.chosen_at end, case when c.category_off then c.source end
  from chosen c
on conflict (tenant, ref, category, channel) do update
   set enabled = excluded.enabled, changed_at = excluded.changed_at, reset_at = excluded.reset_at,
       source = excluded.source, source_at = excluded.source_at,
       category_off_at = case when p.channel = {all} then excluded.category_off_at else p.category_off_at end,
       category_off_source = case when p.channel = {all} then excluded.category_off_source else p.category_off_source end
 where `+choiceTimeSQL+` < `+strings.ReplaceAll(choiceTimeSQL, "p.", "excluded.")+` or not isfinite(p.changed_at)
returning p.tenant, p.ref, `+choiceSQL,
	append(choiceColumns.placeholders(1), "{all}", allChannelsSQL)...,
)

// StoreChoices stores each choice that is later than the one that it replaces, and writes its restore event. It skips unknown
// users. In a Unit, it shares the round trip of the next statement.
func (s *Store) StoreChoices(ctx context.Context, q Querier, choices []NewChoice) error {
	if len(choices) == 0 {
		return nil
	}

	// Concurrent calls must lock the rows in the same order. Of duplicates, the latest stays.
	compareKeys := func(a, b NewChoice) int {
		return cmp.Or(bytes.Compare(a.Ref[:], b.Ref[:]), cmp.Compare(a.Category, b.Category), cmp.Compare(a.Channel, b.Channel))
	}
	slices.SortFunc(choices, func(a, b NewChoice) int { return cmp.Or(compareKeys(a, b), b.At.Compare(a.At)) })
	choices = slices.CompactFunc(choices, func(a, b NewChoice) bool { return compareKeys(a, b) == 0 })

	for i := 1; i < len(choices); i++ {
		choices[i].position = choices[i-1].position
		if choices[i].Ref != choices[i-1].Ref {
			choices[i].position++
		}
	}

	var stored []storedChoice
	write := Stmt{SQL: s.sql(storeChoicesSQL), Args: choiceColumns.args(choices), Collect: collectInto(&stored, scanStoredChoice)}
	if unit, ok := q.(*Unit); ok && !s.RestoreEvents {
		unit.Defer(write.SQL, write.Args, nil)
		return nil
	}
	if err := s.QueryAll(ctx, q, write); err != nil {
		return err
	}

	return s.writeChoiceEvents(ctx, q, choices, stored)
}

type storedChoice struct {
	consent.Choice
	tenant string
	ref    uuid.UUID
}

func scanStoredChoice(row pgx.CollectableRow) (storedChoice, error) {
	var c storedChoice
	var line string
	if err := row.Scan(&c.tenant, (*[16]byte)(&c.ref), &line); err != nil {
		return storedChoice{}, err
	}

	c.Choice = ParseChoices([]string{line})[0]
	return c, nil
}

// writeChoiceEvents omits imported opt-ins, which 0.10.0 would replay as the user's own.
func (s *Store) writeChoiceEvents(ctx context.Context, q Querier, given []NewChoice, stored []storedChoice) error {
	stored = slices.DeleteFunc(stored, func(c storedChoice) bool { return c.At.Equal(consent.ImportedOptInAt) })
	if len(stored) == 0 {
		return nil
	}

	ids := map[uuid.UUID]string{}
	for _, c := range given {
		ids[c.Ref] = c.UserID
	}

	return s.WriteRestoreEvents(ctx, q, func(secret *Secret) []journal.Event {
		events := make([]journal.Event, len(stored))
		for i, c := range stored {
			events[i] = journal.Event{
				Type:          notifyqtype.TopicPreferenceChanged,
				Tenant:        c.tenant,
				ProfileHash:   secret.Pseudonym(NameProfile, c.ref.String()),
				Category:      c.Category,
				Channel:       c.Channel,
				WholeCategory: c.Channel == consent.AllChannels,
				Enabled:       c.State == consent.On,
				Removed:       c.State == consent.Cleared,
				ChosenAt:      c.At.UTC(),
			}
			if events[i].WholeCategory {
				events[i].Channel = "ALL" // every release requires a valid name
			}
			if id := ids[c.ref]; id != "" {
				events[i].UserHash = secret.Pseudonym(NameUser, id)
			}
		}
		return events
	})
}

// ReplayedChoice returns the choice that a restore event carries.
func ReplayedChoice(event *journal.Event) consent.Choice {
	c := consent.Choice{
		Category: event.Category,
		Channel:  event.Channel,
		State:    consent.Off,
		At:       cmp.Or(event.ChosenAt, event.At).Truncate(time.Microsecond),
		SourceAt: event.At,
	}
	if event.WholeCategory {
		c.Channel = consent.AllChannels
	}

	switch {
	case event.Removed, event.Enabled && event.Category == "": // 0.10.0 writes the second form
		c.State = consent.Cleared
	case event.Enabled:
		c.State = consent.On
	}
	return c
}
