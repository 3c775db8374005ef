package cli

import (
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"regexp"
	"strconv"
	"strings"
	"time"

	"github.com/notifyq/notifyq/internal/base/timing"
	"github.com/notifyq/notifyq/internal/wire/api"
)

// screen formats and writes all output.
type screen struct {
	out     io.Writer
	err     io.Writer
	width   int // terminal width; 0 if the output is not a terminal
	colours bool
	json    bool
	now     func() time.Time
}

func newScreen(p *Program) *screen {
	s := &screen{
		out:     p.Stdout,
		err:     p.Stderr,
		width:   p.Width,
		now:     time.Now,
		colours: p.Width > 0 && p.env("NO_COLOR") == "" && p.env("TERM") != "dumb",
	}

	if p.nowFunc != nil {
		s.now = p.nowFunc
	}
	return s
}

// colour is an ANSI colour code.
type colour int

const (
	red    colour = 31
	green  colour = 32
	yellow colour = 33
)

// paint colours text that is already escaped.
func (s *screen) paint(c colour, text string) string {
	if !s.colours || c == 0 {
		return text
	}
	return fmt.Sprintf("\x1b[%dm%s\x1b[0m", c, text)
}

func colourOf(status string) colour {
	switch status {
	case "FAILED", "DEAD_LETTERED", "failed", "SENT (bounced)", "SENT (complained)", "SENT (dropped)":
		return red
	case "PENDING", "PROCESSING", "running", "paused":
		return yellow
	case "SENT", "done":
		return green
	default:
		return 0
	}
}

// statusWithReport returns a job's status. A SENT job with a bad delivery report must not look like a success.
func statusWithReport(j *api.Job) string {
	if j.Status == "SENT" && j.DeliveryState != "" && j.DeliveryState != "delivered" {
		return "SENT (" + string(j.DeliveryState) + ")"
	}
	return j.Status
}

// println prints an escaped line to stdout.
func (s *screen) println(line string) { _, _ = fmt.Fprintln(s.out, escapeText(line)) }

// printHeadline prints a line with a coloured prefix.
func (s *screen) printHeadline(c colour, first, rest string) {
	_, _ = fmt.Fprintln(s.out, s.paint(c, escapeText(first))+escapeText(rest))
}

// warn prints an escaped line to stderr.
func (s *screen) warn(line string) { _, _ = fmt.Fprintln(s.err, escapeText(line)) }

// showProgress overwrites the current line. It does nothing unless the output is a terminal.
func (s *screen) showProgress(line string) {
	if s.width > 0 && !s.json {
		_, _ = fmt.Fprint(s.out, "\r\x1b[K"+truncate(escapeText(line), s.width-1))
	}
}

// printJSON prints a JSON object on one line.
func (s *screen) printJSON(raw json.RawMessage) error {
	line, err := escapeJSON(raw)
	if err != nil {
		return err
	}

	_, err = fmt.Fprintln(s.out, line)
	return err
}

// printResult prints the raw response with -o json, and the given lines otherwise.
func (s *screen) printResult(raw json.RawMessage, lines ...string) error {
	if s.json {
		return s.printJSON(raw)
	}

	for _, line := range lines {
		s.println(line)
	}
	return nil
}

// columnGap is the number of spaces between two columns.
const columnGap = 2

// column describes a table column.
type column struct {
	name string

	// minWidth is the width that the column may be truncated to; 0 means never truncate.
	minWidth int

	// dropOrder decides which columns are dropped to fit the terminal, highest first; 0 means never drop.
	dropOrder int
}

// printTable prints rows under a header, omits empty columns and tries to fit the terminal.
func (s *screen) printTable(header []column, rows [][]string) {
	widths := make([]int, len(header))
	for i, c := range header {
		for _, row := range rows {
			row[i] = escapeText(row[i])
			widths[i] = max(widths[i], displayWidth(row[i]))
		}

		if widths[i] > 0 {
			widths[i] = max(widths[i], displayWidth(c.name))
		}
	}

	if s.width > 0 {
		fitColumns(header, widths, s.width)
	}

	head := make([]string, len(header))
	for i, c := range header {
		head[i] = c.name
	}

	s.printRow(widths, head)
	for _, row := range rows {
		s.printRow(widths, row)
	}
}

func (s *screen) printRow(widths []int, cells []string) {
	var line strings.Builder
	gap := 0
	for i, cell := range cells {
		if widths[i] == 0 {
			continue
		}

		cell = truncate(cell, widths[i])
		if cell != "" { // avoid trailing spaces
			line.WriteString(strings.Repeat(" ", gap) + s.paint(colourOf(cell), cell))
			gap = 0
		}
		gap += widths[i] - displayWidth(cell) + columnGap
	}

	_, _ = fmt.Fprintln(s.out, line.String())
}

// fitColumns shrinks widths to fit room. A dropped column gets width 0.
func fitColumns(header []column, widths []int, room int) {
	for {
		total := 0
		for _, w := range widths {
			if w > 0 {
				total += w + columnGap
			}
		}

		over := total - columnGap - room // no gap follows the last column
		if over <= 0 {
			return
		}

		// Drop a column only if truncating is not enough. If neither is possible, the table stays too wide.
		if !narrowColumns(header, widths, over) && !dropColumn(header, widths) {
			return
		}
	}
}

