// Package cldr formats numbers, money and dates with the data of Unicode's Common Locale Data Repository. The program .ci/cldr
// generates its table.
package cldr

import (
	"cmp"
	_ "embed"
	"encoding/json"
	"maps"
	"slices"
	"strings"
	"sync"

	"golang.org/x/text/language"
)

// table has a line for each locale, with its name and the JSON of what differs from its parent. Only the lines in use are decoded,
// so a process that formats nothing pays nothing.
//
//go:embed table.txt
var table string

// Locale has the formats of a language in a region. It must not be modified.
type Locale struct {
	Parent string `json:"parent"`

	Digits string `json:"digits"` // 0 to 9
	Minus  string `json:"minus"`

	// MinGrouping is how many digits the first group needs. With 2, 1234 has no separator.
	MinGrouping int `json:"minGrouping"`

	Numbers NumberFormat `json:"numbers"`
	Amounts NumberFormat `json:"amounts"`

	// Symbols and AmountsIn are by currency. They have only what differs from its code and from Amounts.
	Symbols   map[string]string       `json:"symbols"`
	AmountsIn map[string]NumberFormat `json:"amountsIn"`

	Months   Names `json:"months"`
	Weekdays Names `json:"weekdays"`

	// These are empty unless the language inflects the names in a date.
	MonthsAlone   Names `json:"monthsAlone"`
	WeekdaysAlone Names `json:"weekdaysAlone"`

	// DayPeriods has the words for AM and PM.
	DayPeriods [2]string `json:"dayPeriods"`

	Era string `json:"era"`

	// Dates and DateTimes are patterns by [Width]. DateTimes has {1} for the date and {0} for the time.
	Dates     [4]string `json:"dates"`
	DateTimes [4]string `json:"dateTimes"`
	Time      string    `json:"time"`

	// Clocks has the 12-hour patterns for an hour, for minutes and for seconds.
	Clocks [3]string `json:"clocks"`
}

// NumberFormat is a pattern, such as "¤#,##0.00", and its separators.
type NumberFormat struct {
	Pattern string `json:"pattern"`
	Decimal string `json:"decimal"`
	Group   string `json:"group"`
}

// Names lists months from January, or weekdays from Sunday.
type Names struct {
	Wide        []string `json:"wide"`
	Abbreviated []string `json:"abbreviated"`
}

// tableLines returns the table's JSON by name.
var tableLines = sync.OnceValue(func() map[string]string {
	all := map[string]string{}
	for line := range strings.Lines(table) {
		if name, data, ok := strings.Cut(line, "\t"); ok {
			all[name] = data
		}
	}
	return all
})

var decodedLocales sync.Map // *Locale by name

// For returns the locale that is nearest to t, or English if CLDR lacks its language.
func For(t language.Tag) *Locale {
	base, _, region := t.Raw()
	script, _ := t.Script()
	spoken := base.String()
	written := spoken + "-" + script.String()

	for _, name := range []string{written + "-" + region.String(), written, spoken + "-" + region.String(), spoken} {
		if tableLines()[name] != "" && name != root {
			return loadLocale(name)
		}
	}

	return loadLocale("en")
}

// HasRegion reports whether t names a region for which CLDR has formats in t's language. It has none for English in Brazil.
func HasRegion(t language.Tag) bool {
	base, _, region := t.Raw()
	script, _ := t.Script()
	anywhere, _ := language.Compose(base, script)
	usual, _ := anywhere.Region()
	return region == usual || For(t) != For(anywhere)
}

// root is the parent of every language.
const root = "und"

func loadLocale(name string) *Locale {
	if l, ok := decodedLocales.Load(name); ok {
		return l.(*Locale)
	}

	data := []byte(tableLines()[name])
	var own Locale
	_ = json.Unmarshal(data, &own) // a test decodes every line

	// The line is decoded again, over what it inherits.
	var l Locale
	if own.Parent != "" {
		l = loadLocale(own.Parent).clone()
	}
	_ = json.Unmarshal(data, &l)

	first, _ := decodedLocales.LoadOrStore(name, &l)
	return first.(*Locale)
}

// clone lets a child be decoded into the result.
func (l *Locale) clone() Locale {
	c := *l
	c.Symbols = maps.Clone(l.Symbols)
	c.AmountsIn = maps.Clone(l.AmountsIn)
	c.Months = l.Months.clone()
	c.MonthsAlone = l.MonthsAlone.clone()
	c.Weekdays = l.Weekdays.clone()
	c.WeekdaysAlone = l.WeekdaysAlone.clone()
	return c
}

func (n *Names) clone() Names {
	return Names{Wide: slices.Clone(n.Wide), Abbreviated: slices.Clone(n.Abbreviated)}
}

// Symbol returns the symbol of a currency, which may be its code.
func (l *Locale) Symbol(code string) string { return cmp.Or(l.Symbols[code], code) }

// localDigits rewrites the ASCII digits in s.
func (l *Locale) localDigits(s string) string {
	if l.Digits[0] == '0' {
		return s
	}

	digits := []rune(l.Digits)
	return strings.Map(func(r rune) rune {
		if r >= '0' && r <= '9' {
			return digits[r-'0']
		}
		return r
	}, s)
}

// SameLanguage reports whether two tags differ at most in their regions.
func SameLanguage(a, b language.Tag) bool {
	baseA, _ := a.Base()
	baseB, _ := b.Base()
	scriptA, _ := a.Script()
	scriptB, _ := b.Script()
	return baseA == baseB && scriptA == scriptB
}
