package users

// A stored user's sign-up may have an opt-out, and requests have no order. So a notice and a delivery also read the opt-outs that
// still wait, and decide as if a worker had imported them. They write and lock nothing for that. For a job that names only
// an address, the suppression check reads them; see store.Store.SignUpOptOuts.
//
// The opt-outs are read before the preferences. A worker that imports one in between then cannot hide it.

import (
	"encoding/json"
	"slices"
	"time"

	"github.com/jackc/pgx/v5/pgtype"

	"github.com/notifyq/notifyq/internal/store"
	"github.com/notifyq/notifyq/internal/wire/spelling"
)

const waitingOptOutsSQL = `select @find_waiting_opt_outs($1::text[], $2::text[])`

// waitingOptOuts is the result of the SQL function find_waiting_opt_outs.
type waitingOptOuts map[store.UserKey][]store.SignUpOptOut

// Scan implements sql.Scanner.
func (w *waitingOptOuts) Scan(src any) error {
	var text pgtype.Text
	if err := text.Scan(src); err != nil {
		return err
	}

	*w = waitingOptOuts{}
	if text.String == "" {
		return nil
	}

	var all []struct {
		store.SignUpOptOut
		Tenant string
		User   string
	}
	if err := json.Unmarshal([]byte(text.String), &all); err != nil {
		return err
	}

	for _, row := range all {
		user := store.UserKey{Tenant: row.Tenant, ID: row.User}
		(*w)[user] = append((*w)[user], row.SignUpOptOut)
	}
	return nil
}

// withWaiting returns the choices about a category as they will be after the import of optOuts. It mirrors importPreferencesSQL.
func (all choices) withWaiting(optOuts []store.SignUpOptOut, name string, category Category) choices {
	if len(optOuts) == 0 {
		return all
	}

	row := &userRow{kept: all}
	for _, optOut := range optOuts {
		row.addImports(&signUp{imports: importsOf(optOut, name, category), writtenAt: optOut.WrittenAt})
	}

	// The import will be the newest choice, whatever the clocks say.
	var newest time.Time
	for _, ch := range all {
		newest = latestTime(newest, ch.at)
	}

	dateOf := func(pref Preference) time.Time {
		if optIn := all.firstOptIn(pref); !optIn.IsZero() {
			return optIn.Add(-time.Microsecond)
		}
		return newest.Add(time.Microsecond)
	}

	imported := slices.Clone(all)
	for _, pref := range row.choices {
		imported = append(imported, choice{subject: pref.subject(), at: dateOf(pref)})
		if pref.CategoryOff {
			imported = imported.withCategoryOff(pref.Category, "", dateOf(pref.wholeCategory()))
		}
	}
	return imported
}

// importsOf returns nothing for an opt-out that is invalid, or about another category.
func importsOf(optOut store.SignUpOptOut, name string, category Category) []Preference {
	channel := spelling.Word(optOut.Channel, slices.Concat(standardChannels, category.channelNames()))
	if optOut.Category == AllCategories {
		if channel == AllChannels {
			return nil
		}
		return []Preference{{Channel: channel}}
	}

	imports, err := checkImports("", appendDefaults(nil, name, category), []Preference{{Category: optOut.Category, Channel: channel}})
	if err != nil {
		return nil
	}
	return imports
}
