package templates

import (
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/notifyq/notifyq/internal/base/cldr"
	"github.com/notifyq/notifyq/internal/base/locale"
)

// A dateStyle stands for a layout, and follows the language's own order and punctuation.
type dateStyle struct {
	width cldr.Width
	date  bool
	time  bool
}

var dateStyles = map[string]dateStyle{
	"time":            {time: true},
	"date":            {cldr.Long, true, false},
	"short date":      {cldr.Short, true, false},
	"medium date":     {cldr.Medium, true, false},
	"long date":       {cldr.Long, true, false},
	"full date":       {cldr.Full, true, false},
	"datetime":        {cldr.Long, true, true},
	"short datetime":  {cldr.Short, true, true},
	"medium datetime": {cldr.Medium, true, true},
	"long datetime":   {cldr.Long, true, true},
	"full datetime":   {cldr.Full, true, true},
}

func isStyle(layout string) bool { return dateStyles[layout] != dateStyle{} }

// formatStyle formats t for the reader's region, because 3/5/30 is in March for some readers and in May for others. A reader of
// another language gets the month's name.
func (f formats) formatStyle(t time.Time, s dateStyle) string {
	tag := f.tag()
	if reader, _ := locale.Parse(f.readerLocale); !reader.IsRoot() {
		if !cldr.SameLanguage(tag, reader) {
			s.width = max(s.width, cldr.Long)
		} else if cldr.HasRegion(reader) {
			tag = reader
		}
	}

	l := cldr.For(tag)
	pattern := l.Time
	if s.date && s.time {
		pattern = l.DateTime(s.width)
	} else if s.date {
		pattern = l.Dates[s.width]
	}

	return f.spellForGSM(l.Format(t, pattern))
}

var (
	// dateWord matches the parts of a layout that have words. It also matches words such as "Monat", which package time leaves alone.
	dateWord = regexp.MustCompile(`January|Monday|(?:Jan|Mon)[a-z]?|\b0?3(?::04(?::05)?)? ?(?:PM|pm)|(?:PM|pm)(?: ?0?3:04(?::05)?\b)?`)
	// machineLayouts begin the layouts that programs read, which expect English.
	machineLayouts = []string{
		time.ANSIC,
		time.UnixDate,
		time.Stamp,
		time.RubyDate,
		time.RFC822,
		time.RFC822Z,
		time.RFC850,
		"Mon, 02 Jan 2006 15:04:05 ",
	}
)

// date formats t in a style, or else as t.Format does but with the words of the file's language.
func (f formats) date(t time.Time, layout string) string {
	if isStyle(layout) {
		return f.formatStyle(t, dateStyles[layout])
	}
	if f.isEnglish() || isMachineLayout(layout) {
		return t.Format(layout)
	}

	l := cldr.For(f.tag())

	// Some languages have another form of a month's name if it stands without a day.
	withoutDay := !strings.Contains(strings.ReplaceAll(layout, "2006", ""), "2")

	var b strings.Builder
	end := 0
	for _, m := range dateWord.FindAllStringIndex(layout, -1) {
		var word string
		switch element := layout[m[0]:m[1]]; element {
		case "January", "Jan":
			word = l.Month(t.Month(), element == "January", withoutDay)
		case "Monday", "Mon":
			word = l.Weekday(t.Weekday(), element == "Monday")
		default:
			word = twelveHours(l, t, element)
		}

		if word != "" {
			b.WriteString(t.Format(layout[end:m[0]]))
			b.WriteString(f.spellForGSM(word))
			end = m[1]
		}
	}

	return b.String() + t.Format(layout[end:])
}

func isMachineLayout(layout string) bool {
	return slices.ContainsFunc(machineLayouts, func(l string) bool { return strings.HasPrefix(layout, l) })
}

// twelveHours formats PM, or a clock such as 3:04 PM. It returns "" if package time's result is right for the language.
func twelveHours(l *cldr.Locale, t time.Time, element string) string {
	if !strings.Contains(strings.ToUpper(element), "PM") {
		return ""
	}

	pattern := l.Clocks[strings.Count(element, ":")]
	minutesPattern := l.Clocks[1]
	pmWord := l.DayPeriods[1]

	periodFirst := strings.IndexAny(minutesPattern, "aB") < strings.IndexAny(minutesPattern, "hK")
	switch {
	case !periodFirst && strings.EqualFold(pmWord, "PM"):
		return ""
	case len(element) == len("PM"):
		return l.Format(t, "a")
	}

	return l.Format(t, pattern)
}