// narrowColumns truncates the widest columns by a total of over. If that is impossible, it changes nothing and returns false.
func narrowColumns(header []column, widths []int, over int) bool {
	slack := 0
	for i, c := range header {
		if c.minWidth > 0 {
			slack += max(0, widths[i]-c.minWidth)
		}
	}

	if slack < over {
		return false
	}

	// Take one character at a time from the column that is currently the widest.
	for range over {
		widest := -1
		for i, c := range header {
			canShrink := c.minWidth > 0 && widths[i] > c.minWidth
			if canShrink && (widest < 0 || widths[i] > widths[widest]) {
				widest = i
			}
		}
		widths[widest]--
	}
	return true
}

func dropColumn(header []column, widths []int) bool {
	drop := -1
	for i, c := range header {
		canDrop := c.dropOrder > 0 && widths[i] > 0
		if canDrop && (drop < 0 || c.dropOrder > header[drop].dropOrder) {
			drop = i
		}
	}

	if drop < 0 {
		return false
	}

	widths[drop] = 0
	return true
}

// printFacts prints aligned name-value pairs and skips empty values.
func (s *screen) printFacts(pairs ...string) {
	widest := 0
	for i := 0; i < len(pairs); i += 2 {
		if pairs[i+1] != "" {
			widest = max(widest, len(pairs[i]))
		}
	}

	for i := 0; i < len(pairs); i += 2 {
		if pairs[i+1] != "" {
			s.println(fmt.Sprintf("  %-*s  %s", widest, pairs[i], pairs[i+1]))
		}
	}
}

// formatDuration formats a duration in a single unit.
func formatDuration(d time.Duration) string {
	d = d.Abs()
	switch {
	case d < time.Second:
		return "0 s"
	case d < 2*time.Minute:
		return fmt.Sprintf("%d s", d/time.Second)
	case d < 2*time.Hour:
		return fmt.Sprintf("%d min", d/time.Minute)
	case d < 48*time.Hour:
		return fmt.Sprintf("%d h", d/time.Hour)
	default:
		return fmt.Sprintf("%d days", d/(24*time.Hour))
	}
}

// ago formats t relative to now.
func (s *screen) ago(t time.Time) string {
	now := s.now()
	switch {
	case t.IsZero():
		return ""
	case t.After(now):
		return "in " + formatDuration(t.Sub(now))
	default:
		return formatDuration(now.Sub(t)) + " ago"
	}
}

// formatTime formats t in local time, omitting the date if it is today.
func (s *screen) formatTime(t time.Time) string {
	now := s.now()
	t = t.In(now.Location())
	form := "2006-01-02 15:04"
	if t.Format(time.DateOnly) == now.Format(time.DateOnly) {
		form = "15:04"
	}
	return t.Format(form) + " (" + s.ago(t) + ")"
}

// formatExactTime formats t with seconds and the UTC offset.
func (s *screen) formatExactTime(t time.Time) string {
	if t.IsZero() {
		return ""
	}
	return t.In(s.now().Location()).Format("2006-01-02 15:04:05 -07:00") + " (" + s.ago(t) + ")"
}

var apiTimePattern = regexp.MustCompile(`\d{4}-\d\d-\d\d \d\d:\d\d:\d\d UTC`)

// localizeTimes converts the UTC timestamps in a message from the API to local time.
func (s *screen) localizeTimes(sentence string) string {
	return apiTimePattern.ReplaceAllStringFunc(sentence, func(text string) string {
		t, err := time.Parse("2006-01-02 15:04:05 UTC", text)
		if err != nil {
			return text
		}
		return s.formatTime(t)
	})
}

func seconds(f float64) time.Duration { return time.Duration(f * float64(time.Second)) }

// bindTime registers a flag whose value is a time. It is parsed later, by parseTime or by the API.
func bindTime(flags *flag.FlagSet, value *api.TimeText, name, usage string) {
	flags.StringVar((*string)(value), name, "", usage)
}

// resolveTime converts the value of a time flag to the API's format, in place.
func (s *screen) resolveTime(name string, value *api.TimeText) error {
	resolved, err := s.parseTime(name, *value)
	if err != nil {
		return err
	}

	*value = resolved
	return nil
}

// parseTime parses an RFC 3339 time, or a duration before now.
func (s *screen) parseTime(name string, given api.TimeText) (api.TimeText, error) {
	text := string(given)
	if text == "" {
		return "", nil
	}

	// time.ParseDuration has no unit for days.
	if digits, ok := strings.CutSuffix(text, "d"); ok {
		if days, err := strconv.ParseUint(digits, 10, 16); err == nil {
			text = fmt.Sprint(24*days, "h")
		}
	}

	if ago, err := time.ParseDuration(text); err == nil && ago >= 0 {
		return api.TimeText(s.now().Add(-ago).UTC().Format(time.RFC3339)), nil
	}
	if t, ok := timing.Parse(text); ok {
		return api.TimeText(t.UTC().Format(time.RFC3339Nano)), nil
	}

	return "", usageError("%s must be a duration such as 90m, 2h or 7d, or a time such as 2026-01-02T03:00:00Z", name)
}

// print writes text without escaping it. Use it only for constants.
func (s *screen) print(text string) { _, _ = fmt.Fprint(s.out, text) }
