package templates

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/notifyq/notifyq/internal/base/lazyregexp"
	"github.com/notifyq/notifyq/internal/base/suggest"
)

// maxLayoutBytes bounds the work for a layout that comes from a variable. A longer one is not checked.
const maxLayoutBytes = 500

// exampleTime shows what a layout prints. All its parts differ.
var exampleTime = time.Date(2030, time.March, 19, 16, 45, 27, 0, time.UTC)

// unlikeTime differs from exampleTime in everything that a layout can print.
var unlikeTime = time.Date(2041, time.November, 2, 5, 6, 8, 123456789, time.FixedZone("CET", 3600))

// layoutFault describes the mistake in a layout, or returns "". hasStyles is false for time.Time's own Format.
func layoutFault(layout string, hasStyles bool) string {
	if (hasStyles && isStyle(layout)) || len(layout) > maxLayoutBytes {
		return ""
	}

	style := nearestStyle(layout)
	meant := meantLayout(layout)
	fault := fmt.Sprintf("the layout %q prints %q for 19 March 2030 at 16:45", layout, exampleTime.Format(layout))
	switch {
	case style != "" && !hasStyles:
		return fault + "; only .Date has styles"
	case style != "":
		return fmt.Sprintf("%s; did you mean %q?", fault, style)
	case exampleTime.Format(meant) == meant && exampleTime.AddDate(1, 1, 1).Format(meant) == meant:
		return fault + `; use a Go layout such as "2 January 2006"`
	case meant == layout:
		return ""
	}

	return fmt.Sprintf("%s; did you mean %q?", fault, meant)
}

// printsDifferently reports whether a layout prints anything else for the other time than for exampleTime.
func printsDifferently(layout string, other time.Time) bool {
	return exampleTime.Format(layout) != other.Format(layout)
}

// Each of these changes one part. The weekday is the same in February.
func showsMonth(layout string) bool { return printsDifferently(layout, exampleTime.AddDate(0, -1, 0)) }

func showsDay(layout string) bool  { return printsDifferently(layout, exampleTime.AddDate(0, 0, 7)) }
func showsHour(layout string) bool { return printsDifferently(layout, exampleTime.Add(time.Hour)) }

// nearestStyle returns the style that a layout such as "Long Date" or "long" was meant to be, or "".
func nearestStyle(layout string) string {
	letters := strings.NewReplacer(" ", "", "-", "", "_", "").Replace(layout)
	meanings := map[string]string{}
	var spellings []string
	for _, kind := range []string{"date", "time", "datetime"} {
		for _, width := range []string{"", "short", "medium", "long", "full"} {
			style := width + " " + kind
			if !isStyle(style) {
				style = kind
			}

			for _, spelling := range []string{width + kind, kind + width, width} {
				meanings[spelling] = cmp.Or(meanings[spelling], style)
				spellings = append(spellings, spelling)
			}
		}
	}

	if letters == "" || strings.ContainsAny(letters, "0123456789") {
		return ""
	}
	if near := suggest.Closest(letters, spellings); near != "" {
		return meanings[near]
	}
	return ""
}

// namedLayouts are the names that people write in place of a layout, in lower case.
var namedLayouts = map[string]string{
	"rfc3339":     time.RFC3339,
	"rfc3339nano": time.RFC3339Nano,
	"iso8601":     time.RFC3339,
	"iso":         time.RFC3339,
	"rfc1123":     time.RFC1123,
	"rfc1123z":    time.RFC1123Z,
	"rfc2822":     time.RFC1123Z,
	"rfc822":      time.RFC822,
	"dateonly":    time.DateOnly,
	"timeonly":    time.TimeOnly,
	"kitchen":     time.Kitchen,
}

// The elements of other languages' layouts, as pairs of an element and Go's.
const (
	strftimeElements = "Y=2006 y=06 m=01 -m=1 d=02 -d=2 e=2 -e=2 j=002 B=January b=Jan h=Jan A=Monday a=Mon H=15 -H=15 k=15 I=03 -I=3 l=3 -l=3 " +
		"M=04 i=04 S=05 f=000000 L=000 p=PM P=pm Z=MST z=-0700 :z=-07:00 F=2006-01-02 D=01/02/06 x=01/02/06 T=15:04:05 X=15:04:05 R=15:04 " +
		"r=03:04:05PM c=2006-01-02T15:04:05"
	// letterElements are those of moment, Java, .NET and SQL.
	letterElements = "YYYY=2006 yyyy=2006 uuuu=2006 JJJJ=2006 AAAA=2006 aaaa=2006 YY=06 yy=06 y=2006 Y=2006 MMMM=January MMM=Jan mmmm=January mmm=Jan " +
		"MM=01 M=1 DD=02 dd=02 TT=02 JJ=02 jj=02 Do=2 do=2 D=2 d=2 dddd=Monday ddd=Mon EEEE=Monday EEE=Mon EE=Mon E=Mon HH=15 H=15 hh=03 h=3 " +
		"mm=04 m=4 MI=04 ss=05 SS=05 s=5 SSS=000 sss=000 fff=000 SSSSSS=000000 A=PM a=PM aa=PM tt=PM z=MST zz=-07 zzz=MST Z=Z07:00 ZZ=-0700 X=Z07 " +
		"XX=Z0700 XXX=Z07:00 xxx=-07:00 K=Z07:00 T=T"
	phpElements = "Y=2006 y=06 m=01 n=1 d=02 j=2 S= F=January M=Jan l=Monday D=Mon H=15 G=15 h=03 g=3 i=04 s=05 A=PM a=pm T=MST O=-0700 P=-07:00"
)

// goElement returns Go's element for one in a list.
func goElement(list, element string) (string, bool) {
	_, rest, ok := strings.Cut(" "+list, " "+element+"=")
	meant, _, _ := strings.Cut(rest, " ")
	return meant, ok
}

var (
	strftimeElement = lazyregexp.New(`%[-:#]?[A-Za-z]`)
	goElements      = lazyregexp.New(`\d|Jan(uary|\b)|Mon(day|\b)|MST`)
	phpLayout       = lazyregexp.New(`\b([YFjnlgGi]|jS|Ymd)\b|^[dmy]\W[dmy]\W[dmy]$`)
	// letterWord also matches the literal text of Java, moment and PHP.
	letterWord   = lazyregexp.New(`'[^']*'|\[[^\]]*\]|\\.|HH24|HH12|[\p{Latin}\p{Mn}]+`)
	numericMonth = lazyregexp.New(`(0?2|2006|06)([./-]|\. )(0?)4\b|\b(0?)4([./-])(0?2|2006|06)|2006(0)402`)

	layoutClock = lazyregexp.New(`(?:(\d\d?)(:|h)(\d\d)(?::(\d\d)([.,]\d+)?)?|\b(\d\d?(?:\.\d\d)?) ?(?i:[ap]\.?m\b\.?))( ?(?i:[ap]\.m\.|[ap]m\b))?( ?[+-]\d\d:?\d\d)?`)
	layoutDate  = lazyregexp.New(`\d{1,4}-\d\d?-\d{1,4}|\d{1,4}/\d\d?/\d{1,4}|\d{1,4}\.\d\d?\.\d{1,4}|\d\d?\. \d\d?\. \d{4}|\d{4}\. \d\d?\. \d\d?`)
	layoutPair  = lazyregexp.New(`\b(\d\d?)([./])(\d\d?)\b`)
	layoutUnit  = lazyregexp.New(`(\d+)([年년月월日일時时点시分분秒초])`)
	layoutName  = lazyregexp.New(`\pL+`)
	digitRun    = lazyregexp.New(`\d+`)
	ordinalDay  = lazyregexp.New(`\b(\d\d?)(st|nd|rd|th)\b`)
	seasonZone  = lazyregexp.New(`\b([ECP][SD]T|MDT|CES?T|BST)\b`)
	// rightDigits matches digits that Go reads as their author does.
	rightDigits    = lazyregexp.New(`^([1-5]|(2006|002|0[1-7]|15|00)+|[06-9]+)$`)
	monthElement   = lazyregexp.New(`Jan(uary|\b)|\b0?1[./-]|[./-]0?1\b`)
	weekdayElement = lazyregexp.New(`Mon(day|\b)`)
	rightPair      = lazyregexp.New(`^(0?1[./](0?2|06)|0?2[./]0?1|06[./]0?1|(0?3|15)\.0[04]|04\.05|0?5\.(0+|9+))$`)
	// namedMonth matches a word in any language between a day and a year.
	namedMonth  = lazyregexp.New(`\b((?:0?[2-9]|[1-3]\d)\.? (?:de )?)(\pL{3,})(\.?,? (?:de )?\d{4})`)
	fixedOffset = lazyregexp.New(`\b(UTC|GMT) ?[+-]([1-5]|1[0-4])(:[34]\d)?\b`)
	// januaries and mondays are what people write for Go's own names.
	januaries = lazyregexp.New(`^(?i:jan|januar[iy]?|januára?|jänner|janvier|janeiro|enero|gennaio|январ[ья]|stycznia)$`)
	mondays   = lazyregexp.New(`^(?i:mon|monday|montag|maandag|lundi|lunes|lunedì|понедельник)$`)
)

// meantLayout returns the Go layout that was probably meant. It returns a correct layout unchanged.
func meantLayout(layout string) string {
	name := strings.NewReplacer("time.", "", " ", "", "-", "").Replace(layout)
	if named := namedLayouts[strings.ToLower(name)]; named != "" {
		return named
	}

	// Correct the most recognizable parts first: clocks, whole dates, numbers with units, and pairs. Names and lone numbers
	// come last, because their meaning depends on the rest.
	var c correction
	s := fixedOffset().ReplaceAllString(translateElements(layout), "MST")
	s = replaceGroups(layoutClock(), s, func(m []string) string { return c.settle(meantClock(m, s)) })
	s = layoutDate().ReplaceAllStringFunc(s, func(date string) string { return c.settle(meantDate(date)) })
	s = replaceGroups(layoutUnit(), s, func(m []string) string { return c.settle(meantUnit(m[1], m[2], s) + m[2]) })
	s = replaceGroups(layoutPair(), s, func(m []string) string { return c.settle(meantPair(m)) })
	s = ordinalDay().ReplaceAllString(s, "2") // Go has no ordinals
	s = seasonZone().ReplaceAllString(s, "MST")

	s = layoutName().ReplaceAllStringFunc(s, func(word string) string { return meantName(word, c.expand(s)) })
	words := strings.Fields(s)
	hasMonth := monthElement.MatchString(c.expand(s)) || slices.Contains(words, "01") || slices.Contains(words, "1")
	if !hasMonth {
		s = namedMonth().ReplaceAllString(s, "${1}January$3")
	}

	whole := c.expand(s)
	s = digitRun().ReplaceAllStringFunc(s, func(digits string) string { return meantDigits(digits, whole) })
	return c.expand(s)
}

// A correction holds the parts of a layout that are settled. Private characters stand for them, so that no later rule sees them.
type correction []string

const firstPrivate = 0xF0000

func (c *correction) settle(part string) string {
	*c = append(*c, part)
	return string(rune(firstPrivate + len(*c) - 1))
}

func (c *correction) expand(s string) string {
	for i, part := range *c {
		s = strings.Replace(s, string(rune(firstPrivate+i)), part, 1)
	}
	return s
}

func replaceGroups(pattern *regexp.Regexp, s string, replace func(groups []string) string) string {
	var b strings.Builder
	end := 0
	for _, at := range pattern.FindAllStringSubmatchIndex(s, -1) {
		groups := make([]string, len(at)/2)
		for i := range groups {
			if at[2*i] >= 0 {
				groups[i] = s[at[2*i]:at[2*i+1]]
			}
		}

		b.WriteString(s[end:at[0]] + replace(groups))
		end = at[1]
	}

	return b.String() + s[end:]
}

// translateElements replaces the elements of other languages' layouts.
func translateElements(layout string) string {
	if strftimeElement.MatchString(layout) {
		return strftimeElement().ReplaceAllStringFunc(layout, func(element string) string {
			meant, _ := goElement(strftimeElements, strings.Replace(element[1:], "#", "-", 1))
			return cmp.Or(meant, element)
		})
	}

	// Beside Go's elements, a letter such as the h of 15h04 is text.
	isGo := goElements.MatchString(strings.NewReplacer("HH24", "", "HH12", "").Replace(layout))
	list := letterElements
	if !isGo && phpLayout.MatchString(layout) && !strings.Contains(layout, "MM") && !strings.Contains(layout, "dd") {
		list = phpElements
	}

	s := letterWord().ReplaceAllStringFunc(layout, func(word string) string {
		switch {
		case isGo && (len(word) < 2 || word[0] != word[1]):
			return word
		case word[0] == '\'' || word[0] == '[':
			return word[1 : len(word)-1]
		case word[0] == '\\':
			return word[1:]
		case word == "HH24" || word == "HH12":
			return "15"
		}

		return translateWord(list, word)
	})

	if s == layout {
		return s
	}

	// People write mm for the month too. meantClock corrects MM for the minute.
	return numericMonth().ReplaceAllStringFunc(s, func(date string) string { return strings.Replace(date, "4", "1", 1) })
}

// translateWord returns a word unchanged unless it consists of elements, as yyyyMMdd does.
func translateWord(list, word string) string {
	if meant, ok := goElement(list, word); ok {
		return meant
	}

	meant := ""
	for rest := word; rest != ""; {
		after := strings.TrimLeft(rest, rest[:1])
		run := rest[:len(rest)-len(after)]
		element, ok := goElement(list, run)
		isOrdinaryLetter := len(run) == 1 && list != phpElements && !strings.Contains("TZAa", run) // "at" and "de" are words
		if !ok || isOrdinaryLetter {
			return word
		}

		meant += element
		rest = after
	}

	return meant
}

// isVerbatim reports whether Go prints s as it is.
func isVerbatim(s string) bool { return exampleTime.Format(s) == s }

func hasPeriod(layout string) bool {
	return strings.Contains(layout, "PM") || strings.Contains(layout, "pm")
}

// meantClock corrects a match of layoutClock.
func meantClock(match []string, layout string) string {
	given := clockPartsOf(match)

	digits := given.hour + given.minute
	isMinutesAndSeconds := digits == "0405" && given.second == "" && !showsDay(layout)
	isOffset := digits == "0700"
	if isVerbatim(match[0]) || isMinutesAndSeconds || isOffset {
		return match[0]
	}

	period := meantPeriod(given.period)
	hour := "15"
	if period != "" || (hasPeriod(layout) && given.hour != "15") {
		hour = "3"
		if given.hour == "03" {
			hour = "03"
		}
	}

	// A "00" is deliberate if the elements before it are right.
	minute := given.minute
	if minute != "" && (minute != "00" || hour != given.hour) {
		minute = "04"
	}
	second := given.second
	if second != "" && (second != "00" || minute != given.minute || hour != given.hour) {
		second = "05"
	}

	clock := hour + given.separator + minute
	if second != "" {
		clock += ":" + second
	}
	return clock + meantFraction(given.fraction) + period + meantOffset(given.offset)
}

// clockParts are the pieces of a text such as "03:04:05.000 PM -0700". Only the hour is never empty.
type clockParts struct {
	hour      string
	separator string
	minute    string
	second    string
	fraction  string
	period    string
	offset    string
}

// clockPartsOf reads a match of layoutClock.
func clockPartsOf(match []string) clockParts {
	c := clockParts{
		hour:      match[1],
		separator: match[2],
		minute:    match[3],
		second:    match[4],
		fraction:  match[5],
		period:    match[7],
		offset:    match[8],
	}

	if short := match[6]; short != "" { // as in "3 pm" or "3.04pm"
		end := len(match[0]) - len(c.period) - len(c.offset)
		c.period = match[0][len(short):end]
		c.hour, c.minute, _ = strings.Cut(short, ".")
		if c.minute != "" {
			c.separator = "."
		}
	}
	return c
}

func meantPeriod(period string) string {
	if period == "" || hasPeriod(period) {
		return period
	}

	element := "pm"
	if period == strings.ToUpper(period) {
		element = "PM"
	}
	return strings.Replace(period, strings.TrimSpace(period), element, 1)
}

func meantFraction(fraction string) string {
	digits := strings.TrimLeft(fraction, ".,")
	if strings.Trim(digits, "9") == "" {
		return fraction
	}
	return fraction[:1] + strings.Repeat("0", len(digits))
}

func meantOffset(offset string) string {
	isRight := isVerbatim(offset) || strings.Contains(offset, "-07")
	if isRight && !strings.Contains(offset, "+07") {
		return offset
	}

	space := offset[:strings.IndexAny(offset, "+-")]
	if strings.Contains(offset, ":") {
		return space + "-07:00"
	}
	return space + "-0700"
}

// meantDate corrects three numbers with separators.
func meantDate(date string) string {
	numbers := digitRun().FindAllString(date, 3)
	separatorLength := (len(date) - len(numbers[0]) - len(numbers[1]) - len(numbers[2])) / 2
	separator := date[len(numbers[0]) : len(numbers[0])+separatorLength]

	isDay := func(s string) bool { return s == "2" || s == "02" }
	isMonth := func(s string) bool { return s == "1" || s == "01" }
	isYear := func(s string) bool { return s == "2006" || s == "06" }

	// No language has the day between the year and the month, or the month first with dots.
	yearFirst := isYear(numbers[0]) && isMonth(numbers[1]) && isDay(numbers[2])
	monthFirst := isMonth(numbers[0]) && isDay(numbers[1]) && isYear(numbers[2]) && separator[0] != '.'
	dayFirst := isDay(numbers[0]) && isMonth(numbers[1]) && isYear(numbers[2])
	isClock := slices.Contains([]string{"15", "3", "03"}, numbers[0]) && numbers[1] == "04" && numbers[2] == "05"
	if yearFirst || monthFirst || dayFirst || isClock {
		return date
	}

	// The author has written another date than Go's, such as 31.12.2024. Keep its widths, and guess its order.
	day := "02"
	month := "01"
	if len(numbers[1]) == 1 || len(numbers[0]) == 1 {
		day = "2"
		month = "1"
	}
	year := "06"
	if len(numbers[0]) == 4 || len(numbers[2]) == 4 {
		year = "2006"
	}

	first, _ := strconv.Atoi(numbers[0])
	second, _ := strconv.Atoi(numbers[1])
	switch {
	case len(numbers[0]) == 4 || (numbers[0] == "06" && numbers[1] == "02"):
		return year + separator + month + separator + day
	case second > 12 || (first <= 12 && separator == "/" && !isDay(numbers[0])):
		return month + separator + day + separator + year
	default:
		return day + separator + month + separator + year
	}
}

// meantPair corrects a day and month such as 31.12 or 12/31.
func meantPair(match []string) string {
	pair := match[0]
	first, _ := strconv.Atoi(match[1])
	separator := match[2]

	switch {
	case rightPair.MatchString(pair) || isVerbatim(pair):
		return pair
	case first == 15 && separator == ".":
		return "15.04"
	case first <= 12 && separator == "/":
		return "01/02"
	}
	return "02" + separator + "01"
}

// meantUnit corrects a number that a Chinese, Japanese or Korean unit follows.
func meantUnit(digits, unit, layout string) string {
	var elements []string
	switch unit {
	case "年", "년":
		elements = []string{"2006", "06"}
	case "月", "월":
		elements = []string{"1", "01"}
	case "日", "일":
		elements = []string{"2", "02"}
	case "分", "분":
		elements = []string{"04", "4", "00"}
	case "秒", "초":
		elements = []string{"05", "5", "00"}
	default: // an hour
		elements = []string{"15"}
		if hasPeriod(layout) {
			elements = []string{"3", "03", "15"}
		}
	}

	if slices.Contains(elements, digits) {
		return digits
	}
	return elements[0]
}

// meantName corrects the name of a month or weekday that Go would print as text.
func meantName(word, layout string) string {
	if !isVerbatim(word) {
		return word
	}

	var name string
	switch {
	case isMonthName(word) && !monthElement.MatchString(layout):
		name = "January"
	case isWeekdayName(word, layout) && !weekdayElement.MatchString(layout):
		name = "Monday"
	default:
		return word
	}

	if len(word) == 3 && word != "May" {
		return name[:3]
	}
	return name
}

func isMonthName(word string) bool {
	for month := time.January; month <= time.December; month++ {
		name := month.String()
		if word == name || word == name[:3] || word == strings.ToUpper(name[:3]) {
			return true
		}
	}
	return januaries.MatchString(word)
}

func isWeekdayName(word, layout string) bool {
	for day := time.Sunday; day <= time.Saturday; day++ {
		name := day.String()
		if word == name {
			return true
		}
		if word == name[:3] && (showsMonth(layout) || strings.HasPrefix(layout, word+",")) {
			return true
		}
	}
	return mondays.MatchString(word) && word != "mon" // French for "my"
}

// meantDigits corrects a number that is part of no date or clock.
func meantDigits(digits, layout string) string {
	switch {
	case digits == "2006" || (len(digits) > 2 && rightDigits.MatchString(digits)):
		return digits
	case len(digits) == 4:
		return "2006"
	case len(digits) == 8:
		return "20060102"
	case len(digits) > 2:
		return "150405"
	case digits == "06" || digits == "07":
		return digits
	}

	// Beside the name of a month, it is the day. Go reads the 2 in 25 as one.
	others := strings.Replace(layout, "2006", "", 1)
	runs := digitRun().FindAllString(others, -1)
	hasDay := slices.Contains(runs, "2") || slices.Contains(runs, "02")
	if (strings.Contains(layout, "Jan") && !hasDay) || !rightDigits.MatchString(digits) {
		return "2"
	}
	return digits
}
